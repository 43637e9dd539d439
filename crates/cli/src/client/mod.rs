//! The cluster client, which fails over between masters.
//!
//! Every retry of a change carries the same request ID, so the change is applied once. If a request times out, the
//! error states whether the change may have been applied. For transfers, progress resets the timeout.

mod call;
mod connect;
mod ids;
mod pace;
mod settings;

pub use call::Client;
pub use connect::Link;
pub use ids::now;
pub use pace::Pace;
pub use settings::{Output, Settings, SettingsError, SettingsFlags};
