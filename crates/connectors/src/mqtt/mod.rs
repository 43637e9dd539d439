//! A source that subscribes to MQTT topics, and a sink that publishes to them. Both speak MQTT 3.1.1 and 5.

mod connection;
mod facts;
mod packet;
mod sink;
mod source;
mod subscriptions;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::Secret;

pub use self::sink::MqttSinkOptions;
pub use self::source::MqttSourceOptions;
use crate::broker::split_address;
use crate::connector::OptionError;
pub use crate::tls::Tls;

/// The longest topic, in bytes.
const MAX_TOPIC: usize = u16::MAX as usize;

/// The options that connect to a broker.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The broker, as `HOST:PORT`.
    #[schemars(extend("x-role" = "connection"))]
    pub broker: String,
    /// The version of MQTT.
    #[serde(default)]
    #[schemars(extend("x-role" = "connection"))]
    pub protocol: Protocol,
    /// Enables TLS. `tls = {}` trusts the system's certificate authorities.
    #[schemars(extend("x-role" = "connection"))]
    pub tls: Option<Tls>,
    /// The user name.
    #[schemars(extend("x-role" = "connection"))]
    pub username: Option<Secret>,
    /// The password.
    #[schemars(extend("x-role" = "connection"))]
    pub password: Option<Secret>,
}

/// A version of MQTT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum Protocol {
    /// MQTT 3.1.1.
    #[serde(rename = "3.1.1")]
    V311,
    /// MQTT 5.
    #[default]
    #[serde(rename = "5")]
    V5,
}

impl ClientOptions {
    /// Creates options for an MQTT 5 connection without TLS or authentication.
    pub fn new(broker: impl Into<String>) -> Self {
        Self { broker: broker.into(), protocol: Protocol::default(), tls: None, username: None, password: None }
    }

    fn check(&self, client_id: Option<&str>) -> Vec<OptionError> {
        let mut errors = Vec::from_iter(self.tls.as_ref().and_then(Tls::check));
        if split_address(&self.broker).is_none() {
            errors.push(OptionError::new("broker", "write the broker as HOST:PORT, such as `localhost:1883`"));
        }
        if self.password.is_some() && self.username.is_none() {
            errors.push(OptionError::new("password", "a password needs a `username`"));
        }
        if client_id.is_some_and(|id| !(1..=256).contains(&id.len()) || !id.chars().all(is_allowed)) {
            errors.push(OptionError::new("client_id", "a client ID has 1 to 256 bytes and no control characters"));
        }
        errors
    }

    fn server(&self) -> String {
        format!("MQTT broker {}", self.broker)
    }
}

/// Returns `false` for control characters and Unicode's noncharacters, over which a broker may disconnect.
fn is_allowed(letter: char) -> bool {
    !letter.is_control() && !('\u{fdd0}'..='\u{fdef}').contains(&letter) && u32::from(letter) & 0xfffe != 0xfffe
}
