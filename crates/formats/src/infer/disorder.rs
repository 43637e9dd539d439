//! Measures how far the rows of a sample are out of order.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use squall::{DataType, Timestamp, Value};
use squall_types::Message;

use crate::{DecodeOptions, Decoder, Output, Pushdown, Reader, Step};

/// The most bytes that are read to measure files, after decompression.
const MAX_BYTES: u64 = 256 << 20;

/// The order of the first timestamp field of a sample.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Disorder {
    /// The longest time by which a row is behind an earlier row of its file.
    pub max_delay: Duration,
    /// Whether all rows were measured.
    pub is_complete: bool,
}

/// Returns the index of the first timestamp field.
pub(super) fn time_field(options: &DecodeOptions) -> Option<usize> {
    options.fields.columns().iter().position(|column| column.data_type.base() == DataType::Timestamp)
}

/// Measures the rows of one input.
pub(super) struct Meter {
    field: usize,
    newest: Timestamp,
    pub max_delay: Duration,
}

impl Meter {
    pub fn new(field: usize) -> Self {
        Self { field, newest: Timestamp::MIN, max_delay: Duration::ZERO }
    }
}

impl Output for Meter {
    fn row(&mut self, mut values: impl Iterator<Item = Value>) {
        if let Some(time) = values.nth(self.field).as_ref().and_then(Value::as_timestamp) {
            self.newest = self.newest.max(time);
            self.max_delay = self.max_delay.max(self.newest.since(time));
        }
    }

    fn skipped(&mut self, _: Option<Timestamp>) {}

    fn rejected(&mut self, _: &[u8], _: String, _: Message) {}
}

impl Disorder {
    /// Measures up to 256 MiB of files. Returns `None` if `options` declare no timestamp.
    ///
    /// The result is incomplete if the files are larger, or if one cannot be read as text.
    pub fn of_files(options: &DecodeOptions, files: &[impl AsRef<Path>]) -> Option<Self> {
        Self::within(options, files, MAX_BYTES)
    }

    fn within(options: &DecodeOptions, files: &[impl AsRef<Path>], mut budget: u64) -> Option<Self> {
        let field = time_field(options)?;
        let pushdown = Pushdown { used: Some([field].into()), ..Pushdown::default() };
        let (decoder, mut max_delay) = (Decoder::new(options, &pushdown).ok(), Duration::ZERO);
        let mut measure = |path: &Path| {
            let (mut decoder, mut meter, mut read) = (decoder.clone()?, Meter::new(field), 0);
            let mut reader = Reader::new(File::open(path).ok()?, &path.to_string_lossy(), &decoder);
            while let Step::Chunk(chunk) = reader.next(false).ok()? {
                decoder.chunk(&chunk, &mut meter);
                max_delay = max_delay.max(meter.max_delay);
                budget = budget.checked_sub(chunk.end().offset.saturating_sub(read))?;
                read = chunk.end().offset;
            }
            Some(())
        };
        let is_complete = files.iter().all(|file| measure(file.as_ref()).is_some());
        Some(Self { max_delay, is_complete })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FieldType, Fields, Format};

    #[test]
    fn each_file_is_measured_by_itself_until_the_budget_ends() {
        let folder = tempfile::tempdir().unwrap();
        let files = [("a", "2026-01-09\n2026-01-07\nbad\n"), ("b", "2020-01-04\n2020-01-01\n")].map(|(name, text)| {
            std::fs::write(folder.path().join(name), text).unwrap();
            folder.path().join(name)
        });
        let options = DecodeOptions::new(Format::Text, Fields::new().with("at", FieldType::Timestamp));
        let measure = |budget| Disorder::within(&options, &files, budget).map(|it| (it.max_delay, it.is_complete));
        assert_eq!(measure(100), Some((Duration::from_secs(3 * 86_400), true)));
        assert_eq!(measure(10), Some((Duration::from_secs(2 * 86_400), false)));
    }
}
