//! Chooses the checkpoint from which an outbox continues.

use squall_types::topology::rebuild::{DELETE_STALE, Difference, Mode};

use super::Outbox;
use crate::checkpoint::Generation;
use crate::checkpoint::format::{OutboxEntry, TaskEntry};
use crate::task::TaskInfo;

const LACKS_KEYS: &str = "the sink does not know all the keys that it has written, so a rebuild could leave some behind; \
                          add --delete-stale, or set shared_target = true on the sink";

impl Outbox {
    /// Continues from the generation's checkpoints. Returns the entries whose runs the [store](Self::store) must adopt.
    ///
    /// # Errors
    /// Fails with a message for the user if rows or deletions would be lost.
    pub fn continue_from<'a>(
        &mut self,
        generation: &'a Generation,
        info: &TaskInfo,
    ) -> Result<&'a [TaskEntry], String> {
        let old = generation.tasks_of(info.stored_name());
        let replayed = generation.shadow_manifest().map_or(&[][..], |it| it.tasks_of(info.stored_name()));
        let has_shadow = generation.is_shadow || generation.head_start.is_some();

        match &info.rebuild {
            Some(part) if part.mode == Mode::Rewrite => {
                let is_exact = part.difference == Difference::ChangedRows && !DELETE_STALE.is_set(&info.config);
                if is_exact && self.lacks_keys_of(old) {
                    return Err(LACKS_KEYS.to_owned());
                }
                self.adopt(replayed, info)
            }
            Some(part) if part.mode == Mode::Compute && has_shadow => match waiting_rows(old) {
                0 => self.adopt(replayed, info),
                rows => Err(format!("the target still lacks {rows} rows; wait until the sink has written them")),
            },
            _ => {
                self.entry.lacks_keys = self.entry.remembers.is_some() && self.lacks_keys_of(old);
                self.adopt(old, info)
            }
        }
    }

    /// Returns `true` if the tasks of an earlier version may have written keys without remembering them.
    fn lacks_keys_of(&self, tasks: &[TaskEntry]) -> bool {
        tasks.iter().any(|task| task.outbox.as_ref().is_none_or(|it| it.remembers.is_none() || it.lacks_keys))
    }

    fn adopt<'a>(&mut self, tasks: &'a [TaskEntry], info: &TaskInfo) -> Result<&'a [TaskEntry], String> {
        let saved = Vec::from_iter(tasks.iter().filter_map(|task| task.outbox.as_deref()));
        let rows = waiting_rows(tasks);
        if rows == 0 {
            let is_same = self.entry.remembers.is_some() && saved.iter().all(|it| it.remembers == self.entry.remembers);
            return Ok(if is_same { tasks } else { &[] });
        }

        if saved.iter().any(|it| it.rows > 0 && it.form != self.entry.form) {
            return Err(format!(
                "the target still lacks {rows} rows, and the sink's columns or key have changed; apply the edit once \
                 the sink has written them"
            ));
        }

        let share = |count: fn(&OutboxEntry) -> u64| match tasks.get(info.index).filter(|_| tasks.len() == info.tasks) {
            Some(own) => own.outbox.as_deref().map_or(0, count),
            None => saved.iter().copied().map(count).sum::<u64>() / info.tasks as u64,
        };
        self.is_estimate = tasks.len() != info.tasks || saved.iter().any(|it| it.is_estimate);
        self.entry.rows = share(|it| it.rows);
        self.entry.bytes = share(|it| it.bytes);
        self.entry.deletions = share(|it| it.deletions);

        if self.entry.rows == 0 && !self.is_estimate {
            return Ok(tasks);
        }

        // An empty table is noticed when it is read.
        self.queued = self.layout.groups.clone();
        self.may_have_waiting = self.is_keyed || saved.iter().any(|it| it.has_keyed_rows);
        Ok(tasks)
    }
}

fn waiting_rows(tasks: &[TaskEntry]) -> u64 {
    tasks.iter().map(TaskEntry::waiting_rows).sum()
}
