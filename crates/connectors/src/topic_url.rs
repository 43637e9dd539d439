//! Parses a URL that names a Kafka topic and the options of its source.

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use squall_formats::{Hints, Sample};

const SCHEME: &str = "kafka://";
/// The source's options that a URL can set. `group` is absent because a query must not commit offsets, and literal
/// passwords because URLs end up in histories and saved files.
const PARAMETERS: [&str; 28] = [
    "bounded",
    "start",
    "start_at",
    "key_column",
    "key_type",
    "timestamp_column",
    "headers_column",
    "partition_column",
    "offset_column",
    "tombstone_column",
    "tls",
    "tls.ca_file",
    "tls.cert_file",
    "tls.key_file",
    "sasl.mechanism",
    "sasl.username",
    "sasl.password.env",
    "sasl.password.file",
    "sasl.token_url",
    "sasl.scope",
    "sasl.audience",
    "sasl.token_ca_file",
    "schema_registry.url",
    "schema_registry.username",
    "schema_registry.password.env",
    "schema_registry.password.file",
    "schema_registry.ca_file",
    "schema_registry.subject",
];

/// A URL such as `kafka://kafka-1:9092,kafka-2:9092/orders?bounded=true`.
#[derive(Clone, Debug)]
pub struct TopicUrl {
    options: Value,
}

impl TopicUrl {
    /// Returns `true` if `text` has the scheme of such a URL.
    pub fn matches(text: &str) -> bool {
        text.starts_with(SCHEME)
    }

    /// Parses a URL.
    ///
    /// # Errors
    /// Returns the cause, which quotes no value of the URL.
    pub fn parse(url: &str) -> Result<Self, String> {
        let usage = "write the URL as kafka://HOST:PORT/TOPIC";
        let no_password = "the URL cannot hold a password; name a variable, as in \
                           ?sasl.mechanism=PLAIN&sasl.username=USER&sasl.password.env=SQUALL_SECRET_KAFKA";
        let rest = url.strip_prefix(SCHEME).ok_or(usage)?;
        let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
        if address.contains('@') {
            return Err(no_password.to_owned());
        }
        let (brokers, topic) = address.trim_end_matches('/').split_once('/').ok_or(usage)?;

        let mut options = json!({ "brokers": brokers, "topic": topic });
        for parameter in query.split('&').filter(|it| !it.is_empty()) {
            let (name, text) = parameter.split_once('=').unwrap_or((parameter, "true"));
            let text = percent_decode_str(text).decode_utf8_lossy();
            if name.ends_with("password") || (name.ends_with("url") && text.contains('@')) {
                return Err(no_password.to_owned());
            }
            if !PARAMETERS.contains(&name) {
                return Err(match squall_types::nearest(name, PARAMETERS) {
                    Some(known) => format!("unknown parameter {name:?}; did you mean `{known}`?"),
                    None => format!("unknown parameter {name:?}; use {}", PARAMETERS.join(", ")),
                });
            }

            let value = match (name, text.parse::<bool>()) {
                ("bounded", Ok(is_bounded)) => is_bounded.into(),
                ("tls", Ok(true)) if options["tls"].is_null() => json!({}),
                ("tls", Ok(_)) => continue,
                ("bounded" | "tls", Err(_)) => return Err(format!("`{name}` must be true or false")),
                _ => text.into(),
            };
            *name.split('.').fold(&mut options, |table, key| &mut table[key]) = value;
        }
        Ok(Self { options })
    }

    /// Returns the options of a `kafka` source, other than its format, as a JSON object.
    pub fn options(&self) -> &Value {
        &self.options
    }

    /// Returns `true` if the source stops at the current end of the topic.
    pub fn is_bounded(&self) -> bool {
        self.options["bounded"] == true
    }

    /// Infers the format and the fields from the topic's messages, without committing offsets. It reads to the end of the
    /// topic while `proceed` accepts the number of bytes read so far.
    ///
    /// # Errors
    /// Returns the cause if an option is invalid, or the topic cannot be read or is empty.
    #[cfg_attr(not(feature = "kafka"), expect(unused_variables, reason = "this build cannot connect"))]
    pub fn sample(&self, hints: &Hints, proceed: &dyn Fn(u64) -> bool) -> Result<Sample, String> {
        #[cfg(feature = "kafka")]
        {
            let options = serde_json::from_value(self.options.clone());
            crate::kafka::sample::sample(
                &options.map_err(|error| format!("invalid parameter: {error}"))?,
                hints,
                proceed,
            )
        }
        #[cfg(not(feature = "kafka"))]
        {
            Err("this build has no Kafka connector; build it with the feature `kafka`".to_owned())
        }
    }
}
