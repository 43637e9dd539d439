//! Size limits of a frame. Writers and readers enforce the same ones.

/// Bytes of values after which a frame is full. A row is never split, so a frame may be larger.
pub const FULL: usize = 64 << 10;
/// The maximum heap memory of one row's values.
pub const ROW: usize = 64 << 20;
/// The maximum size of a frame: the largest row, the rows before it, and the other columns.
pub const FRAME: usize = ROW + ROW / 4;
/// The maximum heap memory of a frame's values.
pub const HEAP: usize = ROW + ROW / 4;
/// The maximum number of rows in a frame.
pub const ROWS: usize = 8 << 10;
/// The maximum number of top-level values in a frame.
pub const VALUES: usize = 128 << 10;
/// The maximum number of anchors in a frame, beyond each row's first.
pub const MORE_ANCHORS: usize = 64 << 10;
/// The maximum number of ack records in a frame.
pub const RECORDS: usize = 64 << 10;
