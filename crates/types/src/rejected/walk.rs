//! Visits each entry once, while other writers replace pages.

use std::collections::BTreeSet;

use super::{Entry, EntryId, FileId, Index, Page, Shelf};

/// The progress of a reader.
#[derive(Debug, Default)]
pub struct Walk {
    visited: BTreeSet<FileId>,
    seen: BTreeSet<EntryId>,
}

impl Walk {
    /// Returns the next page of the selected components, with its shelf. Pass the latest index each time, so
    /// that the entries of a page that was replaced are found in its successor.
    pub fn next<'a>(&mut self, index: &'a Index, select: impl Fn(&Shelf) -> bool) -> Option<(&'a Shelf, &'a Page)> {
        for shelf in index.shelves.values().filter(|shelf| select(shelf)) {
            if let Some(page) = shelf.pages.iter().find(|page| self.visited.insert(page.file)) {
                return Some((shelf, page));
            }
        }
        None
    }

    /// Removes the entries that an earlier page has had.
    pub fn unseen(&mut self, mut entries: Vec<Entry>) -> Vec<Entry> {
        entries.retain(|entry| self.seen.insert(entry.id));
        entries
    }
}
