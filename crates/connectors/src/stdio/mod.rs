//! Reads standard input and writes standard output.

mod stdin;
mod stdout;

pub use stdin::StdinOptions;
pub use stdout::{StdoutOptions, pipe_closed};
