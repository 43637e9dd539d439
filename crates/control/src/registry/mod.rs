//! The types of the registry: secrets, runtimes, admitted nodes, and the restarts and log levels of topologies.
//!
//! All of them are stored with postcard. Add variants only at the end, and never change their fields.

mod event;
mod model;
mod refusal;

pub use event::RegistryEvent;
pub use model::{
    Admission, Controls, Daemons, InvalidLogLevel, JoinToken, LogLevel, Node, RegistryCommand, Runtime, SecretKeyId,
    StoredSecret,
};
pub use refusal::RegistryRefusal;
