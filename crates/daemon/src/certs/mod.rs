//! Issues certificates and authenticates connections with TLS.
//!
//! Each cluster has one certificate authority (CA). A certificate's subject alternative names hold its [`Identity`]: a
//! master, a worker, or a user with a role. Slots use self-signed certificates ([`SlotCredential`]). A connection
//! reaches the application only after its peer is identified.
//!
//! Invariants: one kind of certificate is never accepted as another. Time comes from an argument or a [`TimeProvider`].
//! Both sides report a failed handshake as a [`TlsFault`] with a code, even if only one uses TLS.

mod accept;
mod authority;
mod connect;
mod expiry;
mod fault;
mod identity;
mod material;
mod nodes;
mod prefixed;
mod reload;
mod signer;
mod slot;
#[cfg(test)]
mod tests;
mod verify;

pub use accept::{Accepted, HANDSHAKE_TIMEOUT, Peer, Server};
pub use authority::{Authority, CertError, DAY, Issued, Request};
pub use connect::{Client, Secured};
pub use expiry::{CertificateIssue, Expiry};
pub use fault::{End, TlsFault};
pub use identity::{Identity, NODE_AUTHORITY, NotAnIdentity, PeerIdentity};
pub use material::{Material, MaterialError};
pub use nodes::{JoinSecret, NODE_VALIDITY, NodeCertificate, NodeKey, has_node_authority};
pub(crate) use prefixed::Prefixed;
pub use reload::DaemonCertificate;
pub use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
pub use slot::SlotCredential;
