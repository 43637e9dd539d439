//! Appends many rows of one root at once, which saves the checks that [`Outputs::append`] makes for each row.

use squall_types::Value;

use super::StreamHandle;
use super::outputs::{Origin, Outputs};

impl Outputs {
    /// Appends `rows` rows to a stream that is not direct. `write` appends their values, and returns their heap memory.
    pub fn append_rows(
        &mut self,
        handle: StreamHandle,
        rows: usize,
        origin: &mut Origin<'_>,
        write: impl FnOnce(&mut Vec<Value>) -> usize,
    ) {
        let stream = &mut self.streams[handle.index()];
        stream.heap_bytes += write(&mut stream.values);
        let total = stream.rows as usize + rows;
        assert!(stream.values.len() == total * stream.schema.fields().len(), "rows must have their stream's width");
        self.appended += rows;
        if self.several_tasks {
            stream.sources.resize(total, origin.source);
        }
        if self.tracked && !stream.edges.is_empty() {
            for _ in 0..rows {
                stream.rows += 1;
                Self::anchor(stream, &mut self.ids, origin);
            }
        } else if self.tracked && !stream.chained.is_empty() {
            stream.heads.resize(total, origin.head);
        }
        stream.rows = total as u32;
    }
}
