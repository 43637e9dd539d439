//! Tracks which declared fields occur in the inputs, and collects warnings about the others.

use std::collections::BTreeSet;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use squall_types::nearest;

use crate::Field;
use crate::error::quote;

/// The number of records whose names are kept for suggestions.
const SAMPLED_RECORDS: u64 = 32;
const MAX_NAMES: usize = 1_000;
/// The number of inputs that are named for one cause. After that, a warning is given each time the number doubles.
const MAX_INPUTS: usize = 16;
const RENAMED: &str = "if it was renamed, list both names in its `path`; if it is optional, set `required = false`";

/// State shared by all clones of a decoder.
#[derive(Debug)]
pub(crate) struct Presence {
    fields: Vec<Watched>,
    sampled: AtomicU64,
    names: Mutex<BTreeSet<String>>,
    skipped_rows: Mutex<Affected>,
    split_cells: Mutex<Affected>,
    /// The warnings about single inputs that have not been taken.
    pending: Mutex<Vec<String>>,
}

#[derive(Debug)]
struct Watched {
    name: String,
    paths: Vec<String>,
    /// Whether a CSV or Parquet file must have a column for the field.
    needs_column: bool,
    /// Whether the field causes no warnings.
    is_exempt: bool,
    /// Whether the field was seen, is already reported or is exempt.
    settled: AtomicBool,
    /// Whether most records of some JSON input have the field.
    is_usual: AtomicBool,
    /// JSON inputs that lack the field. They are reported once it is known to be usual.
    deferred: Mutex<Vec<String>>,
    affected: Mutex<Affected>,
}

/// The inputs that were reported for one cause.
#[derive(Debug, Default)]
struct Affected {
    first: Vec<String>,
    count: usize,
}

impl Presence {
    /// Takes the name, the declaration and the paths of each field, and whether it is exempt from warnings.
    pub fn new<'a>(fields: impl Iterator<Item = (&'a str, &'a Field, &'a [String], bool)>) -> Self {
        let watch = |(name, field, paths, is_exempt): (&str, &Field, &[String], bool)| Watched {
            name: name.to_owned(),
            paths: paths.to_vec(),
            needs_column: field.required != Some(false) && field.folder.is_none(),
            is_exempt,
            settled: AtomicBool::new(is_exempt),
            is_usual: AtomicBool::new(false),
            deferred: Mutex::default(),
            affected: Mutex::default(),
        };
        Self {
            fields: fields.map(watch).collect(),
            sampled: AtomicU64::new(0),
            names: Mutex::default(),
            skipped_rows: Mutex::default(),
            split_cells: Mutex::default(),
            pending: Mutex::default(),
        }
    }

    pub fn width(&self) -> usize {
        self.fields.len()
    }

    /// Returns the fields that are not exempt from warnings.
    pub fn watched(&self) -> impl Iterator<Item = usize> {
        (0..self.fields.len()).filter(|field| !self.fields[*field].is_exempt)
    }

    /// Records the fields of one JSON record. Returns `true` once every field is settled.
    pub fn observe(&self, has: impl Fn(usize) -> bool, names: impl FnOnce() -> Vec<String>) -> bool {
        let mut complete = true;
        for (index, field) in self.fields.iter().enumerate().filter(|(_, field)| !field.settled.load(Relaxed)) {
            if has(index) {
                field.settled.store(true, Relaxed);
            } else {
                complete = false;
            }
        }
        if !complete && self.sampled.load(Relaxed) < SAMPLED_RECORDS {
            let mut known = self.names.lock();
            let room = MAX_NAMES.saturating_sub(known.len());
            known.extend(names().into_iter().filter(|name| name.len() <= 256).take(room));
            self.sampled.fetch_add(1, Relaxed);
        }
        complete
    }

    /// Checks that a file has a column for each field that needs one. `columns` holds the indexes in `names` of each
    /// field.
    pub fn check_columns(&self, names: &[String], columns: &[Vec<usize>]) -> Result<(), String> {
        let mut missing = self.fields.iter().zip(columns).filter(|(field, own)| field.needs_column && own.is_empty());
        let Some((field, _)) = missing.next() else { return Ok(()) };

        let others = String::from_iter(missing.map(|(other, _)| format!(" or `{}`", other.name)));
        let known = Vec::from_iter(names.iter().map(String::as_str).take(MAX_NAMES));
        Err(format!(
            "there is no column for the field `{}`{others}; {}. To read a missing column as null, set `required = false` \
             on its field",
            field.name,
            field.suggest(&known),
        ))
    }

    /// Warns that the line above the header of `input` may be data.
    pub fn skipped_rows(&self, input: &str, header_line: u64) {
        self.warn(&self.skipped_rows, input, || {
            format!(
                "{input}: line {header_line} is taken as the header, and the lines above it are skipped, although \
                 they look like rows; if the input has no header, set `columns`"
            )
        });
    }

    /// Warns that a TSV cell in well-formed quotes was split, because each of its lines could be a row.
    pub fn split_quoted_cell(&self, input: &str, line: u64) {
        self.warn(&self.split_cells, input, || {
            format!(
                "{input}: the quotes that open on line {line} are read as text, and the lines up to the closing quote \
                 as separate rows; set `quote = '\"'` if they enclose one value, or `quote = \"\"` if they are text"
            )
        });
    }

    /// Records that most records of a JSON input have the field.
    pub fn mark_usual(&self, field: usize) {
        if !self.fields[field].is_usual.swap(true, Relaxed) {
            let deferred = mem::take(&mut *self.fields[field].deferred.lock());
            deferred.iter().for_each(|input| self.absent(field, input));
        }
    }

    /// Records that no record of a JSON input has the field.
    pub fn absent(&self, field: usize, input: &str) {
        let Watched { name, is_exempt: false, is_usual, deferred, affected, .. } = &self.fields[field] else { return };
        // Holding the lock ensures that `mark_usual` either finds this input or has already set the flag.
        let mut deferred = deferred.lock();
        if is_usual.load(Relaxed) {
            self.warn(affected, input, || {
                format!("no record so far in {input} has the field `{name}`, so it is null there; {RENAMED}")
            });
        } else if deferred.len() < MAX_INPUTS {
            deferred.push(input.to_owned());
        }
    }

    /// Warns that the last `records` records of a JSON input lack a field that earlier ones had.
    pub fn disappeared(&self, field: usize, input: &str, records: u64) {
        let Watched { name, is_exempt: false, affected, .. } = &self.fields[field] else { return };
        self.warn(affected, input, || {
            format!("the field `{name}` has disappeared from {input}, and is null in {records} records; {RENAMED}")
        });
    }

    /// Adds a warning, unless the input was reported for this cause or many others were.
    fn warn(&self, affected: &Mutex<Affected>, input: &str, message: impl FnOnce() -> String) {
        let mut affected = affected.lock();
        if affected.first.iter().any(|reported| reported == input) {
            return;
        }
        affected.count += 1;
        if affected.count <= MAX_INPUTS {
            affected.first.push(input.to_owned());
        }
        if affected.count < MAX_INPUTS {
            self.pending.lock().push(message());
        } else if affected.count.is_power_of_two() {
            let count = affected.count;
            self.pending.lock().push(format!("{} ({count} inputs so far; not every one is reported)", message()));
        }
    }

    /// Removes and returns the warnings about single inputs.
    pub fn input_warnings(&self) -> Vec<String> {
        mem::take(&mut *self.pending.lock())
    }

    /// Returns a warning for each field that no JSON record has had, unless it was returned before.
    pub fn unseen_fields(&self) -> Vec<String> {
        if self.sampled.load(Relaxed) == 0 {
            return Vec::new();
        }
        let known = self.names.lock();
        let known: Vec<&str> = known.iter().map(String::as_str).collect();
        let warning = |field: &Watched| {
            format!("no record so far has the field `{}`, so it is null; {}", field.name, field.suggest(&known))
        };
        self.fields.iter().filter(|field| !field.settled.swap(true, Relaxed)).map(warning).collect()
    }
}

impl Watched {
    /// Suggests the nearest of the input's names, or lists some of them.
    fn suggest(&self, known: &[&str]) -> String {
        let is_envelope = |prefix: &&str| {
            ["op", "after", "source"].iter().all(|key| known.iter().any(|name| name.strip_prefix(*prefix) == Some(key)))
        };
        if ["", "payload."].iter().any(is_envelope) {
            // A path into `after` would turn each deletion into a row of nulls.
            return "the records are Debezium's change events; set `key`, and `format` to \"debezium-json\" or \
                    \"debezium-avro\""
                .to_owned();
        }

        let similar = self.paths.iter().find_map(|path| nearest(path, known.iter().copied()));
        let nested = || known.iter().copied().find(|it| it.rsplit('.').next() == Some(&self.name));
        match similar.or_else(nested) {
            Some(other) => format!("did you mean {}? Rename the field or set its `path`", quote(other)),
            None => {
                let some: Vec<String> = known.iter().take(12).map(|it| quote(it)).collect();
                format!("the input has {}{}", some.join(", "), if known.len() > 12 { ", ..." } else { "" })
            }
        }
    }
}
