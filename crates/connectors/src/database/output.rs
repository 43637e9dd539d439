//! Gives access to the rows that a task commits.

use squall::{SinkError, StagedParts};

use crate::marker::StagedRows;

/// The rows of one task.
pub(crate) enum Output<'a> {
    Whole(&'a StagedRows),
    Parts(&'a mut StagedParts<StagedRows>),
}

impl Output<'_> {
    pub(crate) async fn part(&mut self, index: usize) -> Result<Option<&StagedRows>, SinkError> {
        match self {
            Self::Whole(staged) => Ok((index == 0).then_some(*staged)),
            Self::Parts(parts) => parts.get(index).await,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Whole(staged) if staged.is_empty())
    }

    pub(crate) fn reborrow(&mut self) -> Output<'_> {
        match self {
            Self::Whole(staged) => Output::Whole(staged),
            Self::Parts(parts) => Output::Parts(parts),
        }
    }
}
