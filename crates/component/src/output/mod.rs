//! The output side of a lane: buffers emitted rows and ack records, and routes them to their receivers.

pub mod acks;
mod buffers;
mod bulk;
pub mod edge;
pub mod emits;
pub mod heads;
pub mod outputs;
mod pinned;
pub mod router;
pub mod routing;
pub mod run;
mod sampling;
mod scatter;
pub mod senders;
pub mod target;

pub use acks::{AckBatch, AckOut, AckRoutes};
pub use edge::{Edge, Subscribed};
pub use emits::{Emits, Emitted};
pub use heads::{Heads, NO_HEAD};
pub use outputs::{Origin, OutStream, Outputs};
pub use router::{CustomGrouping, Router};
pub use routing::{Destination, Moving, Names, RouteSubscriber, RoutingTable, SharedRoutes};
pub use run::Run;
pub use senders::Senders;
pub use target::{BATCH, BATCH_BYTES};
