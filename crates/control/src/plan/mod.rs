//! The planner: [`plan`] assigns executors to slots as a pure function of [`Input`].
//!
//! Because the function is pure, a plan can be previewed, recomputed by a new leader, and validated independently by
//! [`check`](crate::check). [`explain`] uses the same rules to explain one executor's placement.
//!
//! Invariants:
//! - deterministic: hashes of names break ties, never arrival order;
//! - sticky: valid placements are kept, so planning again gives an empty plan;
//! - every plan respects tags, slot counts, slot limits, anti-affinity and hard limits; an executor that does not fit
//!   stays unplaced, with a reason;
//! - an executor leaves a draining worker only if another slot can take it;
//! - co-located executors ([`Component::behind`]) are placed, kept and moved as a unit, and are separated only if one
//!   would otherwise be unplaced.

mod capacity;
mod explain;
mod explanation;
mod input;
mod keep;
mod make;
mod outcome;
mod place;
mod placements;
mod pool;
#[cfg(test)]
pub(crate) mod tests;
mod units;
mod unplaced;

pub use explain::explain;
pub use explanation::{Candidate, Comparison, Drawback, Exclusion, Explanation, Refused, Unit, UnitMember};
pub use input::{Component, Edge, Input, Options, Topology, Worker, WorkerStatus};
pub use make::plan;
pub use outcome::{Move, Plan, Reason, Stuck};
