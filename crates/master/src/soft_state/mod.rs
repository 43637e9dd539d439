//! The leader's unreplicated data for status and health: slot metrics and their history. A new leader rebuilds it.

mod applied;
mod flows;
mod lag;
mod privacy;
mod progress;
mod samples;
mod stats;
mod view;

#[cfg(any(test, feature = "simulation"))]
pub(crate) use applied::Applied;
pub(crate) use applied::AppliedRevisions;
pub(crate) use flows::{Flows, Roots};
pub(crate) use progress::{ComponentProgress, Count, Outcomes, Trend, VersionProgress, is_in_snapshot};
pub(crate) use stats::Stats;
#[cfg(test)]
pub(crate) use view::CheckpointReport;
pub(crate) use view::{ComponentReport, DaemonReport, SlotMetrics, View};
