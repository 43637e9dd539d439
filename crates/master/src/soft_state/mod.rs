//! The leader's unreplicated data for status and health: slot metrics and their history. A new leader rebuilds it.

mod applied;
mod flows;
mod lag;
mod progress;
mod samples;
mod stats;
mod view;

pub(crate) use applied::AppliedRevisions;
pub(crate) use flows::{Flows, Roots};
pub(crate) use progress::{ComponentProgress, Count, Outcomes, Trend, VersionProgress, is_in_snapshot};
pub(crate) use stats::Stats;
pub(crate) use view::{ComponentReport, DaemonReport, SlotMetrics, View};
#[cfg(test)]
pub(crate) use {applied::Applied, view::CheckpointReport};
