//! Operations on checkpoint files. Listings and deletions are split into messages of limited size.
//!
//! Pages are not a snapshot. A listing includes every file that exists from its first page to its last.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::internal::file_operation::Kind;
use crate::internal::{DeleteFiles, FileOperation, FileRange, FileResult, ListFiles};

/// The maximum number of names in a page. With the longest names, a page has about 1 MiB.
pub const PAGE_NAMES: usize = 8_192;

/// The maximum number of names in a deletion, so that a master completes it well within the request's timeout.
const DELETION_NAMES: usize = 1_024;

impl FileOperation {
    /// Returns the size of the file that the operation writes, or 0.
    pub fn written_bytes(&self) -> usize {
        self.kind.as_ref().map_or(0, Kind::written_bytes)
    }
}

impl Kind {
    /// Returns the size of the file that the operation writes, or 0.
    pub fn written_bytes(&self) -> usize {
        if let Self::Put(file) = self { file.data.len() } else { 0 }
    }

    /// Returns the name of the file that the operation reads, and the range unless it reads all of it.
    pub fn read(&self) -> Option<(&str, Option<Range<u64>>)> {
        match self {
            Self::Get(name) => Some((name, None)),
            Self::GetRange(range) => Some((&range.name, Some(range.range()))),
            Self::Put(_) | Self::List(_) | Self::Delete(_) => None,
        }
    }
}

impl FileRange {
    /// Creates the request for a range of a file.
    pub fn new(name: &str, range: &Range<u64>) -> Self {
        let length = range.end.saturating_sub(range.start).try_into().unwrap_or(u32::MAX);
        Self { name: name.to_owned(), offset: range.start, length }
    }

    /// Returns the range.
    pub fn range(&self) -> Range<u64> {
        self.offset..self.offset.saturating_add(self.length.into())
    }
}

/// Splits a deletion into requests.
pub fn deletions(names: &[String]) -> Vec<DeleteFiles> {
    names.chunks(DELETION_NAMES).map(|names| DeleteFiles { names: names.to_vec() }).collect()
}

/// Collects the pages of a listing.
#[derive(Debug, Default)]
pub struct Listing {
    /// A set, because a server without pages answers any request with the whole list.
    names: BTreeSet<String>,
    after: String,
    is_complete: bool,
}

impl Listing {
    /// Returns the request for the next page, or `None` if the listing is complete.
    pub fn next_request(&self) -> Option<ListFiles> {
        if self.is_complete {
            return None;
        }
        Some(ListFiles { paged: true, after: self.after.clone() })
    }

    /// Adds the response to the latest request.
    pub fn add(&mut self, page: FileResult) {
        self.names.extend(page.names);
        self.is_complete = page.next_after.is_empty();
        self.after = page.next_after;
    }

    /// Returns the names so far, in ascending order.
    pub fn into_names(self) -> Vec<String> {
        self.names.into_iter().collect()
    }
}

impl ListFiles {
    /// Returns the response to this request. `names` are those that follow `after`, in ascending order.
    pub fn page(&self, mut names: impl Iterator<Item = String>) -> FileResult {
        let limit = if self.paged { PAGE_NAMES } else { usize::MAX };
        let mut page = FileResult { names: names.by_ref().take(limit).collect(), ..FileResult::default() };

        if page.names.len() == limit && names.next().is_some() {
            page.next_after = page.names.last().cloned().unwrap_or_default();
        }
        page
    }

    /// Combines the responses of several masters to this request.
    pub fn merge(&self, responses: Vec<FileResult>) -> FileResult {
        // The result must end where the first unfinished page ends, or it would skip that master's next names.
        let end = responses.iter().map(|it| &it.next_after).filter(|it| !it.is_empty()).min().cloned();

        let mut names = BTreeSet::new();
        for name in responses.into_iter().flat_map(|it| it.names) {
            // A master without pages also returns the names before `after`.
            if name > self.after && end.as_ref().is_none_or(|end| name <= *end) {
                names.insert(name);
            }
        }

        let mut page = self.page(names.into_iter());
        if page.next_after.is_empty() {
            page.next_after = end.unwrap_or_default();
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(numbers: impl Iterator<Item = usize>) -> Vec<String> {
        numbers.map(|number| format!("{number:06}")).collect()
    }

    fn with_pages(names: &[String], request: &ListFiles) -> FileResult {
        request.page(names.iter().filter(|name| **name > request.after).cloned())
    }

    fn without_pages(names: &[String]) -> FileResult {
        FileResult { names: names.to_vec(), ..FileResult::default() }
    }

    fn list(mut server: impl FnMut(&ListFiles) -> FileResult) -> Vec<String> {
        let mut listing = Listing::default();
        while let Some(request) = listing.next_request() {
            listing.add(server(&request));
        }
        listing.into_names()
    }

    #[test]
    fn a_listing_is_complete_whatever_its_length() {
        for count in [0, 1, PAGE_NAMES, PAGE_NAMES + 1] {
            let all = names(0..count);
            assert_eq!(list(|request| request.merge(vec![with_pages(&all, request)])), all);
        }
    }

    #[test]
    fn merged_pages_have_the_files_of_every_master_of_any_release() {
        let count = 3 * PAGE_NAMES;
        let dense = names(0..2 * PAGE_NAMES);
        let even = names((0..count).step_by(2));
        let odd = names((1..count).step_by(2));

        let listed = list(|request| {
            let page =
                request.merge(vec![with_pages(&dense, request), with_pages(&even, request), without_pages(&odd)]);
            assert!(page.names.len() <= PAGE_NAMES);
            page
        });
        assert_eq!(listed, names(0..count));
    }

    #[test]
    fn a_server_without_pages_can_take_over_at_any_page() {
        let all = names(0..2 * PAGE_NAMES);
        assert_eq!(list(|_| without_pages(&all)), all);

        let listed =
            list(|request| if request.after.is_empty() { with_pages(&all, request) } else { without_pages(&all) });
        assert_eq!(listed, all);
    }
}
