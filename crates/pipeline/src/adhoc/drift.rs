//! Compares a pipe with its sample. A pipe cannot be read twice, so its fields are fixed before the rest is known.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;

use parking_lot::Mutex;
use squall::DataType;
use squall_formats::{FieldType, ReadError, Sample, Survey};

struct Difference {
    note: String,
    /// Whether values were accepted with the wrong meaning, instead of being rejected.
    is_misread: bool,
}

/// The differences that the watchers of a query have found, by heading.
#[derive(Clone, Default)]
pub(super) struct Drift(Arc<Mutex<BTreeMap<String, Difference>>>);

impl Drift {
    pub fn notes(&self) -> Vec<String> {
        self.0.lock().values().map(|difference| difference.note.clone()).collect()
    }

    pub fn has_misread_field(&self) -> bool {
        self.0.lock().values().any(|difference| difference.is_misread)
    }
}

/// Continues the inference of one pipe.
pub(super) struct Watcher {
    pub survey: Survey,
    /// The types with which the query runs, by heading.
    pub declared: BTreeMap<String, FieldType>,
    pub unused: BTreeSet<String>,
    pub drift: Drift,
    /// Receives each new result, for its notes.
    pub latest: Arc<Mutex<Option<Sample>>>,
}

impl Watcher {
    /// Reads `input` until it ends or fails.
    pub fn run(mut self, input: impl Read + Send + 'static) {
        self.survey.ignore(&self.unused);
        let watched = self.survey.watch(input, |sample| {
            let mut differences = self.drift.0.lock();
            for (name, field) in sample.options.fields.iter() {
                let heading = sample.heading(name);
                let declared = self.declared.get(heading).copied();
                // A query that leaves out a field does not select `*`, so it would not show a new one.
                let matters = if declared.is_some() { !self.unused.contains(heading) } else { self.unused.is_empty() };
                // JSON that is kept as it is written loses nothing when its members change.
                let is_kept = field.verbatim && matches!(declared, Some(FieldType::Json | FieldType::Nested(_)));
                match compare(heading, declared, field.kind).filter(|_| matters && !is_kept) {
                    Some(difference) => differences.insert(heading.to_owned(), difference),
                    None => differences.remove(heading),
                };
            }
            *self.latest.lock() = Some(sample);
        });

        // The source reports other errors itself.
        if let Err(ReadError::Content { position, reason }) = watched {
            self.drift.0.lock().insert(position, Difference { note: reason, is_misread: true });
        }
    }
}

fn compare(heading: &str, declared: Option<FieldType>, found: FieldType) -> Option<Difference> {
    let needed = DataType::from(found);
    let help = format!("declare it as {needed} in the `types` of read_csv('-', ...) or read_json, or query a file");
    let Some(declared) = declared else {
        let note = format!("{heading:?} first appears after the sample, and is not read; {help}");
        return Some(Difference { note, is_misread: false });
    };

    let note = format!("{heading:?} is read as {}, which suits only the sample; {help}", DataType::from(declared));
    let fits = declared == found || (declared == FieldType::Timestamp && found == FieldType::Date);
    (!fits).then_some(Difference { note, is_misread: [declared, found].contains(&FieldType::Text) })
}
