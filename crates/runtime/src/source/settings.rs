//! Settings that the runtime applies to any source.

use std::time::Duration;

use crate::api::OnError;

/// Derives watermarks from a timestamp field.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventTime {
    /// The field that holds the event time. A row in which it is not a timestamp is rejected.
    pub field: String,
    /// A row is late if it is more than this far behind the highest earlier time in its split.
    pub max_delay: Duration,
    /// A split that has been caught up for this long stops holding the watermark back. Defaults to 30 s.
    pub idle_after: Duration,
    /// A row that is more than this far ahead of the clock is rejected. Defaults to 1 h.
    ///
    /// Other rows advance event time no further than the clock, unless this is [`Duration::MAX`].
    pub max_future: Duration,
    /// Whether event time advances at the clock's pace while all splits are idle. Defaults to `true`.
    pub advance_when_idle: bool,
}

impl EventTime {
    /// Reads event time from `field`, and allows rows to be out of order by `max_delay`.
    pub fn new(field: impl Into<String>, max_delay: Duration) -> Self {
        Self {
            field: field.into(),
            max_delay,
            idle_after: Duration::from_secs(30),
            max_future: Duration::from_secs(3_600),
            advance_when_idle: true,
        }
    }

    /// Sets how long a split must be caught up to become idle.
    #[must_use]
    pub fn idle_after(self, idle_after: Duration) -> Self {
        Self { idle_after, ..self }
    }

    /// Sets how far ahead of the clock a row may be.
    #[must_use]
    pub fn max_future(self, max_future: Duration) -> Self {
        Self { max_future, ..self }
    }

    /// Sets whether event time advances while all splits are idle.
    #[must_use]
    pub fn advance_when_idle(self, advance_when_idle: bool) -> Self {
        Self { advance_when_idle, ..self }
    }
}

/// The way in which a source returns to a saved position. It determines the source's guarantee under checkpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rewind {
    /// The source reads the same records again from any saved position, so each counts exactly once.
    #[default]
    Replayable,
    /// The server redelivers the records that [`commit`](super::Source::commit) has not acknowledged, so each counts at
    /// least once.
    Acked,
    /// Records cannot be read again, so a rollback loses those since the last checkpoint.
    Never,
}

/// The settings of a source that do not depend on its connector.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SourceSettings {
    /// Without event time, the source is idle until it has finished.
    pub event_time: Option<EventTime>,
    /// The maximum number of records per second, over all tasks.
    pub rate: Option<f64>,
    /// The handling of bad records.
    pub on_error: OnError,
    /// Whether failed and lost rows are emitted again. Defaults to `true`.
    ///
    /// With `false`, rows never time out, and a failed or lost row is a fatal error. Use it where a replay would count
    /// rows twice.
    pub replay: bool,
    /// Whether a replay includes all rows after the failed one, so that their last copies arrive in order. Defaults to
    /// `true`.
    ///
    /// With `false`, only the failed row is emitted again. Each row is then tracked separately, which is slower.
    pub replay_in_order: bool,
    /// The way in which the source returns to a checkpoint.
    pub rewind: Rewind,
}

impl Default for SourceSettings {
    fn default() -> Self {
        let (on_error, rewind) = Default::default();
        Self { event_time: None, rate: None, on_error, replay: true, replay_in_order: true, rewind }
    }
}

impl SourceSettings {
    /// Sets the event time.
    #[must_use]
    pub fn event_time(self, event_time: EventTime) -> Self {
        Self { event_time: Some(event_time), ..self }
    }

    /// Limits the records per second. The source fails to open unless the rate is positive and finite.
    #[must_use]
    pub fn rate(self, records_per_second: f64) -> Self {
        Self { rate: Some(records_per_second), ..self }
    }

    /// Sets the handling of bad records.
    #[must_use]
    pub fn on_error(self, on_error: OnError) -> Self {
        Self { on_error, ..self }
    }

    /// Sets whether failed and lost rows are emitted again.
    #[must_use]
    pub fn replay(self, replay: bool) -> Self {
        Self { replay, ..self }
    }

    /// Sets the way in which the source returns to a checkpoint.
    #[must_use]
    pub fn rewind(self, rewind: Rewind) -> Self {
        Self { rewind, ..self }
    }

    /// Sets whether a replay includes all rows after the failed one.
    #[must_use]
    pub fn replay_in_order(self, replay_in_order: bool) -> Self {
        Self { replay_in_order, ..self }
    }
}
