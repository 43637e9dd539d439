//! The leader's unreplicated knowledge of workers and slots. A new leader rebuilds it from heartbeats.

mod flows;
mod reported;
mod view;

pub(crate) use flows::{Flows, Mark, Roots};
pub(crate) use reported::SlotReports;
pub(crate) use view::{CheckpointReport, ComponentReport, SlotMetrics, View, WorkerView, is_gone};
