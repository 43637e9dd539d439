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
