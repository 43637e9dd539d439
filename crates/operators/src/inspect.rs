//! Shows the stored values of the built-in bolts, which are encoded without field names.

use std::collections::BTreeMap;

use squall::{Value, decode_value};
use squall_sql::physical::Accumulator;
use squall_types::topology::Form;

use crate::decoder::{Decoder, decode};
use crate::window::{Paged, Pane, Panes, Session, Sessions};

/// Converts a stored value to JSON. Returns `None` if it has no field names and its form is not a known one.
pub fn state_json(form: &Form, bytes: &[u8]) -> Option<serde_json::Value> {
    let common: [Decoder; 10] = [
        decode::<i64>,
        decode::<u64>,
        decode::<String>,
        decode::<Vec<i64>>,
        decode::<Vec<Vec<Value>>>,
        decode::<Paged<Panes>>,
        decode::<Pane>,
        decode::<Paged<Sessions>>,
        decode::<Session>,
        decode::<BTreeMap<i64, Vec<Accumulator>>>,
    ];
    let bolts = [&common[..], crate::aggregate::DECODERS, crate::join::DECODERS, crate::events::DECODERS];
    bolts.concat().into_iter().find_map(|decode| decode(form, bytes)).or_else(|| decode_value(bytes).ok())
}
