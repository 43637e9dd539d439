//! The leader's unreplicated knowledge of workers and slots. A new leader rebuilds it from heartbeats.

mod applied;
mod flows;
mod lag;
mod progress;
mod reported;
mod view;

pub(crate) use applied::{Applied, AppliedRevisions};
pub(crate) use flows::{Flows, Mark, Roots};
pub(crate) use progress::{ComponentProgress, Count, Outcomes, SlotHistory, Trend, VersionProgress};
pub(crate) use reported::SlotReports;
pub(crate) use view::{CheckpointReport, ComponentReport, SlotMetrics, View, WorkerView, is_gone};
