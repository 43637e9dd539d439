//! Removes the values of a key group one at a time, so that a bolt can pause between them.

use serde::Serialize;
use serde::de::DeserializeOwned;
use squall::{Collector, Result, Value, ValueState};

/// A position in the removal of one key group's values. No key may be added to the group until it is empty.
#[derive(Default)]
pub(super) struct Drain {
    /// The remaining keys of the current page.
    keys: std::vec::IntoIter<Vec<Value>>,
    /// The key that was removed last.
    last: Option<Vec<Value>>,
}

impl Drain {
    /// Removes and returns the next value of the current key group. After `None`, the drain can begin another group.
    pub fn next<V>(&mut self, state: ValueState<V>, out: &mut Collector<'_>) -> Result<Option<V>>
    where
        V: Serialize + DeserializeOwned + Send + 'static,
    {
        loop {
            if self.keys.as_slice().is_empty() {
                self.keys = state.keys_in_group(out, self.last.take().as_deref())?.into_iter();
            }
            let Some(key) = self.keys.next() else { return Ok(None) };
            if let Some(value) = state.remove(out, self.last.insert(key))? {
                return Ok(Some(value));
            }
        }
    }
}
