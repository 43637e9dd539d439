//! Texts that lie one after another in one string.

use crate::Str;

/// The most bytes of all texts. A join can repeat each a few times, and positions have 32 bits.
const MAX_BYTES: usize = 256 << 20;

/// A column of texts that needs no [`Value`](crate::Value) for each.
#[derive(Clone, Debug)]
pub struct Texts {
    pub(super) joined: Str,
    /// The start of each text, followed by the end of the last.
    pub(super) bounds: Vec<u32>,
}

impl Texts {
    /// Copies some texts. Returns `None` if one is not UTF-8, or if they are too large.
    pub fn new<'a>(texts: impl ExactSizeIterator<Item = &'a [u8]> + Clone) -> Option<Self> {
        let length = Some(texts.clone().map(<[u8]>::len).sum()).filter(|length| *length <= MAX_BYTES)?;
        let mut bytes = Vec::with_capacity(length);
        let mut bounds = Vec::with_capacity(texts.len() + 1);

        bounds.push(0);
        for text in texts {
            bytes.extend_from_slice(text);
            bounds.push(bytes.len() as u32);
        }

        let joined = String::from_utf8(bytes).ok()?;
        let is_valid = bounds.iter().all(|bound| joined.is_char_boundary(*bound as usize));
        is_valid.then(|| Self { joined: joined.into(), bounds })
    }

    pub(super) fn rows(&self) -> usize {
        self.bounds.len().saturating_sub(1)
    }

    /// Returns the text of a row.
    #[inline]
    pub fn get(&self, row: usize) -> &str {
        self.joined.get(self.bounds[row] as usize..self.bounds[row + 1] as usize).unwrap_or_default()
    }

    /// Returns the length of the longest text in bytes.
    pub fn max_len(&self) -> usize {
        self.bounds.array_windows().map(|[start, end]| (end - start) as usize).max().unwrap_or(0)
    }

    /// Returns the same texts with an empty one for each row that `is_present` does not mark.
    #[must_use]
    pub fn spread(&self, is_present: impl Iterator<Item = bool>) -> Self {
        let mut present = 0;
        let mut bounds = vec![0];
        for is_present in is_present {
            present = self.rows().min(present + usize::from(is_present));
            bounds.push(self.bounds[present]);
        }
        Self { joined: self.joined.clone(), bounds }
    }

    pub(super) fn gather(&self, rows: &[u32]) -> Self {
        let mut joined = String::new();
        let mut bounds = Vec::with_capacity(rows.len() + 1);

        bounds.push(0);
        for row in rows {
            joined.push_str(self.get(*row as usize));
            bounds.push(joined.len() as u32);
        }
        Self { joined: joined.into(), bounds }
    }
}
