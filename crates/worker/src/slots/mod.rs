//! Runs slot processes, with one supervisor task for each.

mod attach;
mod attachments;
mod environment;
mod process;
mod supervisor;

pub(crate) use attachments::linked_blobs;
pub(crate) use environment::environment;
pub(crate) use supervisor::{Handle, Launch, SlotContext, adopt, refused, start};
