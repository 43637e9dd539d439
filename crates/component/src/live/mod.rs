//! Live data for the dashboard and `squall tap`: samples of any stream, and the content of declared views.
//!
//! Readers pull. A lane never waits for a reader, and all buffers are bounded, so a slow reader only sees fewer rows.

mod alerts;
mod cell;
mod readers;
mod samples;
mod taps;
pub(crate) mod view;

pub use alerts::AlertList;
pub(crate) use cell::{escape_record, shortened};
pub use readers::{tap, views};
pub use squall_proto::live::{ALERT_SETTING, GUARANTEES_SETTING, VIEW_SETTING};
pub(crate) use taps::Taps;
pub use view::View;

use alerts::SharedAlerts;
use samples::Samples;
use view::SharedView;

/// The taps, the samples of bad records, the view and the firing alerts of one component in one slot.
#[derive(Debug, Default)]
pub struct Live {
    pub(crate) taps: Taps,
    pub(crate) samples: Samples,
    pub(crate) view: SharedView,
    pub(crate) alerts: SharedAlerts,
}
