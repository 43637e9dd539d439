//! gRPC types and services generated from `proto/`, and their conversions to and from [`squall_types`]. The generated
//! code is checked in under `generated/`, and a test keeps it up to date.
//!
//! Invariant: generated types stay at the network boundary. A receiver first converts them to domain types, which
//! validates them.

pub mod contract;
mod failure;
pub mod files;
pub mod live;
pub mod privacy;
mod problem;
mod reflection;
pub mod rejected;
mod shadow;
pub mod slot;
mod stats;

#[allow(missing_docs, reason = "generated; the protos have the comments")]
#[allow(clippy::all, clippy::pedantic, clippy::nursery, clippy::restriction, reason = "generated")]
mod generated {
    pub mod v1 {
        include!("../generated/squall.v1.rs");
    }
    pub mod internal {
        include!("../generated/squall.internal.v1.rs");
    }
}

pub use failure::Failure;
pub use generated::{internal, v1};
pub use reflection::{Services, reflection};

/// The masters' services as an encoded `FileDescriptorSet`, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("../generated/masters.bin");

/// The services of workers and slots as an encoded `FileDescriptorSet`.
pub const SLOT_DESCRIPTORS: &[u8] = include_bytes!("../generated/slots.bin");

/// The largest message that clients of the public API accept from a master: the limit of the protobuf encoding.
pub const MAX_RESPONSE_BYTES: usize = (1 << 31) - 1;

/// The largest HTTP/2 frame on the path of checkpoint files. Each frame costs system calls, and delays the next ping.
pub const FRAME_BYTES: u32 = 128 << 10;
