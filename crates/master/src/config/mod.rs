//! Master configuration: settings, defaults and validation, built on the daemons' shared configuration code.

mod model;
mod rules;
mod settings;
#[cfg(test)]
mod tests;

pub use model::{AuthorityFiles, Dashboard, Limits, MasterConfig, PORT, RESULTS_OFFSET, Results, Tokens, Workers};
pub use squall_daemon::config::*;
