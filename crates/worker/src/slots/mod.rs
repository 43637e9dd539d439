//! Runs slot processes, with one supervisor task for each.

mod attach;
mod attachments;
pub(crate) mod cpu;
mod environment;
mod process;
mod program;
mod strays;
mod supervisor;

pub(crate) use attachments::linked_blobs;
pub(crate) use environment::{cluster_environment, environment};
pub(crate) use program::check_platform;
pub(crate) use supervisor::{Handle, Launch, SlotContext, adopt, start, start_error};
