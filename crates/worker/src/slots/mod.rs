//! Runs slot processes, with one supervisor task for each.

mod attach;
mod process;
mod tend;

pub(crate) use tend::{Handle, Place, adopt, refused, start};
