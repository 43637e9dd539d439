//! Reads one key's stored state from a checkpoint.

use std::sync::Arc;

use squall_engine::groups::KeyGroups;
use squall_engine::hash::key_hash;
pub use squall_state::Item;
use squall_state::{Pool, PoolOptions};
use squall_types::cluster::checkpoint_files::STORED_FORM;
use squall_types::topology::{Form, StateLayout};
use squall_types::{Value, codes};

use super::disk::local_error;
use super::{Manifest, ResultEntry, load_runs};
use crate::store::{Store, StoreError};

/// A key's entries in one table.
pub struct KeyState {
    /// The table's name.
    pub table: Arc<str>,
    /// A description of the table's value type.
    pub form: Form,
    /// The entries, in the order of the table.
    pub items: Vec<Item>,
}

impl Manifest {
    /// Returns the layout of a bolt's keyed state, if the checkpoint records one.
    pub fn layout_of(&self, bolt: &str) -> Option<&StateLayout> {
        self.components.iter().find(|it| it.id() == bolt)?.layout.as_ref()
    }

    /// Returns the entry of a bolt that stores the rows of a keyed source.
    pub fn source_of(&self, bolt: &str) -> Option<&ResultEntry> {
        let component = self.components.iter().find(|it| it.id() == bolt)?;
        self.sources.iter().find(|it| it.component == component.name)
    }

    /// Returns up to `limit` entries of a key from each of a bolt's tables that contains the key. Downloads only the
    /// segments that can hold the key's group.
    ///
    /// # Errors
    /// Fails if the bolt has no stored state, the key has the wrong number of values, or the checkpoint is damaged.
    pub async fn inspect(
        &self,
        store: &Arc<dyn Store>,
        bolt: &str,
        key: &[Value],
        limit: usize,
    ) -> Result<Vec<KeyState>, StoreError> {
        let refuse = |message: String| StoreError::permanent(message).with_code(codes::NO_CHECKPOINT);
        let is_stored = |form: &Form| form.to_string().starts_with(STORED_FORM);
        let bolts = self.components.iter().filter(|it| it.tables.values().any(|table| is_stored(&table.key)));
        let Some(component) = bolts.clone().find(|it| it.id() == bolt) else {
            let names: Vec<_> = bolts.map(super::fit::ComponentEntry::id).collect();
            return Err(refuse(format!("{bolt:?} is not among the bolts that use the state store: {names:?}")));
        };
        if key.len() != component.key_fields() {
            let (expected, found) = (component.key_fields(), key.len());
            return Err(refuse(format!("the key of {bolt:?} has {expected} values, but {found} were given")));
        }
        let positions: Vec<_> = (0..key.len() as u16).collect();
        let group = KeyGroups::new(self.key_groups, 1).group_of(key_hash(key, &positions));
        let (pool, tasks) =
            (Pool::new(PoolOptions::default()), self.tasks_of(&component.name).iter().map(|task| &task.runs).collect());
        let (runs, horizons) = load_runs(store, &pool, tasks, group.get()..group.get() + 1, None).await?;
        let (mut state, mut found) = (squall_state::Store::new(pool, 0), Vec::new());
        state.adopt(runs, horizons);
        for (table, entry) in &component.tables {
            let items = state.inspect(table, group, key, limit).map_err(local_error)?;
            found.extend((!items.is_empty()).then(|| KeyState {
                table: table.clone(),
                form: entry.value.clone(),
                items,
            }));
        }
        Ok(found)
    }
}
