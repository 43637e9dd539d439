//! The control plane's pure logic: the replicated state machine, planner, plan checker, failure detector,
//! autoscaler and the leader's decisions. This crate does no I/O. Time, randomness and worker reports are arguments, and
//! actions are returned as data.
//!
//! Invariants:
//! - applying the same commands in the same order gives the same state on every master, byte for byte;
//! - an [`Assignment`] is immutable, and is replaced by a newer one that names it as its parent;
//! - the same input gives the same plan, and a plan moves executors only when necessary.

// The fixture that the master's tests share refers to this crate by name.
#[cfg(test)]
extern crate self as squall_control;

mod assignment;
mod author;
pub mod check;
mod codec;
mod command;
pub mod detector;
pub mod edit;
mod event;
pub mod leader;
mod level;
mod lifecycle;
mod line;
mod log;
mod origin;
pub mod plan;
mod refusal;
pub mod registry;
mod requests;
pub mod scaling;
mod shape;
mod state;
mod token;

pub use assignment::{Assignment, Unplaced};
pub use author::Author;
pub use codec::{DecodeError, MAX_COMMAND_BYTES, MAX_STATE_BYTES};
pub use command::{
    Advance, Assign, Audit, Autoscale, Capacity, CellScope, Command, Envelope, LivenessChange, MoveShadow, NewToken,
    Options, Rebalance, RecoveryKind, Registration, ReplaceCell, RollbackReason, Scale, Submit, SwapCell, Target,
    Upgrade, UpgradeStep, WorkerRecord,
};
pub use event::{Event, EventKind, Subject};
pub use level::Supported;
pub use lifecycle::{Lifecycle, Phase, Step, transitions};
pub use line::{InvalidLine, Line, MAX_LINE_BYTES};
pub use log::{Compacted, MAX_RETAINED_EVENTS};
pub use origin::Origin;
pub use refusal::{BlobUse, LevelBlocker, Limit, Misfit, Refusal};
pub use requests::WINDOW;
pub use shape::{Shape, Spread};
pub use state::{
    Admin, Blob, Cell, Counts, Decided, Deployed, HeadSummary, Heads, MAX_RETAINED_VERSIONS, Member, Migration,
    NewEpoch, Outcome, Quarantine, RaftMember, Reply, Scaling, Seed, Stage, StandbyVersion, State,
    UNUSED_BLOB_RETENTION, Version, Worker, takes_over,
};
pub use token::{InvalidTokenId, SecretHash, Token, TokenId};
