//! The memory in which an operator holds its data instead of the state store, in a run without checkpoints.

use squall::Collector;
use squall_state::IndexMemory;

/// Memory is taken from the budget in steps of this size.
const STEP_BYTES: usize = 64 << 10;

/// The result of adding a row to such data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Added {
    Held,
    /// The row is held, and the caller must set its key's timer for the end of input.
    NeedsTimer,
    /// The caller must store the row.
    NoRoom,
}

#[derive(Default)]
pub(crate) struct Allowance {
    memory: Option<IndexMemory>,
    granted: usize,
    is_exhausted: bool,
}

impl Allowance {
    /// Charges the budget for `used` bytes in all. Returns `false` once that has failed.
    #[inline]
    pub fn covers(&mut self, used: usize, out: &mut Collector<'_>) -> bool {
        if used >= self.granted && !self.is_exhausted {
            let more = used - self.granted + STEP_BYTES;
            self.is_exhausted = !self.memory.get_or_insert_with(|| IndexMemory::new(out)).grow(more);
            self.granted += more;
        }
        !self.is_exhausted
    }

    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }
}
