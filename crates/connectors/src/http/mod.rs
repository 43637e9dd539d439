//! Sinks that send rows over HTTP: to any endpoint, or to Alertmanager.

mod alertmanager;
pub(crate) mod endpoint;
mod sink;
mod template;

pub use alertmanager::AlertmanagerOptions;
pub use endpoint::EndpointOptions;
pub use sink::{BatchFormat, HttpMethod, HttpSinkOptions};
