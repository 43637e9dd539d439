//! Checks the body of a 2xx response, in which some servers report failures.

use reqwest::StatusCode;
use serde_json::{Map, Value};

use crate::connector::OptionError;

/// The statuses that `delivered_statuses` cannot list, because the server has not stored the row and may do so later.
const NEVER_DELIVERED: [u16; 6] = [401, 403, 404, 408, 425, 429];

/// The options `expect`, `item_status` and `delivered_statuses`.
#[derive(Clone)]
pub(super) struct ResponseCheck {
    expect: Option<Value>,
    item_status: Option<String>,
    delivered: Vec<u16>,
}

/// The result that a response reports.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Delivered,
    /// A value differs from the expected one.
    Unexpected,
    /// The status of each row, and the JSON that surrounds it unless it is 2xx.
    Items(Vec<(StatusCode, String)>),
}

impl ResponseCheck {
    /// Returns `None` if no option is set.
    pub fn new(
        expect: Option<&Map<String, Value>>,
        item_status: Option<&str>,
        delivered: &[u16],
    ) -> Result<Option<Self>, OptionError> {
        if expect.is_some_and(Map::is_empty) {
            return Err(OptionError::new("expect", "`expect` needs at least one value, such as { ok = true }"));
        }
        if item_status.is_some_and(|path| path.split('.').any(str::is_empty)) {
            return Err(OptionError::new("item_status", "invalid path; write one such as \"items.*.status\""));
        }
        check_delivered(delivered, item_status.is_some()).map_err(|it| OptionError::new("delivered_statuses", it))?;

        let check = Self {
            expect: expect.cloned().map(Value::Object),
            item_status: item_status.map(str::to_owned),
            delivered: delivered.to_vec(),
        };
        Ok((expect.is_some() || item_status.is_some()).then_some(check))
    }

    /// Returns `true` if a row's own status, although it is not 2xx, shows that the target needs the row no more.
    ///
    /// A repeated deletion finds nothing. For any other row, 404 means that the target itself is missing.
    pub fn excuses(&self, status: StatusCode, is_deletion: bool) -> bool {
        self.delivered.contains(&status.as_u16()) || (is_deletion && status == StatusCode::NOT_FOUND)
    }

    /// Reads the response to a request with this many rows. The error is the reason why it shows no result.
    pub fn read(&self, body: &[u8], rows: usize) -> Result<Outcome, String> {
        let body: Value = serde_json::from_slice(body).map_err(|_| "the response is not complete JSON")?;
        if let Some(expected) = &self.expect
            && contains(&body, expected)?
        {
            return Ok(Outcome::Delivered);
        }

        let Some(path) = &self.item_status else { return Ok(Outcome::Unexpected) };
        let found = select(&body, path);
        if found.len() != rows {
            return Err(format!("`item_status` selects {} values for {rows} rows", found.len()));
        }

        let item = |(parent, value): (&Value, &Value)| {
            let status = StatusCode::from_u16(value.as_u64()?.try_into().ok()?).ok()?;
            Some((status, if status.is_success() { String::new() } else { parent.to_string() }))
        };
        let items: Option<Vec<_>> = found.into_iter().map(item).collect();
        let items = items.ok_or("`item_status` selects a value that is not an HTTP status")?;

        let is_unexplained = self.expect.is_some() && items.iter().all(|(status, _)| status.is_success());
        Ok(if is_unexplained { Outcome::Unexpected } else { Outcome::Items(items) })
    }
}

fn check_delivered(statuses: &[u16], has_item_status: bool) -> Result<(), String> {
    if !statuses.is_empty() && !has_item_status {
        return Err("`delivered_statuses` applies to the status of each row; set `item_status` too".to_owned());
    }

    match statuses.iter().find(|status| !(400..500).contains(*status) || NEVER_DELIVERED.contains(status)) {
        None => Ok(()),
        Some(200..300) => Err("a 2xx status always counts as delivered; remove it".to_owned()),
        Some(404) => {
            Err("404 already counts as delivered for `delete_body`, and would lose other rows; remove it".into())
        }
        Some(status) => Err(format!("a row with the status {status} must be sent again, or it is lost; remove it")),
    }
}

/// Returns `true` if `found` has the expected values. Fails if none differs but a key is missing, because the option
/// may be misspelled.
fn contains(found: &Value, expected: &Value) -> Result<bool, String> {
    let Value::Object(entries) = expected else { return Ok(found == expected) };

    let mut result = Ok(true);
    for (key, expected) in entries {
        let found = found.get(key).ok_or_else(|| format!("the response lacks the key {key:?} of `expect`"));
        match found.and_then(|found| contains(found, expected)) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            missing => result = missing,
        }
    }
    result
}

/// Returns the values at `path`, each after its parent. An object's keys have no order that could match that of the
/// rows, so `*` enters only an object with one key.
fn select<'a>(root: &'a Value, path: &str) -> Vec<(&'a Value, &'a Value)> {
    let mut found = vec![(root, root)];
    for step in path.split('.') {
        for (_, parent) in std::mem::take(&mut found) {
            let children = match (step, parent) {
                ("*", Value::Array(items)) => Vec::from_iter(items),
                ("*", Value::Object(entries)) if entries.len() == 1 => entries.values().collect(),
                _ => Vec::from_iter(parent.get(step)),
            };
            found.extend(children.into_iter().map(|child| (parent, child)));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_response_without_a_result_is_neither_a_success_nor_a_refusal() {
        let check = ResponseCheck::new(json!({ "a": { "b": 0 }, "ok": true }).as_object(), None, &[]).unwrap().unwrap();
        assert_eq!(check.read(br#"{"ok":true,"a":{"b":0,"c":1}}"#, 1), Ok(Outcome::Delivered));
        assert_eq!(check.read(br#"{"ok":false}"#, 1), Ok(Outcome::Unexpected));
        for body in ["", "<html>", "[]", r#"{"ok":true}"#, r#"{"ok":true,"a":{"b":0}"#] {
            assert!(check.read(body.as_bytes(), 1).is_err(), "{body}");
        }

        let check = ResponseCheck::new(None, Some("*"), &[]).unwrap().unwrap();
        assert_eq!(check.read(b"[200,200]", 2), Ok(Outcome::Items(vec![(StatusCode::OK, String::new()); 2])));
        for body in ["[200]", "[200,200,200]", "[200,true]", "[200,0]", r#"{"b":200,"a":400}"#] {
            assert!(check.read(body.as_bytes(), 2).is_err(), "{body}");
        }
    }
}
