//! Runs slot processes, with one supervisor task for each.

mod attach;
mod process;
mod supervisor;

pub(crate) use supervisor::{Handle, SlotContext, adopt, refused, start};
