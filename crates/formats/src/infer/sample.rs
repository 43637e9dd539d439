//! The result of inference.

use std::collections::BTreeMap;
use std::io::{self, Read};

use squall::{Column, DataType};

use super::disorder::Disorder;
use super::hints::Hints;
use super::notes::{Kind, Note};
use super::order::TextOrder;
use super::{column, name, table};
use crate::decode::json::{format_path, push_key};
use crate::{DecodeOptions, Field, FieldType, Fields, Format};

/// The result of [`infer`](crate::infer()).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Sample {
    /// Options that read the file. The format is always set, and field names are lower-case SQL identifiers.
    pub options: DecodeOptions,
    /// Guesses and ambiguities that the user should check.
    pub notes: Vec<String>,
    /// The order of the first timestamp field, if it was measured.
    pub disorder: Option<Disorder>,
    /// Whether the fields suit the whole input, and not only its start.
    pub is_complete: bool,
    /// Other ways to read the same values: the JSON objects whose members are fields, and the members of the records
    /// in a schema. They also include the fields beyond the limit that [`Hints::names`] asks for.
    pub alternatives: Fields,
    headings: BTreeMap<String, String>,
    /// The notes about single fields and alternatives, each with its heading.
    pub(super) remarks: Vec<(String, Note)>,
    pub(super) omission: Option<String>,
    pub(super) text_orders: Vec<TextOrder>,
}

impl Sample {
    /// Declares a field for each column of a format that records types, such as Parquet.
    pub fn of_columns(format: Format, columns: &[(String, FieldType)]) -> Self {
        let mut sample = Self::empty(format);
        let names: Vec<String> = columns.iter().map(|(name, _)| name.clone()).collect();
        let paths = table::paths(&names);
        for ((path, name), (_, kind)) in paths.iter().zip(name::identifiers(&paths)).zip(columns) {
            sample.declare(name, path, Field::new(*kind), &names);
        }
        sample
    }

    /// Adds the fields of another file of the same source, and widens the types in which the two differ.
    pub fn merge(&mut self, other: Self, other_name: &str) {
        self.disorder = None;
        let without_fields = |options: &DecodeOptions| DecodeOptions { fields: Fields::new(), ..options.clone() };
        if without_fields(&self.options) != without_fields(&other.options) {
            let help = "compare them with a topology made from that file alone";
            return self.notes.push(format!("{other_name} needs other options than the first file; {help}"));
        }
        let mut fields: Vec<(String, Field)> =
            self.options.fields.iter().map(|(name, field)| (name.to_owned(), field.clone())).collect();
        let source = |name: &str, field: &Field| field.path.first().cloned().unwrap_or_else(|| name.to_owned());

        let other_paths = Vec::from_iter(other.options.fields.iter().map(|(name, field)| source(name, field)));
        for (name, field) in &mut fields {
            if field.required.is_none() && !other_paths.contains(&source(name, field)) {
                field.required = Some(false);
                let note = Note::new(Kind::Guess, format!("`{name}` is not in {other_name}, so it is null there"));
                let heading = self.heading(name).to_owned();
                self.add_notes(&heading, [note]);
            }
        }

        let mut added = Vec::new();
        for (name, field) in other.options.fields.iter() {
            let path = source(name, field);
            match fields.iter_mut().find(|(name, field)| source(name, field) == path) {
                Some((_, known)) if (known.kind, known.unit) == (field.kind, field.unit) => {}
                Some((_, known)) => {
                    (known.kind, known.unit) = (column::widen(known.kind, field.kind), None);
                    known.verbatim &= matches!(known.kind, FieldType::Nested(_));
                    known.leading_zeros =
                        known.leading_zeros.filter(|_| matches!(known.kind, FieldType::Float | FieldType::Numeric));
                }
                None => added.push((path, field.clone().optional())),
            }
        }
        self.options.fields = fields.into_iter().fold(Fields::new(), |all, (name, field)| all.with(name, field));
        for (path, field) in added {
            let name = name::identifier(&path, &self.options.fields);
            self.notes.push(format!("`{name}` is in {other_name}, but not in the first file"));
            self.declare(name, &path, field, &[]);
        }
        let notes: Vec<String> = other.notes.into_iter().filter(|note| !self.notes.contains(note)).collect();
        self.notes.extend(notes);
        self.remarks.extend(other.remarks);
    }

    pub(super) fn empty(format: Format) -> Self {
        Self {
            options: DecodeOptions::new(format, Fields::new()),
            notes: Vec::new(),
            disorder: None,
            is_complete: true,
            alternatives: Fields::new(),
            headings: BTreeMap::new(),
            remarks: Vec::new(),
            omission: None,
            text_orders: Vec::new(),
        }
    }

    /// Adds a field. It gets a `path` unless its name alone selects the right column of `header`.
    pub(super) fn declare(&mut self, name: String, path: &str, mut field: Field, header: &[String]) {
        self.headings.insert(name.clone(), path.to_owned());
        if name != path && field.folder.is_none() && !table::is_same_column(header, &name, path) {
            field.path = vec![path.to_owned()];
        }
        self.options.fields = std::mem::take(&mut self.options.fields).with(name, field);
    }

    /// Returns the name that a field has in the input: its column or its JSON path.
    pub fn heading<'a>(&'a self, name: &'a str) -> &'a str {
        self.headings.get(name).map_or(name, String::as_str)
    }

    pub(super) fn of_avro(stream: impl Read) -> io::Result<Self> {
        let columns = avro_columns(stream)?;
        if columns.is_empty() {
            return Err(io::Error::other("the Avro file's schema is not a record"));
        }

        Ok(Self::of_record(Format::Avro, &columns))
    }

    /// Declares a field for each member of a record.
    pub(super) fn of_record(format: Format, members: &[Column]) -> Self {
        let paths = Vec::from_iter(members.iter().map(|it| format_path(std::slice::from_ref(&it.name))));
        let mut sample = Self::empty(format);

        for ((path, name), member) in paths.iter().zip(name::identifiers(&paths)).zip(members) {
            sample.declare(name, path, Field::new(FieldType::of(member.data_type)), &[]);
        }
        sample
    }

    /// Adds one of the [`alternatives`](Self::alternatives). Returns `false` if a field has its name or its path.
    pub(super) fn offer(&mut self, path: &str, field: Field) -> bool {
        let name = name::identifier(path, &Fields::new());
        if self.headings.iter().any(|(known, heading)| *known == name || heading == path) {
            return false;
        }

        self.offer_as(name, path, field);
        true
    }

    pub(super) fn offer_as(&mut self, name: String, path: &str, field: Field) {
        self.headings.insert(name.clone(), path.to_owned());
        self.alternatives = std::mem::take(&mut self.alternatives).with(name, field.paths([path]));
    }

    /// Offers `depth` levels of the members of the record at `path`.
    pub(super) fn offer_members(&mut self, path: &str, record: DataType, depth: usize) {
        for member in record.members().filter(|_| depth > 0).unwrap_or_default() {
            if self.options.format == Some(Format::Parquet) && member.name.contains(['.', '[']) {
                continue;
            }

            let mut path = path.to_owned();
            push_key(&mut path, &member.name);

            // The record can have other members in another file.
            self.offer(&path, Field::new(FieldType::of(member.data_type)).optional());
            self.offer_members(&path, member.data_type, depth - 1);
        }
    }

    /// Applies the user's settings to fields that a schema or a pattern has fixed.
    pub(super) fn apply(&mut self, hints: &Hints) {
        let mut fields = Fields::new();
        for (name, field) in self.options.fields.iter() {
            let given = hints.type_of(name, self.heading(name)).filter(|kind| *kind != field.kind);
            let retyped = |kind| Field { required: field.required, ..Field::new(kind).paths(&field.path) };
            fields = fields.with(name, given.map_or_else(|| field.clone(), retyped));
        }

        self.options.fields = fields;
        self.options.timezone.clone_from(&hints.options.timezone);
        self.options.null_values.clone_from(&hints.options.null_values);
        self.options.max_record_size = hints.options.max_record_size;
    }
}

#[cfg(feature = "avro")]
fn avro_columns(stream: impl Read) -> io::Result<Vec<Column>> {
    crate::schema::Container::new(stream).map(|file| file.columns())
}

#[cfg(not(feature = "avro"))]
fn avro_columns(_: impl Read) -> io::Result<Vec<Column>> {
    Err(io::Error::other("this is an Avro file, which needs a build with the cargo feature `avro`"))
}
