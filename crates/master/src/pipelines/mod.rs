//! Turns the text of a pipeline into a topology. The master knows no connector, so a child process compiles the text.

pub(crate) mod compiler;
pub(crate) mod diff;
pub(crate) mod options;
pub mod protocol;
pub(crate) mod room;
pub(crate) mod source;
