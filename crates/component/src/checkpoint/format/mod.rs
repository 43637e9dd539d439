//! The stored form of checkpoints.
//!
//! The [`Head`] is a cell that lists the retained checkpoints. Each checkpoint has a [`Manifest`], which lists the
//! [`Section`]s of every task. A section is a sequence of records, split into parts. A part is an
//! immutable file, or a range of a large one.
//!
//! ```text
//! envelope   magic 4 | format u16 | body | xxh3-64 of all before
//! head       envelope "SQCH", body: JSON
//! part       envelope "SQCP", body: one LZ4 block of at most 1 MiB
//! large file several parts, one after another; or the state store's own file of a segment
//! record     key group u16 | length u64 | bytes; records continue across parts
//! segment    a section with one record: a segment of the state store
//! run index  a section with one record: the segments of a run, as JSON
//! manifest   a section with one record: JSON
//! savepoint  envelope "SQSP", body: length u32 | manifest JSON; then, for each part: length u32 | part
//! ```
//!
//! Numbers are little-endian. A file is named `LINEAGE-NUMBER-GENERATION-SECTION-ORDINAL`. Later checkpoints refer to the
//! parts of a segment for as long as it is in use.
//!
//! Readers ignore unknown JSON keys, so optional data needs no new format number. A manifest that lists [`Runs`] has
//! format 5, and so has its savepoint. A manifest that refers to a large file or a run index has format 6, and one
//! in which a sink owes output format 7. Everything else has format 1.

mod check;
mod disk;
mod download;
mod envelope;
mod fit;
mod head;
mod id;
mod inspect;
mod link;
mod manifest;
mod outbox;
mod pack;
mod part;
mod results;
mod run_index;
mod run_list;
mod run_writer;
mod runs;
mod savepoint;
mod section;
mod shadow;
#[cfg(test)]
pub(super) mod tests;

pub use check::StoredFile;
pub use download::Downloads;
pub(crate) use fit::upstream;
pub use head::{Checkpoint, Head, KeptOutput};
pub use id::{CheckpointId, Lineage};
pub(crate) use id::{shadow_generation, shadow_version};
pub use inspect::{Item, KeyState};
pub use manifest::{History, Manifest, ResultEntry, SplitEntry, TargetEntry, TaskEntry};
pub use outbox::{OutboxEntry, OwedOutput};
pub(crate) use pack::{Pack, Packer, Places};
pub use part::Part;
pub use results::ResultRuns;
pub(crate) use run_index::RunIndex;
pub use run_list::{ListedSegment, RunList, SegmentId};
pub(crate) use run_writer::RunWriter;
pub use runs::{Runs, load_followed_runs, load_runs};
pub use savepoint::{SavepointReader, write_last_savepoint, write_savepoint};
pub use section::{Section, SectionKind, SectionReader, SectionWriter};
pub use shadow::{ReplayEntry, ShadowEntry};

pub(super) use envelope::damaged;
