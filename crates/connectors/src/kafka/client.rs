//! The options that the source and the sink share, and the librdkafka configuration that they produce.

use std::collections::BTreeMap;

use rdkafka::ClientConfig;
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use schemars::JsonSchema;
use serde::Deserialize;
use squall::Secret;

use super::link::Link;
use super::sasl::{Mechanism, Sasl};
use crate::connector::OptionError;
use crate::outage::Fault;
use crate::tls::Tls;

const DEFAULTS: &[(&str, &str)] = &[
    ("client.id", "squall"),
    ("reconnect.backoff.max.ms", "2000"),
    ("socket.keepalive.enable", "true"),
    ("enable.metrics.push", "false"),
];

/// The properties that cannot be passed through, by reason.
const RESERVED: &[(&[&str], &str)] = &[
    (&["bootstrap.servers", "metadata.broker.list"], "use the option `brokers`"),
    (&["group.id"], "use the option `group`"),
    (&["auto.offset.reset"], "use the options `start` and `on_loss`"),
    (&["compression.codec", "compression.type"], "use the option `compression`"),
    (
        &[
            "enable.auto.commit",
            "auto.commit.enable",
            "enable.auto.offset.store",
            "enable.partition.eof",
            "delivery.report.only.error",
            "message.timeout.ms",
            "delivery.timeout.ms",
            "transactional.id",
        ],
        "the delivery guarantee depends on it",
    ),
    (
        &["plugin.library.paths", "ssl.engine.location", "ssl.providers", "sasl.kerberos.kinit.cmd"],
        "it loads or runs other programs",
    ),
];

/// The options that select a topic and connect to its brokers.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The bootstrap brokers, as `HOST:PORT` separated by commas.
    #[schemars(extend("x-role" = "connection"))]
    pub brokers: String,
    /// The topic. In a source, one that starts with `^` is a regular expression.
    #[schemars(extend("x-role" = "target"))]
    pub topic: String,
    /// Enables TLS. `tls = {}` trusts the system's certificate authorities.
    #[schemars(extend("x-role" = "connection"))]
    pub tls: Option<Tls>,
    /// Enables SASL authentication.
    #[schemars(extend("x-role" = "connection"))]
    pub sasl: Option<Sasl>,
    /// Further librdkafka properties, such as `{ "client.rack" = "eu-1" }`. A value may be a secret.
    #[serde(default)]
    #[schemars(extend("x-role" = "connection"))]
    pub properties: BTreeMap<String, Property>,
}

/// The value of a librdkafka property.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a string, a boolean, an integer, { env = \"NAME\" } or { file = \"PATH\" }")]
#[non_exhaustive]
pub enum Property {
    /// `true` or `false`.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// Text, which may be a secret.
    Text(Secret),
}

impl Property {
    fn resolve(&self) -> Result<String, String> {
        match self {
            Self::Bool(truth) => Ok(truth.to_string()),
            Self::Int(number) => Ok(number.to_string()),
            Self::Text(secret) => resolve(secret),
        }
    }
}

/// Returns `true` if the option `topic` is a regular expression.
pub(super) fn is_pattern(topic: &str) -> bool {
    topic.starts_with('^')
}

impl ClientOptions {
    /// Creates options for a connection without TLS or authentication.
    pub fn new(brokers: impl Into<String>, topic: impl Into<String>) -> Self {
        Self { brokers: brokers.into(), topic: topic.into(), tls: None, sasl: None, properties: BTreeMap::new() }
    }

    pub(super) fn check(&self) -> Vec<OptionError> {
        let mut errors = self.check_connection();
        let is_legal = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_' | '-');
        if is_pattern(&self.topic) {
            errors.push(OptionError::new(
                "topic",
                "a pattern can be read by a pipeline, but not written or sampled; name one topic",
            ));
        } else if !(1..=249).contains(&self.topic.len()) || !self.topic.chars().all(is_legal) {
            let message =
                "a topic name has 1 to 249 letters, digits, `.`, `_` or `-`, and a source's pattern starts with `^`";
            errors.push(OptionError::new("topic", message));
        }
        errors
    }

    /// Checks all options but the topic.
    pub(super) fn check_connection(&self) -> Vec<OptionError> {
        let mut errors = Vec::new();
        let is_address = |broker: &str| !broker.is_empty() && !broker.contains(['/', '@', ' ', '\0']);
        if !self.brokers.split(',').map(str::trim).all(is_address) {
            errors.push(OptionError::new("brokers", "list the brokers as HOST:PORT, separated by commas"));
        }
        errors.extend(self.tls.as_ref().and_then(Tls::check));
        errors.extend(self.sasl.as_ref().and_then(Sasl::check));
        let invalid = self.properties.iter().filter_map(|(name, value)| check_property(name, value).err());
        errors.extend(invalid.map(|message| OptionError::new("properties", message)));
        errors
    }

    /// Resolves the secrets and creates a client. The user's properties override `settings`.
    pub(super) fn create<T: FromClientConfigAndContext<Link>>(
        &self,
        settings: &[(&str, &str)],
        link: Link,
    ) -> Result<T, Fault> {
        // This turns off OpenSSL's cleanup at exit, which would crash a thread of librdkafka that is still connecting.
        openssl_sys::init();
        if let Some(sasl) = self.sasl.as_ref().filter(|sasl| sasl.mechanism == Mechanism::OAuthBearer) {
            link.use_tokens_of(sasl);
        }
        let client = self.config(settings).and_then(|config| config.create_with_context(link).map_err(describe));
        client.map_err(|cause| Fault::invalid(format!("cannot create a Kafka client for {}: {cause}", self.brokers)))
    }

    /// Creates a client for the connector's own requests. `settings` override the user's properties.
    pub(super) fn create_auxiliary(&self, settings: &[(&str, &str)]) -> Result<BaseConsumer<Link>, Fault> {
        let mut options = self.clone();
        options.properties.retain(|name, _| settings.iter().all(|(own, _)| own != name));
        options.create(settings, Link::new(&self.brokers, drop))
    }

    /// Returns `true` if the properties tell a producer not to wait for the brokers' answers.
    pub(super) fn disables_acks(&self) -> bool {
        let values = ["acks", "request.required.acks"].into_iter().filter_map(|name| self.properties.get(name));
        values.map(Property::resolve).any(|value| value.as_deref() == Ok("0"))
    }

    /// Returns the value of a numeric property, if it is set.
    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.properties.get(name)?.resolve().ok()?.parse().ok()
    }

    fn config(&self, settings: &[(&str, &str)]) -> Result<ClientConfig, String> {
        let mut config = ClientConfig::new();
        let is_debugging = settings.iter().any(|(name, _)| *name == "debug");
        config.set_log_level(if is_debugging { RDKafkaLogLevel::Debug } else { RDKafkaLogLevel::Warning });
        config.set("bootstrap.servers", &self.brokers);
        for (name, value) in DEFAULTS.iter().chain(settings) {
            config.set(*name, *value);
        }
        let protocol = match (&self.sasl, &self.tls) {
            (None, None) => "plaintext",
            (None, Some(_)) => "ssl",
            (Some(_), None) => "sasl_plaintext",
            (Some(_), Some(_)) => "sasl_ssl",
        };
        config.set("security.protocol", protocol);
        // The bundled OpenSSL has a directory of its own, where no system keeps its authorities. These are the standard
        // variables for a replacement, and `probe` tries the places that distributions use.
        if !self.properties.contains_key("ssl.ca.pem") {
            let named = ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().filter_map(|name| std::env::var(name).ok());
            let mut existing = named.filter(|path| std::path::Path::new(path).exists());
            config.set("ssl.ca.location", existing.next().as_deref().unwrap_or("probe"));
        }
        if let Some(tls) = &self.tls {
            for (name, path) in [("ssl.ca.location", &tls.ca_file), ("ssl.certificate.location", &tls.cert_file)] {
                if let Some(path) = path {
                    config.set(name, path.to_string_lossy());
                }
            }
            if let Some(path) = &tls.key_file {
                config.set("ssl.key.pem", resolve(&Secret::file(path))?);
            }
        }
        if let Some(sasl) = &self.sasl {
            let mechanism = match sasl.mechanism {
                Mechanism::Plain => "PLAIN",
                Mechanism::ScramSha256 => "SCRAM-SHA-256",
                Mechanism::ScramSha512 => "SCRAM-SHA-512",
                Mechanism::OAuthBearer => "OAUTHBEARER",
            };
            config.set("sasl.mechanisms", mechanism);
            if sasl.mechanism != Mechanism::OAuthBearer {
                config.set("sasl.username", resolve(&sasl.username)?).set("sasl.password", resolve(&sasl.password)?);
            }
        }
        for (name, value) in &self.properties {
            config.set(canonical(name), value.resolve()?);
        }
        Ok(config)
    }
}

/// A client that is destroyed on a thread of its own, because librdkafka may wait for unreachable brokers meanwhile.
pub(super) struct Detached<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> Detached<T> {
    pub(super) fn new(client: T) -> Self {
        Self(Some(client))
    }
}

impl<T: Send + 'static> std::ops::Deref for Detached<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("the client is taken only when it is dropped")
    }
}

impl<T: Send + 'static> Drop for Detached<T> {
    fn drop(&mut self) {
        let client = self.0.take();
        // If no thread can be started, this one drops the client.
        let _ = std::thread::Builder::new().name("kafka-close".to_owned()).spawn(move || drop(client));
    }
}

/// Maps an alias to the name that the defaults use, since properties are applied in no particular order.
fn canonical(name: &str) -> &str {
    match name {
        "sasl.mechanism" => "sasl.mechanisms",
        other => other,
    }
}

fn resolve(secret: &Secret) -> Result<String, String> {
    secret.resolve().map_err(|error| error.to_string())
}

fn check_property(name: &str, value: &Property) -> Result<(), String> {
    if let Some((_, reason)) = RESERVED.iter().find(|(names, _)| names.contains(&name)) {
        return Err(format!("the property `{name}` cannot be set: {reason}"));
    }
    let is_literal = |text: &str| match value {
        Property::Text(secret) if secret.is_literal() => secret.resolve().is_ok_and(|it| it == text),
        _ => false,
    };
    let is_mechanism = |mechanism| canonical(name) == "sasl.mechanisms" && is_literal(mechanism);
    if name.starts_with("sasl.kerberos.") || is_mechanism("GSSAPI") {
        return Err(format!("the property `{name}` cannot be set: Kerberos is not supported"));
    }
    if name.contains("sasl.oauthbearer.") || is_mechanism("OAUTHBEARER") {
        let help = "use the option `sasl`, which supports client credentials without SASL extensions";
        return Err(format!("the property `{name}` cannot be set: {help}"));
    }
    // The value of a secret is only available where the topology runs, but its name can be checked here.
    let is_known = !matches!(value, Property::Text(secret) if !secret.is_literal());
    let mut config = ClientConfig::new();
    config.set(name, if is_known { value.resolve()? } else { String::new() });
    match config.create_native_config() {
        Err(KafkaError::ClientConfig(rdkafka::types::RDKafkaConfRes::RD_KAFKA_CONF_INVALID, ..)) if !is_known => Ok(()),
        result => result.map(drop).map_err(describe),
    }
}

/// Describes a configuration error without the value, which may be a secret.
fn describe(error: KafkaError) -> String {
    match error {
        KafkaError::ClientConfig(rdkafka::types::RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN, _, name, _) => {
            format!("librdkafka has no property `{name}`; see its CONFIGURATION.md")
        }
        KafkaError::ClientConfig(_, _, name, _) => {
            format!("librdkafka does not support this value of `{name}`; see its CONFIGURATION.md")
        }
        KafkaError::ClientCreation(cause) => cause,
        KafkaError::Nul(_) => "a setting holds the character NUL".to_owned(),
        other => other.to_string(),
    }
}
