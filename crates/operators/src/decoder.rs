//! Converts a stored value of a known type to JSON.

use serde::Serialize;
use serde::de::DeserializeOwned;
use squall::{decode_value, state_entry};
use squall_types::topology::Form;

/// Converts a stored value to JSON, if its table has values of a certain form.
pub(crate) type Decoder = fn(&Form, &[u8]) -> Option<serde_json::Value>;

/// The [`Decoder`] of the type `V`.
pub(crate) fn decode<V>(form: &Form, bytes: &[u8]) -> Option<serde_json::Value>
where
    V: Serialize + DeserializeOwned + Send + 'static,
{
    serde_json::to_value(read::<V>(form, bytes)?).ok()
}

/// Decodes a stored value, if its table has values of the type `V`.
pub(crate) fn read<V>(form: &Form, bytes: &[u8]) -> Option<V>
where
    V: Serialize + DeserializeOwned + Send + 'static,
{
    let fits = *form != Form::UNKNOWN && *form == state_entry::<(), V>().value;
    if fits { decode_value(bytes).ok() } else { None }
}
