//! Reads one key's entries without knowing their types.

use squall_types::{KeyGroup, Timestamp, Value};

use crate::error::Result;
use crate::key::{read_int, write_key, write_values};
use crate::store::Store;
use crate::tree::expiry::{Kind, TIME_BYTES, is_expired, table_id};

/// One of a key's entries in a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A value or an entry of a map, in the format of `squall_engine::state::encode_value`.
    Value(Vec<u8>),
    /// The time of a timer.
    Timer(Timestamp),
}

impl Store {
    /// Returns the first `limit` entries of a key in the named table, which may be of any kind. Ignores cached changes.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn inspect(&self, table: &str, group: KeyGroup, key: &[Value], limit: usize) -> Result<Vec<Item>> {
        let (mut items, mut prefix, mut encoded) = (Vec::new(), Vec::new(), Vec::new());
        write_values(&mut encoded, key);
        for kind in [Kind::Value, Kind::Map, Kind::Timers] {
            write_key(&mut prefix, group.get(), table_id(table, kind), if kind == Kind::Timers { &[] } else { key });
            self.tree.scan(&prefix, None, &mut |stored, value| {
                let Some(sort) = stored.strip_prefix(&prefix[..]).filter(|_| items.len() < limit) else {
                    return Ok(false);
                };
                match value.filter(|value| !is_expired(&self.tree.horizons, stored, value)) {
                    Some(_) if kind == Kind::Timers => {
                        let at = read_int(sort).filter(|_| sort[size_of::<i64>()..] == encoded);
                        items.extend(at.map(|at| Item::Timer(Timestamp::from_micros(at))));
                    }
                    value => items.extend(value.and_then(|it| it.get(TIME_BYTES..)).map(|it| Item::Value(it.to_vec()))),
                }
                Ok(true)
            })?;
        }
        Ok(items)
    }
}
