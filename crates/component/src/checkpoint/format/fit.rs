//! Checks whether a topology can restore a checkpoint.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use squall_proto::live::VIEW_SETTING;
use squall_types::cluster::checkpoint_files::STORED_FORM;
use squall_types::topology::rebuild::{DISCARD_BACKLOG, Mode, PART, REBUILD};
use squall_types::topology::{Checked, Component, Entry, Form, Keying, StateFormat, StateLayout, Tables};
use squall_types::{ComponentId, Timestamp, codes};
use xxhash_rust::xxh3::xxh3_64;

use super::{Manifest, TaskEntry};
use crate::store::StoreError;

/// The parts of a component's declaration that determine who can read its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ComponentEntry {
    /// The stored name.
    pub name: String,
    /// The component's ID, if that is another name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    pub tasks: u16,
    key: Key,
    format: StateFormat,
    pub tables: Tables,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<StateLayout>,
}

/// The grouping of a component's inputs, with the number of key fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Key {
    None,
    Fields(usize),
    Partial(usize),
}

/// Returns the components whose rows can reach `component`.
pub(crate) fn upstream<'a>(topology: &'a Checked, component: &ComponentId) -> Vec<&'a Component> {
    let mut found = BTreeSet::new();
    let mut queue = Vec::from_iter(topology.index_of(component));

    while let Some(index) = queue.pop() {
        let inputs = topology.component(index).inputs.iter().filter_map(|input| topology.index_of(&input.from));
        queue.extend(inputs.filter(|input| found.insert(*input)));
    }
    found.into_iter().map(|index| topology.component(index)).collect()
}

/// Describes the undeclared table in which a view saves its rows. Returns `None` if the component is not a view.
///
/// The description names the components that feed the view. If those change, the saved rows must not be restored,
/// because no new row would ever replace them.
pub(super) fn view_table(topology: &Checked, index: usize) -> Option<Entry> {
    topology.component(index).config.get(VIEW_SETTING)?;

    // Ignore the components that updating sources share, because they are renamed whenever a source is added or
    // removed.
    let mut components = upstream(topology, &topology.component(index).id);
    components.retain(|it| !matches!(it.id.as_str().rsplit_once('.'), Some((_, "source" | "route"))));
    let names: BTreeSet<_> = components.into_iter().map(Component::stored_name).collect();

    let hash = xxh3_64(Vec::from_iter(names).join(" ").as_bytes());
    Some(Entry { key: Form::new("layout"), value: Form::new(format!("rows from {hash:016x}").as_str()) })
}

impl ComponentEntry {
    pub(super) fn of(topology: &Checked, index: usize) -> Self {
        let component = topology.component(index);
        let mut tables = component.keeps.clone();
        tables.extend(view_table(topology, index).map(|table| (VIEW_SETTING.into(), table)));
        Self {
            name: component.stored_name().to_owned(),
            id: (component.stored_name() != component.id.as_str()).then(|| component.id.to_string()),
            tasks: topology.tasks_of(index).count(),
            key: match topology.keying(index) {
                Keying::Keyed { fields } => Key::Fields(fields),
                Keying::PartialKeyed { fields } => Key::Partial(fields),
                Keying::No(_) => Key::None,
            },
            format: component.state,
            tables,
            layout: component.state_layout(),
        }
    }

    /// Returns the name that users know the component by.
    pub(super) fn id(&self) -> &str {
        self.id.as_deref().unwrap_or(&self.name)
    }

    /// Returns the number of fields by which the inputs are grouped.
    pub(super) fn key_fields(&self) -> usize {
        match self.key {
            Key::None => 0,
            Key::Fields(fields) | Key::Partial(fields) => fields,
        }
    }

    /// Returns the reason why `new` cannot read the state that this component saved. `is_extended` is `true` if `new`
    /// takes that state over whatever its version.
    fn conflict(&self, new: &Self, saved: &[TaskEntry], is_extended: bool) -> Option<String> {
        if self.key != new.key {
            return Some("its inputs are grouped by a different key".to_owned());
        }
        if self.tasks != new.tasks && (self.key == Key::None || saved.iter().any(|task| task.state.has_ungrouped())) {
            let (old, new) = (self.tasks, new.tasks);
            return Some(format!("it has state that is not keyed, so it needs {old} tasks, not {new}"));
        }
        let (written, StateFormat { version, reads_from }) = (self.format.version, new.format);
        if !is_extended && !(reads_from..=version).contains(&written) {
            return Some(new.format.mismatch(written));
        }
        // Code with a higher state version has declared that it reads the older types. That is not enough for the state
        // store, whose unchanged entries keep their encoding through any number of versions.
        let is_stored = |table: &Entry| table.key.to_string().starts_with(STORED_FORM);
        self.tables.iter().filter(|(_, old)| written == version || is_extended || is_stored(old)).find_map(
            |(table, old)| {
                let new = new.tables.get(table).filter(|new| !new.reads(old))?;
                Some(format!("its table {table:?} holds {old}, but it reads {new}"))
            },
        )
    }
}

impl Manifest {
    /// Checks that `topology` can restore this checkpoint, as far as the declarations tell.
    ///
    /// Returns the components that saved state or positions but are not in `topology`. A restore drops their data.
    ///
    /// # Errors
    /// Fails if a component's state no longer fits, and names the component.
    pub fn check(&self, topology: &Checked) -> Result<Vec<String>, StoreError> {
        self.check_rebuild(topology)?;
        self.check_backlogs(topology)?;
        let mut dropped = Vec::new();
        for old in &self.components {
            let saved = self.tasks_of(&old.name);
            // A view's state never blocks a restore, because a view that no longer fits starts empty.
            // A sink checks its own tables.
            let has_state = !old.tables.contains_key(VIEW_SETTING)
                && saved.iter().any(|task| task.has_state() && task.outbox.is_none());
            match topology.index_of_stored(&old.name) {
                Some(index) if has_state => self.check_component(old, topology, index)?,
                None if has_state || saved.iter().any(|task| !task.splits.is_empty()) => dropped.push(old.name.clone()),
                Some(_) | None => {}
            }
        }
        Ok(dropped)
    }

    /// Checks that `topology` has each sink that keeps rows back, unless it discards them.
    fn check_backlogs(&self, topology: &Checked) -> Result<(), StoreError> {
        let discards = DISCARD_BACKLOG.get(&topology.topology().config) == Some(true);

        for old in self.components.iter().filter(|it| topology.index_of_stored(&it.name).is_none()) {
            if !discards && self.tasks_of(&old.name).iter().any(TaskEntry::has_backlog) {
                let message = format!(
                    "`{}` has rows that its target still lacks; wait until it has written them, or discard them by \
                     removing the sink with --from-now-on",
                    old.id()
                );
                return Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_INCOMPATIBLE));
            }
        }
        Ok(())
    }

    /// Returns `true` if `topology` would begin with a rebuild from this checkpoint.
    pub fn precedes_rebuild(&self, topology: &Checked) -> bool {
        REBUILD.get(&topology.topology().config).is_some_and(|rebuild| rebuild.number != self.rebuild)
    }

    /// Checks that `topology` follows this checkpoint's rebuild, or starts the next. Otherwise it would find no state.
    fn check_rebuild(&self, topology: &Checked) -> Result<(), StoreError> {
        let rebuild = REBUILD.get(&topology.topology().config).unwrap_or_default();
        if rebuild.number == self.rebuild {
            return Ok(());
        }
        if rebuild.after == Some(self.rebuild) {
            return self.check_reopened_windows(topology);
        }

        let message = if rebuild.number < self.rebuild {
            "a rebuild has replaced the state of this version; to go back, apply its file with --rebuild"
        } else {
            "an earlier rebuild has not finished; wait for it, or end it with `squall rollback`, and then repeat the edit"
        };
        Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_INCOMPATIBLE))
    }

    /// Checks that no muted sink has a part of a window that is open again. A replay cannot tell which rows that part had.
    fn check_reopened_windows(&self, topology: &Checked) -> Result<(), StoreError> {
        // The other muted components are alerts, which keep state.
        let is_muted_sink =
            |it: &&Component| it.keeps.is_empty() && PART.get(&it.config).is_some_and(|part| part.mode == Mode::Mute);

        for sink in topology.components().iter().filter(is_muted_sink) {
            let names = upstream(topology, &sink.id).into_iter().filter_map(|it| PART.get(&it.config)?.before);
            let tasks = names.flat_map(|name| self.tasks_of(&name));
            let Some(until) = tasks.filter_map(|task| task.emitted_until.filter(|it| Some(*it) > task.watermark)).max()
            else {
                continue;
            };

            let message = format!(
                "cannot rebuild yet: `{}` has windows that opened again after a pause of the input; run the old version \
                 until its event time has passed {}, and then repeat the command",
                sink.id,
                Timestamp::from_micros(until)
            );
            return Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_INCOMPATIBLE));
        }
        Ok(())
    }

    /// Checks that `topology` has the stored names of the renamed and reset components that it takes over.
    pub(crate) fn check_stored_names(&self, topology: &Checked) -> Result<(), StoreError> {
        let is_missed = |old: &&ComponentEntry| {
            let has_own_name = |new: &Component| new.id.as_str() == old.id() && new.stored_name() == old.id();
            topology.index_of_stored(&old.name).is_none() && topology.components().iter().any(has_own_name)
        };
        let Some(old) = self.components.iter().find(is_missed) else { return Ok(()) };

        let message = format!(
            "{:?} was renamed or reset, so its state is stored as {:?}; kill this topology, and take the checkpoints over \
             with `squall submit`, on a machine whose AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY can read them",
            old.id(),
            old.name
        );
        Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_STORE_MISMATCH))
    }

    /// Returns the components of `topology` that did not exist at this checkpoint, and therefore start empty.
    pub(crate) fn added(&self, topology: &Checked) -> Vec<String> {
        let names = topology.components().iter().map(|component| component.stored_name().to_owned());
        names.filter(|name| self.components.iter().all(|old| old.name != *name)).collect()
    }

    /// Returns the sinks that staged output in this checkpoint, and are not in `topology`.
    pub(crate) fn removed_sinks(&self, topology: &Checked) -> Vec<String> {
        let staged = self.tasks.iter().filter(|task| !task.staged.is_empty()).map(|task| &task.component);
        let mut removed: Vec<_> = staged.filter(|sink| topology.index_of_stored(sink).is_none()).collect();
        removed.dedup();
        removed.into_iter().cloned().collect()
    }

    /// Checks that `topology` has every sink that staged output in this checkpoint.
    pub(crate) fn check_staged(&self, topology: &Checked) -> Result<(), StoreError> {
        let Some(sink) = self.removed_sinks(topology).into_iter().next() else { return Ok(()) };
        let message = format!(
            "sink {sink:?} was removed or renamed, but may not have committed its output of checkpoint {}; run a version \
             with this sink until it has committed, and then remove it",
            self.id.number
        );
        Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_INCOMPATIBLE))
    }

    fn check_component(&self, old: &ComponentEntry, topology: &Checked, index: usize) -> Result<(), StoreError> {
        let (before, now) = (self.key_groups, topology.topology().key_groups);
        let regrouped = (before != now).then(|| format!("it has {before} key groups, but the topology has {now}"));
        let new = ComponentEntry::of(topology, index);
        let conflict = match topology.component(index).takes_over(old.format.version, old.layout.as_ref()) {
            Ok(additions) => old.conflict(&new, self.tasks_of(&old.name), additions.is_some()),
            Err(mismatch) => Some(mismatch.to_string()),
        };

        regrouped.or(conflict).map_or(Ok(()), |reason| {
            let message = format!("bolt {:?} cannot restore checkpoint {}: {reason}", new.id(), self.id.number);
            Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_INCOMPATIBLE))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::format::tests::topology;

    #[test]
    fn a_view_keeps_its_rows_if_only_the_shared_reader_of_updating_spouts_is_renamed() {
        let table = |source: &str| {
            let mut described = topology(1, |_| {}).into_topology();
            described.components[0].id = source.into();
            described.components[1].inputs[0].from = source.into();
            described.components[1].config.insert(VIEW_SETTING.to_owned(), serde_json::json!({}));
            view_table(&described.validate().unwrap(), 1).unwrap()
        };
        assert_eq!(table("orders.source"), table("customers.source"));
        assert_ne!(table("orders"), table("customers"));
    }
}
