//! Summarizes any number of values in bounded memory.

use std::collections::HashMap;
use std::sync::Arc;

use jiter::Jiter;

use super::class::{Class, Context, Number};
use super::digits::Digits;
use super::hints::Hints;
use super::name::Wanted;
use super::structure::Structure;

/// The most fields that are declared unless the user names them.
pub(super) const MAX_FIELDS: usize = 200;
/// The most columns, including those that the user names. One name can have any number of spellings.
const MAX_COLUMNS: usize = 2_000;
/// A value that can only be text settles its column once there are this many, which are enough to choose a note.
pub(super) const MIN_VALUES: u64 = 100;

/// The values seen at one path.
#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    pub path: String,
    /// The first value of each class, and each spelling of a null marker.
    pub examples: Vec<(Class, String)>,
    pub values: u64,
    pub words: u64,
    pub digits: Digits,
    /// Whether further values can change neither the type nor the note.
    is_text: bool,
    /// Whether further scalars are ignored.
    pub is_settled: bool,
    /// Whether the contents of further arrays and objects are ignored too.
    pub is_ignored: bool,
    /// Whether the column is beyond [`MAX_FIELDS`], and is examined because the user names it.
    pub is_extra: bool,
    /// The name of a CSV file that lacks the column.
    pub absent_from: Option<Arc<str>>,
    /// The JSON values, described as members of a nested field.
    pub structure: Structure,
    null_values: Arc<[String]>,
}

impl Observed {
    #[inline]
    pub fn add(&mut self, text: &str, context: Context) {
        if self.is_settled {
            return;
        }
        let text = text.trim();
        if text.is_empty() || self.null_values.iter().any(|null| null == text) {
            return;
        }

        if self.is_text && self.digits.add_alike(text) {
            return;
        }

        let class = Class::of(text, context);
        self.digits.add(text, class);
        self.values += 1;
        self.words += u64::from(class == Class::Word);
        self.is_text |= self.values >= MIN_VALUES && class.is_text();
        self.is_settled = self.is_text && !self.digits.is_provisional();
        self.add_example(class, text);
    }

    /// Adds a valid JSON value. Empty text stands for an absent one.
    #[inline]
    pub fn add_json(&mut self, json: &str) {
        match json.as_bytes().first() {
            None | Some(b'n') => return,
            Some(b'{' | b'[') => self.add_example(Class::Nested, ""),
            Some(_) if self.is_settled => {}
            Some(b'"') => self.add(Jiter::new(json.as_bytes()).next_str().unwrap_or(json), Context::JsonString),
            Some(_) => self.add(json, Context::JsonScalar),
        }

        if !self.is_ignored {
            self.structure.add(json);
        }
    }

    #[inline]
    pub fn add_example(&mut self, class: Class, text: &str) {
        let is_same = |known: &(Class, String)| known.0 == class && (class != Class::NullMarker || known.1 == text);
        if !self.examples.iter().any(is_same) {
            self.examples.push((class, text[..text.floor_char_boundary(256)].to_owned()));
        }
    }

    /// Returns the classes other than null markers.
    pub fn classes(&self) -> impl Iterator<Item = Class> {
        self.examples.iter().map(|(class, _)| *class).filter(|class| *class != Class::NullMarker)
    }

    /// Returns `true` if there are values, and all pass `test`.
    pub fn has_only(&self, test: impl Fn(Class) -> bool) -> bool {
        self.classes().next().is_some() && self.classes().all(test)
    }

    /// Returns the first value whose class passes `test`.
    pub fn find(&self, test: impl Fn(Class) -> bool) -> Option<&str> {
        self.examples.iter().find(|(class, _)| test(*class)).map(|(_, text)| text.as_str())
    }

    /// Returns the first number that passes `test`.
    pub fn number(&self, test: impl Fn(Number) -> bool) -> Option<&str> {
        self.find(|class| matches!(class, Class::Number(number) if test(number)))
    }
}

/// The columns of an input, in the order of their first appearance.
#[derive(Clone, Debug, Default)]
pub(super) struct Columns {
    pub all: Vec<Observed>,
    indexes: HashMap<String, usize>,
    /// The first path beyond [`MAX_FIELDS`].
    pub overflow: Option<String>,
    wanted: Arc<Wanted>,
    null_values: Arc<[String]>,
}

impl Columns {
    pub fn new(hints: &Hints) -> Self {
        let wanted = Wanted::new(hints.names.iter().chain(hints.types.iter().map(|(key, _)| key)));
        Self { null_values: hints.options.null_values[..].into(), wanted: Arc::new(wanted), ..Self::default() }
    }

    fn column(&self, path: &str) -> Observed {
        Observed { path: path.to_owned(), null_values: self.null_values.clone(), ..Observed::default() }
    }

    pub fn find(&self, path: &str) -> Option<usize> {
        self.indexes.get(path).copied()
    }

    /// Returns the index of a column, which is added if it is new. Returns `None` if there are too many.
    pub fn index(&mut self, path: &str) -> Option<usize> {
        if let Some(index) = self.find(path) {
            return Some(index);
        }

        let is_extra = self.all.len() >= MAX_FIELDS;
        if is_extra {
            self.overflow.get_or_insert_with(|| path.to_owned());
            if self.all.len() == MAX_COLUMNS || !self.wanted.contains(path) {
                return None;
            }
        }

        self.indexes.insert(path.to_owned(), self.all.len());
        self.all.push(Observed { is_extra, ..self.column(path) });
        Some(self.all.len() - 1)
    }

    pub fn add(&mut self, path: &str, text: &str, context: Context) {
        if let Some(index) = self.index(path) {
            self.all[index].add(text, context);
        }
    }

    /// Returns the same columns without their values.
    pub fn blank(&self) -> Self {
        let blank = |it: &Observed| Observed {
            is_settled: it.is_settled,
            is_ignored: it.is_ignored,
            structure: it.structure.blank(),
            ..self.column(&it.path)
        };
        Self {
            all: self.all.iter().map(blank).collect(),
            indexes: self.indexes.clone(),
            overflow: None,
            wanted: self.wanted.clone(),
            null_values: self.null_values.clone(),
        }
    }

    /// Adds the values of later records. Returns `true` if they may change a field.
    pub fn merge(&mut self, later: Self) -> bool {
        let size = |all: &[Observed]| all.iter().map(|it| 1 + it.examples.len()).sum::<usize>();
        let size_before = size(&self.all);
        let mut is_wider = self.overflow.is_none() && later.overflow.is_some();

        for column in later.all {
            let Some(index) = self.index(&column.path) else { continue };
            let known = &mut self.all[index];
            known.values += column.values;
            known.words += column.words;
            known.is_settled |= column.is_settled;

            let verdict = known.digits.verdict();
            known.digits.merge(column.digits);
            is_wider |= known.digits.verdict() != verdict;
            column.examples.iter().for_each(|(class, text)| known.add_example(*class, text));

            let before = known.structure.clone();
            known.structure.merge_bounded(column.structure);
            is_wider |= known.structure != before;
        }

        self.overflow = self.overflow.take().or(later.overflow);
        is_wider || size(&self.all) != size_before
    }
}
