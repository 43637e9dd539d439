//! The revisions of the planner's rules and of the meaning of expressions.
//!
//! A query is compiled once for each revision. Both passes note the places where a revision can matter. If the notes are
//! equal, the first revision's result is used, so such a query has the same plan and state in both.
//!
//! The third revision needs no pass of its own. Its rules are independent of the second's, and each notes its places.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use sqlparser::tokenizer::Span;

use crate::SqlError;

/// The rules by which queries are planned. State fits only the revision that wrote it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Revision {
    /// The rules of releases 0.2 and 0.3.
    #[default]
    First,
    /// Computes literals exactly, follows PostgreSQL for JSON, dates and character classes, and orders joins by their keys.
    Second,
    /// Breaks ties of event times by arrival, and follows PostgreSQL in a few more results.
    Third,
}

impl Revision {
    /// The revision for new queries.
    pub const LATEST: Self = Self::Third;

    /// Returns the number by which files and checkpoints name the revision.
    pub const fn number(self) -> u32 {
        self as u32 + 1
    }

    /// Returns the latest revision whose number is at most `number`, or else the first.
    pub const fn of_number(number: u32) -> Self {
        match number {
            ..2 => Self::First,
            2 => Self::Second,
            _ => Self::Third,
        }
    }
}

/// Collects remarks on the queries and expressions that are compiled with one environment. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Notes(Arc<Mutex<Collected>>);

#[derive(Debug, Default)]
struct Collected {
    places: BTreeSet<(Span, String)>,
    /// The parts that the third revision changes.
    third_places: BTreeSet<String>,
    warnings: BTreeSet<String>,
    flink_differences: BTreeSet<(Span, String)>,
}

impl Notes {
    /// Describes the expressions and joins that the first two revisions may compute differently, in the order of the text.
    pub fn corrections(&self) -> Vec<String> {
        let places = &self.0.lock().places;
        let is_inner = |(span, text): &(Span, String)| {
            *span != Span::empty()
                && places.iter().any(|(outer, longer)| outer.union(span) == *outer && longer.len() > text.len())
        };

        let mut seen = BTreeSet::new();
        places.iter().filter(|place| !is_inner(place) && seen.insert(&place.1)).map(|place| place.1.clone()).collect()
    }

    /// Describes the parts that `revision` and the latest one may compute differently.
    pub fn corrections_since(&self, revision: Revision) -> Vec<String> {
        let mut parts = if revision < Revision::Second { self.corrections() } else { Vec::new() };
        if revision < Revision::Third {
            parts.extend(self.0.lock().third_places.iter().cloned());
        }
        parts
    }

    /// Describes the parts that are valid, but may not do what their author expects.
    pub fn warnings(&self) -> Vec<String> {
        self.0.lock().warnings.iter().cloned().collect()
    }

    /// Describes the forms that Flink's [dialect](crate::Dialect) would replace, if the environment
    /// [asks for that](crate::Environment::compare_with_flink).
    pub fn flink_differences(&self) -> Vec<SqlError> {
        self.0.lock().flink_differences.iter().map(|(span, text)| SqlError::new(text, *span)).collect()
    }
}

/// The revision that an environment asks for, and the place for its notes.
#[derive(Clone, Default)]
pub(crate) struct Rules {
    pub revision: Revision,
    pub notes: Option<Notes>,
    /// In a pass: whether the environment has asked for the third revision.
    has_third: bool,
    /// Whether these are the rules of one pass of [`choose`](Self::choose).
    is_pass: bool,
    /// Whether the dialect is newer than the revisions. It has only the latest, so no place is noted.
    is_fixed: bool,
    /// The places at which the first pass has computed on decimals.
    first_decimals: Arc<BTreeSet<Span>>,
    /// Whether this pass has bound an expression that stores JSON's `null` in a column.
    stores_json_null: Arc<AtomicBool>,
}

impl Rules {
    pub fn set_revision(&mut self, revision: Revision) {
        if !self.is_fixed {
            self.revision = revision;
        }
    }

    /// Uses the latest revision in one pass from now on.
    pub fn fix(&mut self) {
        self.revision = Revision::LATEST;
        self.is_fixed = true;
    }

    /// Returns these rules for another query.
    pub fn for_query(&self) -> Self {
        Self { stores_json_null: Arc::default(), ..self.clone() }
    }

    pub fn is_revised(&self) -> bool {
        self.revision > Revision::First
    }

    /// Returns `true` if the first revision has used floats for a computation on decimals. It must keep their range.
    pub fn was_float(&self, span: Span) -> bool {
        self.is_revised() && !self.is_fixed && !self.first_decimals.contains(&span)
    }

    /// Returns `true` if the JSON columns of the query can hold the [marker](crate::functions::json::mark) for `null`.
    pub fn stores_json_null(&self) -> bool {
        self.stores_json_null.load(Ordering::Relaxed)
    }

    /// Records that a column can hold that marker. A column is always bound before its readers.
    pub fn store_json_null(&self) {
        self.stores_json_null.store(true, Ordering::Relaxed);
    }

    /// Notes a place where the revision can matter.
    pub fn note(&self, span: Span, description: &dyn Display) {
        if let Some(notes) = self.notes.as_ref().filter(|_| !self.is_fixed) {
            notes.0.lock().places.insert((span, description.to_string()));
        }
    }

    /// Returns `true` if a correction applies, and then notes it.
    pub fn corrects(&self, span: Span, description: &dyn Display) -> bool {
        if self.is_revised() {
            self.note(span, description);
        }
        self.is_revised()
    }

    /// Returns `true` if the rules of the third revision apply.
    pub fn is_third(&self) -> bool {
        if self.is_pass { self.has_third } else { self.revision >= Revision::Third }
    }

    /// Notes a part that the third revision changes, and returns `true` if that revision applies.
    pub fn corrects_in_third(&self, description: &dyn Display) -> bool {
        if let Some(notes) = self.notes.as_ref().filter(|_| !self.is_fixed) {
            notes.0.lock().third_places.insert(description.to_string());
        }
        self.is_third()
    }

    pub fn warn(&self, warning: String) {
        if let Some(notes) = &self.notes {
            notes.0.lock().warnings.insert(warning);
        }
    }

    /// Notes a form that Flink's dialect would replace.
    pub fn note_flink_difference(&self, span: Span, difference: String) {
        if let Some(notes) = &self.notes {
            notes.0.lock().flink_differences.insert((span, difference));
        }
    }

    /// Returns `true` if one pass with these rules is enough.
    pub fn is_final(&self) -> bool {
        self.is_pass || self.is_fixed || !self.is_revised() && self.notes.is_none()
    }

    /// Runs both passes, and returns the result that applies.
    ///
    /// `align` gives the revised result and the earlier one, in that order, the same column types.
    pub fn choose<T, E>(
        &self,
        mut compile: impl FnMut(Self) -> Result<T, E>,
        align: impl FnOnce(&mut T, &mut T),
    ) -> Result<T, E> {
        let mut pass = |revision, first_decimals| {
            let notes = Notes::default();
            let result = compile(Self {
                revision,
                notes: Some(notes.clone()),
                has_third: self.is_third(),
                is_pass: true,
                first_decimals,
                ..Self::default()
            });
            let collected = std::mem::take(&mut *notes.0.lock());
            (result, collected)
        };
        let (mut old, before) = pass(Revision::First, Arc::default());
        let (mut new, after) = pass(Revision::LATEST, Arc::new(before.places.iter().map(|place| place.0).collect()));
        if let (Ok(new), Ok(old)) = (&mut new, &mut old) {
            align(new, old);
        }

        for part in before.third_places.union(&after.third_places) {
            self.corrects_in_third(part);
        }

        for (span, difference) in before.flink_differences.union(&after.flink_differences) {
            self.note_flink_difference(*span, difference.clone());
        }

        let corrections = &after.places - &before.places;
        let warnings = if self.is_revised() && new.is_ok() { after.warnings } else { before.warnings };
        let result = match (old, new) {
            (old, _) if corrections.is_empty() || !self.is_revised() => old,
            (_, new @ Ok(_)) | (Err(_), new) => new,
            // A query that earlier releases accept must stay valid.
            (old, Err(_)) => {
                self.warn("its types fit only `sql_revision = 1`, which it therefore uses; add casts".to_owned());
                return old;
            }
        };

        corrections.iter().for_each(|(span, text)| self.note(*span, text));
        warnings.into_iter().for_each(|warning| self.warn(warning));
        result
    }
}
