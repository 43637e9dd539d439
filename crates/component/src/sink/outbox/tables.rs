//! The tables of an outbox. Checkpoints store their names and types.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use squall_engine::state::StateValue;
use squall_state::{MapState, Store, StoredError, ValueState};
use squall_types::{KeyGroup, Value};

pub(super) type Result<T = ()> = std::result::Result<T, StoredError>;

/// Rows of one input.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// The input's position.
    pub input: u16,
    /// The values, row after row.
    pub values: Vec<Value>,
}

/// A key that the sink has written.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Written(
    /// The hash of its row in the target, or [`UNKNOWN`].
    pub u64,
    /// Its row in a rebuilt result. The sink needs that if the old version changes the key before the switch.
    pub Option<Vec<Value>>,
);

/// The hash of a key whose row has yet to reach the target.
pub(super) const UNKNOWN: u64 = 0;

#[derive(Clone, Copy)]
pub(super) struct Tables {
    pub written: ValueState<Written>,
    /// The last row of each key that the writer has not got yet.
    pub waiting: ValueState<Vec<Value>>,
    /// The rows of a rebuild since the last barrier, which have yet to be compared.
    pub arrived: ValueState<Vec<Value>>,
    /// Rows in the order in which the writer must get them. They precede those in `waiting`.
    pub queue: MapState<Page>,
}

impl Tables {
    pub fn open(store: &mut Store) -> Result<Self> {
        Ok(Self {
            written: ValueState::open(store, "written", None)?,
            waiting: ValueState::open(store, "waiting", None)?,
            arrived: ValueState::open(store, "arrived", None)?,
            queue: MapState::open(store, "queue", None)?,
        })
    }
}

/// Lists the keys of a table, group after group.
#[derive(Default)]
pub(super) struct Scan {
    groups: Range<u16>,
    /// The rest of the current page, last first.
    keys: Vec<Vec<Value>>,
    /// The last key of that page.
    last: Option<Vec<Value>>,
}

impl Scan {
    pub fn new(groups: Range<u16>) -> Self {
        Self { groups, ..Self::default() }
    }

    pub fn next<V: StateValue>(
        &mut self,
        store: &mut Store,
        table: ValueState<V>,
    ) -> Result<Option<(KeyGroup, Vec<Value>)>> {
        while !self.groups.is_empty() {
            let group = KeyGroup::new(self.groups.start);
            if let Some(key) = self.keys.pop() {
                return Ok(Some((group, key)));
            }

            self.keys = table.keys_in_group(&mut (&mut *store, group), self.last.as_deref())?;
            self.last = self.keys.last().cloned();
            self.keys.reverse();
            if self.last.is_none() {
                self.groups.start += 1;
            }
        }
        Ok(None)
    }
}
