//! Prefetches the state of a batch's keys, because a task that waits for each read stalls its whole core.

use squall_component::api::work::Rows;
use squall_types::topology::{Grouping, Input};

use super::node::Node;

impl Node {
    /// Starts to fetch the state for all rows whose task has slow reads. It assumes that a row's state is keyed by
    /// the fields by which the row was grouped. If the bolt uses another key, its reads still work but are not
    /// prefetched.
    pub(super) fn prefetch(&mut self, rows: &Rows<'_>) {
        let is_sender =
            |input: &&Input| input.from == *rows.schema.component() && input.stream == *rows.schema.stream();
        let (mut key, fields) = (Vec::new(), rows.schema.fields());
        for (task, cell) in self.tasks.iter_mut().enumerate() {
            let (memory, stored) = (&cell.state.memory, &mut cell.state.stored);
            let (wants_memory, wants_stored) = (memory.wants_warming(), stored.should_prefetch());
            if (wants_memory || wants_stored)
                && let Some(Input { grouping: Grouping::Fields(names), .. }) = self.inputs.iter().find(is_sender)
            {
                let columns: Vec<_> = names.iter().filter_map(|name| fields.iter().position(|it| it == name)).collect();
                let first = columns.first().copied().unwrap_or(0);
                let own_rows = (0..rows.rows).filter_map(|row| {
                    let at = rows.places.at(row);
                    (usize::from(at.task) == task).then(|| (at.group, &rows.values[row * fields.len()..]))
                });
                if wants_memory && columns.len() == 1 {
                    let mut keys = Vec::with_capacity(rows.rows);
                    keys.extend(own_rows.clone().filter_map(|(group, values)| Some((group, values[first].as_str()?))));
                    memory.warm(&keys);
                }
                if wants_stored {
                    let are_adjacent = columns.iter().copied().eq(first..first + columns.len());
                    for (group, values) in own_rows {
                        if are_adjacent {
                            stored.prefetch(group, &values[first..first + columns.len()]);
                        } else {
                            key.clear();
                            key.extend(columns.iter().map(|column| values[*column].clone()));
                            stored.prefetch(group, &key);
                        }
                    }
                    stored.finish_prefetch();
                }
            }
        }
    }
}
