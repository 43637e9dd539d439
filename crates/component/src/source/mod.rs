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
mod first_load;
mod intake;
mod limits;
mod lost;
mod marks;
mod pieces;
mod positions;
mod precompute;
mod rate;
mod rebuild;
mod replay;
mod resend;
mod rewind;
mod settings;
mod shadow;
mod shared;
mod splits;
mod spout;
mod task;
mod throttle;
mod window;

pub use align::LEAD_SETTING;
pub use api::{Discovery, ReplayedSplit, Source, SourceCollector, SourceEvent, Split, SplitHandle};
pub use batch::{RecordBatch, RejectedRecord};
pub use change::{CHANGE, Change, key_of_each_group};
pub(crate) use erased::{Erased, SourceFactory};
pub use lost::LostInput;
pub use precompute::{Precompute, Reduction, precomputed_fields};
pub use resend::Redecoder;
pub use settings::{EventTime, OnLate, Rewind, SourceSettings};
pub use shared::{Followers, Shared, SourceRegistry};
pub(crate) use spout::SourceSpout;
pub use throttle::BacklogMeter;

use crate::api::{Declarer, LATE};
use crate::clock::nanos;
use crate::output::{OnError, REJECTED};

/// Declares the streams of a source: default, late and rejected, in this order.
pub fn declare_source(source: &impl Source, settings: &SourceSettings, streams: &mut Declarer) {
    declare_streams(source.fields(), settings, streams);
}

fn declare_streams(fields: Vec<String>, settings: &SourceSettings, streams: &mut Declarer) {
    let fields = settings.fields(fields);
    streams.stream("default", &fields).stream(LATE, &fields);

    if settings.rejected_bytes {
        streams.stream(REJECTED, settings.rejected_columns().iter().map(|column| column.name.as_str()));
    } else {
        streams.rejected(OnError::default());
    }
}
