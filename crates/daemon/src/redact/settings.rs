//! Removes secrets from a topology's settings.
//!
//! No rule can recognize every secret, so [`Redaction::AllValues`] is the only level that is safe for any reader.

use serde_json::Value;

use super::{REDACTED, is_secret, map_words, text};

/// The level of redaction to apply to settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redaction {
    /// Removes every value except the definitions of views, and keeps the names.
    AllValues,
    /// Removes the values that look secret by their name or their content.
    LikelySecrets,
}

impl Redaction {
    /// Redacts the value of a setting from `--set`, which is JSON or plain text.
    pub fn setting(self, name: &str, value: &str) -> String {
        let original = serde_json::from_str(value).unwrap_or_else(|_| Value::from(value));
        let mut redacted = original.clone();
        self.value(name, &mut redacted);
        match redacted {
            _ if redacted == original => value.to_owned(),
            Value::String(text) => text,
            other => other.to_string(),
        }
    }

    /// Redacts the settings of a topology and of its components in a description.
    pub fn description(self, description: &mut Value) {
        if !description.is_object() {
            *description = REDACTED.into();
            return;
        }
        description.get_mut("config").into_iter().for_each(|config| self.config(config));
        for key in ["secret_access_key", "session_token"] {
            let secret = description.pointer_mut(&format!("/checkpoints/store/s3/{key}"));
            secret.filter(|it| it.is_string()).into_iter().for_each(|literal| *literal = REDACTED.into());
        }
        let components = description.get_mut("components").and_then(Value::as_array_mut).into_iter().flatten();
        components.filter_map(|component| component.get_mut("config")).for_each(|config| self.config(config));
    }

    /// Redacts an object of settings.
    pub fn config(self, config: &mut Value) {
        match config {
            Value::Object(settings) => settings.iter_mut().for_each(|(name, value)| self.value(name, value)),
            other => self.value("", other),
        }
    }

    fn value(self, name: &str, value: &mut Value) {
        // Do not redact a view's definition. It has only titles and column names, which the dashboard needs.
        if name == "squall.view" {
            return;
        }
        let is_named_secret = is_secret(name) || name.eq_ignore_ascii_case("key");
        if self == Self::AllValues || is_named_secret && !is_reference(value) {
            *value = REDACTED.into();
            return;
        }
        match value {
            Value::String(it) => {
                *it = map_words(&text(it), |word| if is_random(word) { REDACTED } else { word }.into());
            }
            // In `["--password", "x"]` and `["Authorization", "x"]`, an item names the next one.
            Value::Array(items) => {
                let mut name = String::new();
                for item in items {
                    let next = item.as_str().filter(|it| !it.contains([' ', '=', ':'])).unwrap_or_default().to_owned();
                    self.value(&name, item);
                    name = next;
                }
            }
            // In `{"name": "password", "value": "x"}`, one entry names the other.
            Value::Object(entries) => {
                let label = entries.get("name").or_else(|| entries.get("key")).and_then(Value::as_str);
                let label = label.unwrap_or_default().to_owned();
                for (name, value) in entries {
                    self.value(if name == "value" { &label } else { name }, value);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// Returns `true` for `{"env": NAME}` and `{"file": PATH}`, which tell a slot where to find a secret.
fn is_reference(value: &Value) -> bool {
    let is_entry = |(key, value): (&String, &Value)| (key == "env" || key == "file") && value.is_string();
    value.as_object().is_some_and(|entries| entries.len() == 1 && entries.iter().all(is_entry))
}

/// Returns `true` if a word contains what looks like a generated key.
fn is_random(word: &str) -> bool {
    let has_digit = |run: &str| run.contains(|it: char| it.is_ascii_digit());
    let is_mixed = |run: &str| run.len() >= 16 && has_digit(run) && run.contains(|it: char| it.is_ascii_alphabetic());
    let is_uuid = |run: &str| run.len() >= 32 && has_digit(run);
    word.split(|it: char| !it.is_ascii_alphanumeric()).any(is_mixed)
        || word.split(|it: char| !it.is_ascii_hexdigit() && it != '-').any(is_uuid)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Settings in which every secret contains `hunter`.
    const SECRETS: [(&str, &str); 32] = [
        ("db.password", "hunter"),
        ("api.key", "hunter"),
        ("key", "hunter"),
        ("accessKey", "hunter"),
        ("STRIPE_KEY", "hunter"),
        ("ssl.key.pem", "hunter"),
        ("fs.azure.account.key.shop", "hunter"),
        ("storage.accountkey.shop", "hunter"),
        ("db_pw", "hunter"),
        ("auth", "me:hunter"),
        ("sasl.jaas.config", "Module required user=me pw=hunter;"),
        ("odbc", "Server=db;Uid=me;Pwd=hunter;"),
        ("odbc", "Server=db;Pwd=a, hunter;Uid=me"),
        ("odbc", "Server=db;Pwd={a;hunter}"),
        ("azure", "AccountName=a;AccountKey=a+hunter/b==;Suffix=x"),
        ("nats", "nats://hunter@host:4222"),
        ("nats", "nats://a:hunter@one,nats://b:hunter@two"),
        ("git", "https://hunter:@host/repo"),
        ("redis", "redis://:hunter@host"),
        ("postgres", "postgres://me:a/b#c?hunter,@db/x"),
        ("postgres", "host=db user=me password=hunter"),
        ("mysql", "me:hunter@tcp(db:3306)/x"),
        ("oracle", "jdbc:oracle:thin:me/hunter@db:1521/x"),
        ("url", "https://host/path?page=1&key=hunter"),
        ("url", "https://host/blob?sv=1&sig=hunter"),
        ("url", "https://host/services/T0/hunter0A1b2C3d4E5f6"),
        ("header", "Authorization: Basic hunter"),
        ("headers", r#"{"X-Auth": "hunter"}"#),
        ("headers", r#"[{"name": "Cookie", "value": "hunter"}]"#),
        ("command", "load --password hunter --fast"),
        ("command", r#"["load", "--password", "hunter"]"#),
        ("file", "password = \"\"\"\nhunter\n\"\"\""),
    ];

    #[test]
    fn common_forms_of_secrets_are_redacted() {
        for (name, value) in SECRETS {
            let shown = Redaction::LikelySecrets.setting(name, value);
            assert!(!shown.contains("hunter") && shown.contains(REDACTED), "{name} = {value} is shown as {shown}");
        }
    }

    #[test]
    fn ordinary_settings_and_references_stay_readable() {
        for (name, value) in [
            ("rate", "5"),
            ("author", "ann@example.org"),
            ("partition_key", "user_id"),
            ("key_groups", "128"),
            ("orders.key_groups", "128"),
            ("partition.key.field", "user_id"),
            ("table", "orders_2024_archive_table"),
            ("url", "https://host:8443/path?page=1"),
            ("brokers", r#"["one:9092", "two:9092"]"#),
            ("db.password", r#"{ "env": "SQUALL_SECRET_DB" }"#),
            ("db.password", r#"{"file":"/run/secrets/db"}"#),
        ] {
            assert_eq!(Redaction::LikelySecrets.setting(name, value), value);
            assert_eq!(Redaction::AllValues.setting(name, value), REDACTED);
        }
    }

    #[test]
    fn every_role_sees_the_definition_of_a_view() {
        let view = r#"{"kind":"bar","x":"key"}"#;
        assert_eq!(Redaction::AllValues.setting("squall.view", view), view);
    }

    #[test]
    fn a_checkpoint_store_keeps_its_address_and_loses_its_literal_secret() {
        let store = |secret: &str| json!({ "checkpoints": { "store": { "s3": { "url": "s3://b/a", "session_token": secret } } } });
        let mut description = store("hunter2");
        Redaction::AllValues.description(&mut description);
        assert_eq!(description, store(REDACTED));
    }

    #[test]
    fn a_description_loses_only_the_values_of_its_settings() {
        let described = |rate: Value, db: Value, key: &str| {
            json!({
                "name": "token-counter", "config": {"rate": rate, "db": db},
                "components": [{"id": "secrets", "streams": [{"fields": ["password"]}], "config": {"api_key": key}}],
            })
        };
        let db = |password: &str| json!({"password": password, "hosts": [format!("http://a:{password}@c")]});
        for (redaction, expected) in [
            (Redaction::LikelySecrets, described(json!(5), db(REDACTED), REDACTED)),
            (Redaction::AllValues, described(json!(REDACTED), json!(REDACTED), REDACTED)),
        ] {
            let mut description = described(json!(5), db("hunter2"), "hunter2");
            redaction.description(&mut description);
            assert_eq!(description, expected);
        }
    }
}
