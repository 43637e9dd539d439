//! Turns the planner's output into commands: immediate assignments for lost executors, and migrations for running ones.
//!
//! ```text
//! input ─► plan and check ─► split ─► order ─► check again ─► propose
//! ```

mod backoff;
mod decisions;
pub(super) mod input;
mod ordering;
pub(super) mod planner;
pub(super) mod request;
mod rules;
mod split;
mod standby;
mod usage;

pub use decisions::Blocked;
pub use input::input;
pub use request::{CheckedPlan, PlanOutcome, PlanRequest, PlannerStatus};
pub use rules::{PlanError, checked_plan};
pub use split::has_same_tasks;
pub(super) use standby::replace_standby;
pub use standby::{StandbyPlacement, place_standby};
