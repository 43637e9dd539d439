//! Lets a bolt that buffers rows preserve the fact that a row was behind its split's watermark.

use squall_types::Behind;

use super::Collector;
use crate::output::StreamHandle;

impl Collector<'_> {
    /// Takes the state of the input tuple's split, if the tuple [is behind](Self::is_behind) that split's watermark.
    ///
    /// Rows that this call emits then no longer inherit that state. A bolt that emits the tuple's results later
    /// attaches it with [`mark_behind`](Self::mark_behind).
    #[doc(hidden)]
    pub fn take_behind(&mut self) -> Option<Behind> {
        self.run.behind.take()
    }

    /// Marks the row that has just been emitted on a stream as behind its split's watermark.
    #[doc(hidden)]
    pub fn mark_behind(&mut self, stream: StreamHandle, behind: Behind) {
        if let Some(stream) = self.outputs.streams.get_mut(stream.index()) {
            stream.behind.extend(stream.rows.checked_sub(1).map(|row| (row, behind)));
        }
    }
}
