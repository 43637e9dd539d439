//! Makes mimalloc the global allocator of a binary that contains `use squall_allocator as _;`.
//!
//! The allocator's entry points are compiled in the crate that declares it. They run for many rows, so they cannot be
//! in `squall-cli`, which the release profile does not optimise.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
