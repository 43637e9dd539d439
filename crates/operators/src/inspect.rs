//! Shows the stored values of the built-in bolts, which are encoded without field names.

use std::collections::BTreeMap;

use squall::{Value, decode_value};
use squall_sql::physical::Accumulator;
use squall_types::topology::{Form, StateLayout};

use crate::aggregate::group_json;
use crate::changes::Stored;
use crate::decoder::{Decoder, decode, read};
use crate::window::{Paged, Pane, Panes, Session, Sessions};

/// Converts a stored value to JSON. Returns `None` if it has no field names and its form is not a known one.
pub fn state_json(form: &Form, bytes: &[u8]) -> Option<serde_json::Value> {
    key_state_json(form, bytes, &[], None)
}

/// Converts a stored row of an updating source to JSON, with `show` for its values. Returns `None` for any other value.
pub fn source_row_json(
    form: &Form,
    bytes: &[u8],
    show: impl FnOnce(&[Value]) -> serde_json::Value,
) -> Option<serde_json::Value> {
    let stored = read::<Stored>(form, bytes)?;

    let mut entry = serde_json::json!({ "row": show(&stored.row) });
    if stored.copies != 1 {
        entry["copies"] = stored.copies.into();
    }
    if !stored.invalid.is_empty() {
        entry["invalid"] = stored.invalid.into_iter().map(|(_, reason)| reason).collect();
    }
    Some(entry)
}

/// Like [`state_json`], and adds the result of an aggregate's group if the bolt's `layout` describes it.
pub fn key_state_json(
    form: &Form,
    bytes: &[u8],
    key: &[Value],
    layout: Option<&StateLayout>,
) -> Option<serde_json::Value> {
    if let Some(group) = group_json(form, bytes, key, layout) {
        return Some(group);
    }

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
