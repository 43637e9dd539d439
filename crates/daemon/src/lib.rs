//! Infrastructure shared by the master and worker daemons.
//!
//! This crate provides layered [configuration](config), [certificates and TLS](certs), [monitoring endpoints](http),
//! [secret redaction](redact), [gRPC channels](Peers), [the owners of connections](Owner), hashing ([`Sha256`]) and
//! abstractions of the host ([`Clock`], [`Random`], [`Network`]).
//!
//! Invariants: decisions never read the clock, the environment or randomness directly. No daemon listens in plain text
//! on a non-loopback address unless its configuration allows it.

pub mod certs;
pub mod config;
mod connector;
mod digest;
mod dns;
mod file;
mod handshake;
pub mod http;
mod machine;
mod memory;
mod outbox;
pub mod own_binary;
mod peers;
mod pending;
mod probe;
pub mod redact;
pub mod releases;
mod run_token;
pub mod s3;
mod sealing;

pub use connector::Connector;
pub use digest::Sha256;
pub use file::replace_file;
pub use handshake::{ClientConnection, accept_connections};
pub use machine::{BoxFuture, Bytes, Clock, Connection, Incoming, Lookup, Machine, Network, Random};
pub use memory::private_memory;
pub use outbox::{Outbox, STALL_TIME, Stalled};
pub use peers::{Peers, unix_channel};
pub use probe::Prober;
pub use run_token::RunToken;
pub use sealing::SealingKey;
pub use squall_owner::Owner;

/// Formats an error and all its sources as one line.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
