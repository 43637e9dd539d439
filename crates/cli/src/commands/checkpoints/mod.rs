//! `squall checkpoints`, `squall savepoint` and `squall state`, and the option `--from` of `submit` and `run`.

mod earlier_plan;
mod edit;
mod empty_start;
mod from;
mod keys;
mod killed;
mod list;
mod masters;
mod savepoint;
mod source;
mod state;

pub use earlier_plan::{Earlier, latest_manifest, plan_in, review, taken_over};
pub use edit::EditArgs;
pub use empty_start::EmptyStartArgs;
pub use from::{FromArgs, PIECE_BYTES, verify_savepoint};
pub use killed::{advice as advice_on_kill, last_savepoint};
pub use list::{ListArgs, run as list};
pub use masters::MastersStore;
pub use savepoint::{SavepointArgs, run as savepoint};
pub use source::{SourceArgs, with_own_credentials};
pub use state::{StateArgs, run as state};
