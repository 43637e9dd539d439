//! Event time: the clocks of splits, source tasks and bolts.
//!
//! A split's watermark depends only on its rows. A row behind it carries that watermark to the bolts, so that they judge
//! the row in the same way in every run.
//!
//! A task's watermark also moves for other reasons, such as idleness. That is a guess, which the next row can prove
//! wrong. The task then *rewinds* its watermark before it emits the row. The *floor* is the watermark that the rows alone
//! support. A bolt never rewinds below its floor, so it needs to remember only the results above the floor.

mod bolt;
mod grace;
mod lead;
mod split;
mod tracker;

pub use bolt::BoltClock;
pub use grace::Grace;
pub use lead::{Lead, Pace};
pub use split::SplitClock;
pub use tracker::{Alignment, Rules, Status, Tracker};
