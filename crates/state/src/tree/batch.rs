//! The changed values that the caches hand to the tree at once.

use crate::key::{HEADER, read_slice, write_length, write_slice};

/// Entries in ascending order of their keys. A value is never empty, so an empty one stands for a tombstone.
#[derive(Default)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    starts: Vec<usize>,
    keys: i64,
}

impl Batch {
    pub fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Appends an entry above all others. `added` is the change in the number of keys.
    pub fn push(&mut self, header: [u8; HEADER], key: &[u8], value: Option<&[u8]>, added: i64) {
        self.starts.push(self.bytes.len());
        write_length(&mut self.bytes, HEADER + key.len());
        self.bytes.extend_from_slice(&header);
        self.bytes.extend_from_slice(key);
        write_slice(&mut self.bytes, value.unwrap_or_default());
        self.keys += added;
    }

    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.starts.as_slice())
    }

    /// Returns the number of keys that the entries add.
    pub fn keys(&self) -> i64 {
        self.keys
    }

    /// Iterates over the entries whose keys are at least `from`.
    pub(super) fn entries(&self, from: &[u8]) -> Entries<'_> {
        let first = self.starts.partition_point(|start| read_slice(&mut &self.bytes[*start..]) < Some(from));
        Entries(self.starts.get(first).map_or(&[], |start| &self.bytes[*start..]))
    }
}

/// The remaining entries of a batch.
pub(super) struct Entries<'a>(&'a [u8]);

impl<'a> Iterator for Entries<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some((read_slice(&mut self.0)?, Some(read_slice(&mut self.0)?).filter(|value| !value.is_empty())))
    }
}
