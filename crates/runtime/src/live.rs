//! Opens the taps and views of a running slot.

use futures_util::stream::BoxStream;
use squall_component::live;
use squall_component::metrics::UserMetricsExt as _;
use squall_proto::{Failure, v1};

pub use squall_component::live::{ALERT_SETTING, AlertList, GUARANTEES_SETTING, VIEW_SETTING, View};

use crate::slot::{Monitor, MonitorExt as _};

/// Opens a [tap](live::tap) on a stream.
///
/// # Errors
/// Fails if the stream does not exist, the rate is too high, or the component has too many open taps.
pub fn tap(monitor: &Monitor, request: &v1::TapRequest) -> Result<BoxStream<'static, v1::TapBatch>, Failure> {
    let (topology, metrics, clock) = monitor.parts();
    live::tap(topology, |index| metrics[index].live().clone(), clock, request)
}

/// Streams the [views and alert lists](live::views) of the slot.
pub fn views(monitor: &Monitor) -> BoxStream<'static, v1::ViewUpdate> {
    let (topology, metrics, _) = monitor.parts();
    live::views(topology, |index| metrics[index].live().clone())
}
