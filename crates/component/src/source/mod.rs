//! Sources: the [`Source`] trait, and the spout that drives one.
//!
//! A task takes batches from its source, sorts their records into the streams `default`, `late` and `rejected`, and
//! emits the rows in runs that share one root. The rows stay in memory until they are acked. The position behind the
//! acked prefix is committed to the source and saved in the slot's store. Under checkpoints, barriers save the
//! positions instead.

mod align;
mod api;
mod batch;
mod change;
mod erased;
mod intake;
mod marks;
mod positions;
mod rate;
mod rewind;
mod settings;
mod shared;
mod splits;
mod spout;
mod throttle;
mod window;

pub use align::LEAD_SETTING;
pub use api::{Discovery, Source, SourceCollector, SourceEvent, Split, SplitHandle};
pub use batch::{RecordBatch, RejectedRecord};
pub use change::{CHANGE, Change, key_of_each_group};
pub(crate) use erased::{DynSource, Erased};
pub use settings::{EventTime, OnLate, Rewind, SourceSettings};
pub use shared::{Followers, Shared, SourceRegistry};
pub(crate) use spout::SourceSpout;
pub use throttle::BacklogMeter;

use crate::api::{Declarer, LATE};
use crate::clock::nanos;
use crate::output::OnError;

/// Declares the streams of a source: default, late and rejected, in this order.
pub fn declare_source(source: &impl Source, settings: &SourceSettings, streams: &mut Declarer) {
    declare_streams(&settings.fields(source.fields()), streams);
}

fn declare_streams(fields: &[String], streams: &mut Declarer) {
    streams.stream("default", fields).stream(LATE, fields).rejected(OnError::default());
}
