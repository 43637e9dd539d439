//! Control-plane types: names, ids, versions and placements.
//!
//! Three distinct types order changes: [`Revision`] (the log index, which orders desired states), [`AssignmentVersion`]
//! (one sequence per topology) and [`SlotIncarnation`] (a counter kept by the worker).

mod attachments;
mod blob;
pub mod checkpoint_files;
mod fingerprint;
mod moment;
mod names;
mod numbers;
mod placement;
mod platform;
mod refusal;
mod request;
mod role;
mod secrets;
mod slot;

pub use attachments::{AttachmentError, Attachments};
pub use blob::{BlobId, NotABlobId};
pub use fingerprint::Fingerprint;
pub use moment::Utc;
pub use names::{IllegalName, MasterName, SecretName, TopologyName, UserName, WorkerName};
pub use numbers::{
    AssignmentVersion, ClusterId, Epoch, FeatureLevel, NotAClusterId, RaftId, Revision, SlotIncarnation, Term,
    TopologyVersion, UnixMillis, WorkerIncarnation,
};
pub use placement::{Change, Peer, Placement, Step};
pub use platform::{InvalidPlatform, Platform};
pub use refusal::Refusal;
pub use request::{NotARequestId, RequestId};
pub use role::{NotARole, Role};
pub use secrets::SecretPolicy;
pub use slot::{ExecutorId, SlotId};

/// The tag that a worker gives itself if it has a Java that can run Storm jars.
pub const JAVA_TAG: &str = "java";
