//! A source and a sink for NATS, with or without JetStream.

mod cursor;
mod delivery;
mod facts;
mod jetstream;
mod link;
mod note;
mod owners;
mod permission;
mod replay;
mod retention;
mod sink;
mod source;
mod subscriber;
mod unacked;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::Secret;

pub use self::sink::NatsSinkOptions;
pub use self::source::{NatsSourceOptions, Start};
use crate::broker::split_address;
use crate::connector::OptionError;
pub use crate::tls::Tls;

/// The longest subject, in bytes. A server closes the connection if a line of the protocol exceeds 4 KiB.
const MAX_SUBJECT: usize = 2_048;

/// The options that connect to NATS.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The servers, as `HOST:PORT` separated by commas.
    #[schemars(extend("x-role" = "connection"))]
    pub servers: String,
    /// Enables TLS. `tls = {}` trusts the system's certificate authorities.
    #[schemars(extend("x-role" = "connection"))]
    pub tls: Option<Tls>,
    /// The user name.
    #[schemars(extend("x-role" = "connection"))]
    pub username: Option<Secret>,
    /// The password.
    #[schemars(extend("x-role" = "connection"))]
    pub password: Option<Secret>,
    /// An authentication token.
    #[schemars(extend("x-role" = "connection"))]
    pub token: Option<Secret>,
    /// The seed of a user's NKey.
    #[schemars(extend("x-role" = "connection"))]
    pub nkey: Option<Secret>,
    /// The content of a credentials file, such as `{ file = "/run/secrets/user.creds" }`.
    #[schemars(extend("x-role" = "connection"))]
    pub credentials: Option<Secret>,
}

impl ClientOptions {
    /// Creates options for a connection without TLS or authentication.
    pub fn new(servers: impl Into<String>) -> Self {
        let servers = servers.into();
        Self { servers, tls: None, username: None, password: None, token: None, nkey: None, credentials: None }
    }

    fn addresses(&self) -> impl Iterator<Item = &str> {
        self.servers.split(',').map(str::trim)
    }

    fn check(&self) -> Vec<OptionError> {
        let mut errors = Vec::from_iter(self.tls.as_ref().and_then(Tls::check));
        if !self.addresses().all(|address| split_address(address).is_some()) {
            errors.push(OptionError::new("servers", "list the servers as HOST:PORT, separated by commas"));
        }
        if self.username.is_some() != self.password.is_some() {
            let option = if self.username.is_some() { "username" } else { "password" };
            errors.push(OptionError::new(option, "set both `username` and `password`, or neither"));
        }
        let methods = [
            ("username", &self.username),
            ("token", &self.token),
            ("nkey", &self.nkey),
            ("credentials", &self.credentials),
        ];
        if let Some((option, _)) = methods.iter().filter(|(_, secret)| secret.is_some()).nth(1) {
            errors.push(OptionError::new(*option, "set only one of `username`, `token`, `nkey` and `credentials`"));
        }
        errors
    }

    fn server(&self) -> String {
        format!("NATS at {}", self.servers)
    }
}

/// Returns `true` if `text` can be one token of a subject, without being a wildcard.
fn is_token(text: &str) -> bool {
    !text.is_empty()
        && !text.contains(|it: char| it.is_whitespace() || it.is_control() || matches!(it, '.' | '*' | '>'))
}
