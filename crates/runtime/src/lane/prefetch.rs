//! Prefetches the stored state of a batch's keys, because a task that waits for each read stalls its whole core.

use squall_types::topology::{Grouping, Input};

use super::node::Node;
use crate::api::work::Rows;

impl Node {
    /// Starts to fetch the state for all rows whose task has had slow reads. It assumes that a row's state is keyed by
    /// the fields by which the row was grouped. If the bolt uses another key, its reads still work but are not
    /// prefetched.
    pub(super) fn prefetch(&mut self, rows: &Rows<'_>) {
        let is_sender =
            |input: &&Input| input.from == *rows.schema.component() && input.stream == *rows.schema.stream();
        let (mut key, fields) = (Vec::new(), rows.schema.fields());
        for (task, cell) in self.tasks.iter_mut().enumerate() {
            if cell.state.stored.should_prefetch()
                && let Some(Input { grouping: Grouping::Fields(names), .. }) = self.inputs.iter().find(is_sender)
            {
                let columns: Vec<_> = names.iter().filter_map(|name| fields.iter().position(|it| it == name)).collect();
                let first = columns.first().copied().unwrap_or(0);
                let are_adjacent = columns.iter().copied().eq(first..first + columns.len());
                for (row, at) in (0..rows.rows).map(|row| (row, rows.places.at(row))) {
                    if usize::from(at.task) == task {
                        let values = &rows.values[row * fields.len()..];
                        if are_adjacent {
                            cell.state.stored.prefetch(at.group, &values[first..first + columns.len()]);
                        } else {
                            key.clear();
                            key.extend(columns.iter().map(|column| values[*column].clone()));
                            cell.state.stored.prefetch(at.group, &key);
                        }
                    }
                }
                cell.state.stored.finish_prefetch();
            }
        }
    }
}
