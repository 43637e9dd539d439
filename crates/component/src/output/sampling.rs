//! Offers emitted rows to a component's open taps.

use squall_types::TaskId;

use super::OutStream;
use crate::live::Taps;

/// Offers the rows that no earlier call has offered. Call this between component calls, when no row can be withdrawn.
#[cold]
pub(super) fn offer(taps: &Taps, streams: &mut [OutStream], tasks: &[TaskId], now_ns: u64) {
    for (index, stream) in streams.iter_mut().enumerate() {
        let first = std::mem::replace(&mut stream.sampled, stream.rows);
        if first < stream.rows {
            let width = stream.schema.fields().len();
            taps.offer(index, stream.rows - first, now_ns, |nth| {
                let row = first as usize + nth;
                let task = tasks[usize::from(stream.sources.get(row).copied().unwrap_or(0))];
                (task, &stream.values[row * width..][..width])
            });
        }
    }
}
