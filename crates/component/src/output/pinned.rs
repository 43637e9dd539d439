//! Chooses a row's receivers when it is emitted, for components that must know them at once.

use squall_types::{KeyGroup, TaskId};

use super::StreamHandle;
use super::outputs::Outputs;
use super::scatter::choose;

/// The receivers that were chosen for one row on one edge. Routing uses them instead of choosing again.
pub struct Pinned {
    pub row: u32,
    pub edge: usize,
    pub group: KeyGroup,
    /// Indices into the edge's places.
    pub places: Vec<usize>,
}

/// Returns the entry for a row and an edge. `pinned` is sorted by both.
#[inline]
pub fn find(pinned: &[Pinned], row: usize, edge: usize) -> Option<&Pinned> {
    pinned.binary_search_by_key(&(row, edge), |it| (it.row as usize, it.edge)).ok().map(|index| &pinned[index])
}

impl Outputs {
    /// Chooses and returns the receivers of the last row that the current call emitted on a stream. Chained bolts are
    /// not included.
    pub fn pin_last(&mut self, handle: StreamHandle) -> Vec<TaskId> {
        let Some(stream) = self.streams.get_mut(handle.index()).filter(|it| it.rows > it.mark) else {
            return Vec::new();
        };
        let (row, width, mut tasks) = (stream.rows - 1, stream.schema.fields().len(), Vec::new());
        let values = &stream.values[row as usize * width..][..width];
        stream.pinned.truncate(stream.pinned.partition_point(|it| it.row < row));
        for (index, edge) in stream.edges.iter_mut().enumerate() {
            let mut places = Vec::new();
            let group = choose(edge, index, row as usize, values, &stream.named, &mut places);
            edge.has_pinned_rows = true;
            tasks.extend(places.iter().filter_map(|place| edge.task_at(*place)));
            stream.pinned.push(Pinned { row, edge: index, group, places });
        }
        tasks
    }
}
