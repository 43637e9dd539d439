//! Shows the stored values of the built-in bolts, which are encoded without field names.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use squall::{Value, decode_value, state_entry};
use squall_sql::stage::Accumulator;
use squall_types::topology::Form;

use crate::window::{Panes, Sessions};

/// Converts a stored value to JSON, if its table has values of a certain form.
pub(crate) type Decoder = fn(&Form, &[u8]) -> Option<serde_json::Value>;

/// The [`Decoder`] of the type `V`.
pub(crate) fn decode<V>(form: &Form, bytes: &[u8]) -> Option<serde_json::Value>
where
    V: Serialize + DeserializeOwned + Send + 'static,
{
    let fits = *form != Form::UNKNOWN && *form == state_entry::<(), V>().value;
    serde_json::to_value(fits.then(|| decode_value::<V>(bytes).ok())??).ok()
}

/// Converts a stored value to JSON. Returns `None` if it has no field names and its form is not a known one.
pub fn state_json(form: &Form, bytes: &[u8]) -> Option<serde_json::Value> {
    let common: [Decoder; 8] = [
        decode::<i64>,
        decode::<u64>,
        decode::<String>,
        decode::<Vec<i64>>,
        decode::<Vec<Vec<Value>>>,
        decode::<Panes>,
        decode::<Sessions>,
        decode::<BTreeMap<i64, Vec<Accumulator>>>,
    ];
    let bolts = [&common[..], crate::group::DECODERS, crate::join::DECODERS, crate::events::DECODERS];
    bolts.concat().into_iter().find_map(|decode| decode(form, bytes)).or_else(|| decode_value(bytes).ok())
}
