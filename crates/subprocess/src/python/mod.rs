//! Python functions as bolts, sources and SQL functions.
//!
//! Each child process runs `python/host.py`, which loads the user's script. A bolt's children keep nothing between
//! batches: the state of a batch's keys travels with it. Any child can therefore take any batch, and a batch can be sent
//! again if its child dies.

mod batch;
mod bolt;
mod child;
mod dispatch;
mod function;
mod hold;
mod interpreter;
mod marshal;
mod options;
mod policy;
mod pool;
mod probe;
mod source;
mod turns;

pub use function::PythonFunctionOptions;
pub use interpreter::{script_files, shipped_files};
pub use options::{PythonOptions, PythonSourceOptions};
pub use policy::CallPolicy;
