//! Bolts and sources that run in child processes.
//!
//! [`PythonOptions`] describes a bolt that calls a Python function or class. [Plan](squall_operators::OperatorOptions)
//! it, and add it with [`add_operator`](squall_operators::add_operator). [`PythonSourceOptions`] describes a source that
//! reads a Python generator. [`Shell`] adds a spout or bolt that is written for Storm's multilang protocol.

mod checks;
mod folders;
mod home;
mod process;
mod python;
mod shell;

pub use folders::{ShippedFile, archive_name};
pub use process::Process;
pub use python::{CallPolicy, PythonFunctionOptions, PythonOptions, PythonSourceOptions, script_files, shipped_files};
pub use shell::{Shell, ShellOptions, ShellSourceOptions, is_shipped_argument};
