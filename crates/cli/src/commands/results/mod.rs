//! The three places where a result server runs: as a master's child, as `squall serve`, and inside `squall run`.

mod args;
#[cfg(feature = "results")]
mod child;
#[cfg(feature = "results")]
mod local;
#[cfg(not(feature = "results"))]
mod missing;
#[cfg(feature = "results")]
mod parts;
#[cfg(feature = "results")]
mod serve;

pub use args::ServeArgs;
#[cfg(not(feature = "results"))]
pub use missing::{LocalResults, run_as_child, serve};
#[cfg(feature = "results")]
pub use {child::run_as_child, local::LocalResults, serve::serve};

/// Returns the token with which other users of the machine reach a local run's results and dashboard. It has no flag,
/// because they can read a command line.
pub fn run_token() -> squall_daemon::RunToken {
    squall_daemon::RunToken::new(&std::env::var("SQUALL_TOKEN").unwrap_or_default())
}
