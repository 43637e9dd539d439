//! Commands that run daemons: `squall master`, `squall worker`, `squall node` and `squall up`.

mod args;
mod background;
mod env;
mod hangup;
mod lifecycle;
mod master;
mod node;
mod plan;
mod processes;
mod ready;
mod renewal;
pub mod s3;
mod setup;
mod side_by_side;
mod up;
mod worker;

pub use args::DaemonArgs;
pub use background::Background;
pub use master::master;
pub use node::{NodeConfig, node, node_config, offline_master};
pub use renewal::{public_key, sign};
#[cfg(feature = "results")]
pub use setup::log;
pub use setup::{Certified, data_dir, file_layers, layers, load, read};
pub use up::{UpArgs, up};
pub use worker::worker;
