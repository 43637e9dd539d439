//! Replicates the masters' state with [`raft`] 0.7.
//!
//! The `raft` crate elects leaders and commits entries, but does no I/O. This crate adds an event loop, storage, a
//! transport and the state machine interface:
//!
//! ```text
//!  handle ──commands──►┌──────────────────────┐──batches──► disk's thread (redb, one transaction and one fsync each)
//!  peers  ──messages──►│ one task owns Host:  │◄──durable──
//!  ticks  ────────────►│ Raft, log's mirror,  │──messages──► a stream per peer, bounded queues
//!                      │ state machine        │──snapshots─► a call each, in chunks
//!                      └──────────────────────┘
//! ```
//!
//! Invariants:
//! - a follower acknowledges only durable data; a leader may send entries before its own write completes;
//! - one turn's entries, vote and commit index are one transaction, so the disk holds only states that memory held;
//! - log reads never touch the disk: entries since the last snapshot, and a tail before it, are mirrored in memory;
//! - a Raft id belongs to one disk: a wiped disk rejoins as a new member, so it cannot vote twice in a term;
//! - corruption, another cluster's or master's disk, or a newer format stops the host with an error code;
//! - `protobuf` 2 never decodes network input: messages are parsed into our own types and then rebuilt.

mod error;
mod handle;
mod host;
mod log;
mod logger;
mod machine;
mod members;
mod network;
mod replay;
mod status;
pub mod store;
mod task;
mod ticks;
mod wire;

pub use error::{ChangeError, ProposeError, ReadError, StopReason, TransferError};
pub use handle::{ChangeConditions, ConditionalChange, Raft};
pub use host::Retention;
#[cfg(feature = "planted")]
pub use host::injected_bugs::InjectedBug;
pub use machine::{Applied, Fatal, StateMachine};
pub use members::{Member, MemberRole, Members};
pub use network::{Dial, RaftService};
pub use replay::{Replayed, replay};
pub use status::{Health, Progress, Role, Status};
pub use store::{Contents, Disk, Identity, Pause, RedbDisk, StorageError, Writer};
pub use task::{Running, Settings, start};
