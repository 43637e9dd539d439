//! The leader's decisions, as a pure state machine.
//!
//! A [`Leader`] exists for one leadership term. Its host passes it [`Event`]s together with the replicated state and the
//! time, and performs the [`Action`]s that it returns. The master and the slot simulation are both such hosts.
//!
//! The leader monitors workers, plans placements, advances migrations and upgrades, removes killed topologies, frees
//! the slots of finished ones, scales topologies, moves stuck ones, rolls out secrets, and computes each worker's
//! desired state.
//!
//! Invariants:
//! - a leader changes the cluster only by proposing commands, which the replicated state validates;
//! - its own state is not replicated, and the next leader rebuilds it from heartbeats;
//! - each [`Job`] has at most one proposal in flight, so it never decides on a state that lacks its last decision;
//! - a loss of keyed state is committed before any command that would hide it from the next leader.

mod assessment;
pub mod cells;
mod desired;
mod diagnosis;
mod fencing;
mod finishing;
mod healing;
mod kills;
mod liveness;
mod loss_recorder;
pub mod losses;
mod machine;
mod maintenance;
mod migrations;
mod notifier;
mod opening;
pub mod planning;
pub mod platforms;
mod protocol;
mod reports;
mod rollouts;
mod rounds;
mod shadows;
mod stranded;
#[cfg(test)]
pub(crate) mod tests;
pub mod trial;
mod upgrades;
mod workers;

pub use assessment::{Assessment, Assessments, Verdict};
pub use desired::{DesiredSlot, DesiredState, Peer, UpgradePart, UpgradeRole};
pub use diagnosis::{Diagnoses, Diagnosis, Fault, Symptom};
pub use machine::Leader;
pub use opening::{Obstacle, Opening};
pub use protocol::{Action, Context, Event, Job, Probe, Proposal, ServerProbe, Settings, TICK, Witnessed};
pub use reports::{SlotReport, SlotReports, SlotState};
pub use workers::{Avoidance, Blame, WorkerView, Workers};
