//! Continues an inference while a source decodes the input with the fields of its sample.
//!
//! A decoder passes on only the values that are not [usual](Usual) for their column. A usual value cannot change a type
//! that the other values have kept, so an audit that passes has the same result as a survey of all records.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use squall::DataType;

use super::class::{Class, Context, MAX_DECIMAL_PLACES};
use super::column::VERSION_WORDS;
use super::json::FLATTENED_DEPTH;
use super::observed::{Columns, Observed};
use super::order::TextOrder;
use super::records::Findings;
use super::sample::Sample;
use super::survey::Survey;
use super::table;
use crate::decode::inspect::{Inspection, Inspector, Unusual, Usual};
use crate::decode::plan::Plan;
use crate::{
    Chunk, DecodeOptions, Decoder, Field, FieldType, Fields, Format, FormatError, Pushdown, ReadError, SourceOptions,
    TimeUnit,
};

/// Returns `true` if a reader depends on the field with this name and heading.
type Relevance = Box<dyn Fn(&str, &str) -> bool + Send>;

/// Checks that the fields of a sample suit all the records that its [decoders](Self::decoder) read.
pub struct Audit {
    /// The result for the start of the input.
    sample: Sample,
    /// The columns of that start.
    columns: Columns,
    state: Mutex<State>,
    is_contradicted: AtomicBool,
}

struct State {
    survey: Survey,
    matters: Relevance,
    /// The heading and the keys of each value that a reader orders.
    ordered: Vec<(String, Vec<String>)>,
    is_concluded: bool,
}

impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Audit").field("is_contradicted", &self.is_contradicted).finish_non_exhaustive()
    }
}

impl Audit {
    /// Continues a survey, except for the `unused` headings. A field that is new or changes is a contradiction if
    /// `matters` accepts its name and heading.
    ///
    /// # Errors
    /// Fails as [`Survey::sample`] does.
    pub fn new(
        mut survey: Survey,
        unused: &BTreeSet<String>,
        matters: impl Fn(&str, &str) -> bool + Send + 'static,
    ) -> Result<Arc<Self>, ReadError> {
        survey.ignore(unused);

        Ok(Arc::new(Self {
            sample: survey.declare()?,
            columns: survey.findings.columns.clone(),
            state: Mutex::new(State { survey, matters: Box::new(matters), ordered: Vec::new(), is_concluded: false }),
            is_contradicted: AtomicBool::new(false),
        }))
    }

    /// Makes it a contradiction if the [order](Sample::text_order) of this value turns out to be wrong.
    pub fn check_order(&self, heading: &str, keys: &[String]) {
        self.state.lock().ordered.push((heading.to_owned(), keys.to_vec()));
    }

    /// Creates a decoder that reports its chunks to this audit.
    ///
    /// # Errors
    /// Returns every invalid option.
    pub fn decoder(
        self: &Arc<Self>,
        options: &DecodeOptions,
        pushdown: &Pushdown,
    ) -> Result<Decoder, Vec<FormatError>> {
        let paths = Vec::from_iter(self.columns.all.iter().map(|column| column.path.as_str()));
        let tested = self.columns.all.iter().enumerate().filter_map(|(index, it)| Some((index, self.usual(it)?)));

        let mut plan = Plan::new(options, SourceOptions::stream(), pushdown)?;
        plan.inspect(Inspection::new(self.clone(), tested.collect()), &paths, FLATTENED_DEPTH);
        Ok(Decoder::with_plan(Arc::new(plan)))
    }

    /// Returns `true` if the records so far may need other options than the sample.
    pub fn has_failed(&self) -> bool {
        self.is_contradicted.load(Ordering::Acquire)
    }

    /// Ends the audit with a survey of the whole input. After this, [`has_failed`](Self::has_failed) does not change.
    pub fn conclude(&self, whole: Survey) {
        let mut state = self.state.lock();
        state.survey = whole;
        state.is_concluded = true;
        self.judge(&state);
    }

    fn judge(&self, State { survey, matters, ordered, .. }: &State) {
        let agrees = |latest: Sample| {
            let mut orders = ordered.iter().filter_map(|(heading, keys)| latest.text_order(heading, keys));
            relevant(&latest, matters) == relevant(&self.sample, matters) && !orders.any(TextOrder::is_wrong)
        };
        if !survey.declare().is_ok_and(agrees) {
            self.is_contradicted.store(true, Ordering::Release);
        }
    }

    /// Returns the result for the records so far, or `None` if they cannot be read with one set of options.
    pub fn latest(&self) -> Option<Sample> {
        self.state.lock().survey.declare().ok()
    }

    /// Returns the guesses that the records after the sample have added about the fields that matter.
    pub fn new_notes(&self) -> Vec<String> {
        let Some(latest) = self.latest() else { return Vec::new() };

        let state = self.state.lock();
        let matters = |heading: &str, _: Option<&str>| {
            latest
                .options
                .fields
                .iter()
                .any(|(name, _)| latest.heading(name) == heading && (state.matters)(name, heading))
        };
        let notes = latest.general_notes().chain(latest.omission_note()).chain(latest.field_notes(matters));
        notes.map(str::to_owned).filter(|note| !self.sample.notes.contains(note)).collect()
    }

    fn format(&self) -> Format {
        self.sample.options.format.unwrap_or_default()
    }

    /// Returns the usual form of a column's values, or `None` if they need no test.
    fn usual(&self, column: &Observed) -> Option<Usual> {
        let is_json = self.format() == Format::Json;
        // Until it has settled, later values can change the note about a text column.
        let is_text = column.is_settled && column.classes().any(Class::is_text);
        if column.is_ignored || (is_text && !is_json) {
            return None;
        }
        if column.is_extra {
            return Some(Usual::Nothing);
        }

        let (name, field) =
            self.sample.options.fields.iter().find(|(name, _)| self.sample.heading(name) == column.path)?;
        let is_version = name.split('_').any(|word| VERSION_WORDS.contains(&word));
        let separator = if self.sample.options.decimal_separator == Some(',') { b',' } else { b'.' };
        let usual = match field {
            Field { format: Some(_), .. } => Usual::Nothing,
            Field { unit: Some(TimeUnit::Seconds), .. } => Usual::Epoch(10),
            Field { unit: Some(TimeUnit::Millis), .. } => Usual::Epoch(13),
            Field { unit: Some(TimeUnit::Micros), .. } => Usual::Epoch(16),
            Field { unit: Some(TimeUnit::Nanos), .. } => Usual::Epoch(19),
            Field { kind, .. } => match kind {
                FieldType::Bool => Usual::Bool,
                FieldType::Int => Usual::Int,
                FieldType::Numeric if !is_version => Usual::Fraction { separator, max_places: MAX_DECIMAL_PLACES },
                FieldType::Float if !is_version => Usual::Fraction { separator, max_places: 20 },
                FieldType::Date => Usual::Date,
                FieldType::Timestamp => Usual::Timestamp,
                FieldType::Text if is_text => Usual::String,
                _ => Usual::Nothing,
            },
        };

        // A usual value must not change the column's type as a member either.
        let member = if field.unit.is_some() { DataType::Int } else { field.kind.into() };
        Some(if is_json && column.structure.data_type() != member { Usual::Nothing } else { usual })
    }

    /// Classifies the unusual values of a chunk. Returns `None` if they do not stand for all its records.
    fn classify(&self, chunk: &Chunk, unusual: &Unusual) -> Option<Findings> {
        if unusual.is_irregular {
            return None;
        }

        let mut columns = self.columns.blank();
        match (self.format(), &chunk.header) {
            (Format::Json, _) => unusual.values().for_each(|(column, json)| columns.all[column].add_json(json)),
            (Format::Csv, Some(header)) => {
                // Another file can have other columns, or come from another locale.
                let context = Context::of_cells(header.dialect.delimiter);
                let known = &self.columns.all;
                if !table::paths(&header.names).iter().eq(known.iter().map(|column| &column.path))
                    || known.iter().any(|column| column.number(|it| it.context != context).is_some())
                {
                    return None;
                }
                unusual.values().for_each(|(column, cell)| columns.all[column].add(cell, context));
            }
            _ => return None,
        }
        Some(Findings::new(columns))
    }
}

impl Inspector for Audit {
    fn report(&self, chunk: &Chunk, unusual: &Unusual) {
        if self.has_failed() || self.state.lock().is_concluded {
            return;
        }

        let whole = || Findings::of(chunk, self.format(), self.columns.blank());
        let findings = self.classify(chunk, unusual).unwrap_or_else(whole);

        // The lock is held until the verdict, so that a second chunk with the same findings also sees it.
        let mut state = self.state.lock();
        if !state.is_concluded && state.survey.findings.merge(findings) {
            self.judge(&state);
        }
    }

    fn is_contradicted(&self) -> bool {
        self.has_failed()
    }
}

/// Returns the options of a sample with only the fields and alternatives that matter.
fn relevant(sample: &Sample, matters: &Relevance) -> DecodeOptions {
    let all = sample.options.fields.iter().chain(sample.alternatives.iter());
    let kept = all.filter(|(name, _)| matters(name, sample.heading(name)));
    let fields = kept.fold(Fields::new(), |fields, (name, field)| fields.with(name, field.clone()));

    DecodeOptions { fields, ..sample.options.clone() }
}
