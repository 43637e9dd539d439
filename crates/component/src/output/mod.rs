//! The output side of a lane: buffers emitted rows and ack records, and routes them to their receivers.
//!
//! The generic functions here, including routing, are compiled in the crate that calls them. A function that they call
//! for each row therefore needs `#[inline]`, even if it is private.

mod acks;
mod buffers;
mod bulk;
mod edge;
mod emits;
mod heads;
mod outputs;
mod pinned;
pub mod reject;
mod router;
mod routing;
mod run;
mod sampling;
mod scatter;
mod senders;
mod stream;
mod target;

pub use acks::{AckBatch, AckOut, AckRoutes};
pub use edge::{Edge, Subscribed};
pub use emits::Emits;
pub(crate) use emits::Emitted;
pub use heads::{Heads, NO_HEAD};
pub use outputs::{Origin, OutStream, Outputs};
pub use reject::{OnError, REJECTED, rejected_columns};
pub use router::{CustomGrouping, Router};
pub use routing::{Destination, Moving, Names, RouteSubscriber, RoutingTable, SharedRoutes};
pub use run::Run;
pub use senders::{LaneNumber, Senders};
pub use stream::{EmitError, RouteError, StreamHandle};
pub use target::{BATCH, BATCH_BYTES, Blocked, Feedback, FlushPolicy};
