//! The cluster client, which fails over between masters.
//!
//! Every retry of a change carries the same request ID, so the change is applied once. If a request times out, the
//! error states whether the change may have been applied. For transfers, progress resets the timeout.

mod call;
mod connect;
pub mod contracts;
mod deadline;
pub mod follow;
mod ids;
pub mod package;
pub mod pipelines;
mod session;
mod settings;
pub mod submission;
pub mod upload;
pub mod wait;

pub use call::Client;
pub use connect::Link;
pub use deadline::Deadline;
pub use ids::now;
pub use session::{Session, on_runtime, settings};
pub use settings::{Settings, SettingsFlags, settings_file};

pub use crate::output::Output;
