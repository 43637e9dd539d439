//! Redacts secrets from a topology's settings before they are shown.

use serde_json::Value;
use squall_daemon::redact;

/// A topology's description without the secrets in its settings, and in those of its components.
pub(super) fn without_secrets(description: &str) -> String {
    let Ok(mut all) = serde_json::from_str::<Value>(description) else { return redact::text(description) };
    all.get_mut("config").into_iter().for_each(hide);
    let components = all.get_mut("components").and_then(Value::as_array_mut).into_iter().flatten();
    components.filter_map(|component| component.get_mut("config")).for_each(hide);
    all.to_string()
}

fn hide(value: &mut Value) {
    match value {
        Value::String(it) => *it = redact::text(it),
        Value::Array(all) => all.iter_mut().for_each(hide),
        Value::Object(all) => {
            for (name, value) in all {
                if redact::is_secret(name) { *value = redact::setting(name, "").into() } else { hide(value) }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_missing_and_it_can_be_read_as_before() {
        let described = |password: &str, host: &str| {
            serde_json::json!({
                "name": "token-counter", "config": {"rate": 5, "db": {"password": password, "hosts": [host]}},
                "components": [{"id": "secrets", "streams": [{"fields": ["password"]}], "config": {"api_key": password}}],
            })
        };
        let shown = without_secrets(&described("hunter2", "http://a:hunter2@c").to_string());
        assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), described("REDACTED", "http://a:REDACTED@c"));
    }
}
