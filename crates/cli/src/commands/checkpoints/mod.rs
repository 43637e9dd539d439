//! `squall checkpoints` and `squall savepoint`, and the option `--from` of `submit` and `run`.

mod from;
mod list;
mod masters;
mod savepoint;
mod source;

pub use from::FromArgs;
pub use list::run as list;
pub use savepoint::{SavepointArgs, run as savepoint};
pub use source::SourceArgs;

use squall::store::StoreError;
use squall_types::codes;

use crate::error::CliError;

fn no_checkpoint(message: impl ToString) -> CliError {
    StoreError::permanent(message).with_code(codes::NO_CHECKPOINT).into()
}
