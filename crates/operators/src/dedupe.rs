//! The `dedupe` bolt, which drops rows whose key was seen recently.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::metrics::Counter;
use squall::{BoltContext, Collector, Declarer, LateRows, OnError, Result, TimeDomain, Timer, Timestamp, Tuple, Value};
use squall_sql::physical::layout_version;

use crate::builtin::{self, Builtin};
use crate::history::{Found, History, Span};
use crate::keyed::{Keyed, limit_lead, was_passed};
use crate::operator::{Operator, OperatorError, OperatorInput, OperatorOptions};
use crate::transform::event_time;

/// Passes the first row of each key, and drops the key's later rows for a period.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DedupeOptions {
    /// The columns that identify a duplicate. Nulls equal each other.
    pub key: Vec<String>,
    /// Rows with a passed row's key are dropped if they are closer to it in time than this, such as `"10m"`.
    #[serde(with = "squall::duration")]
    #[schemars(with = "String")]
    pub within: Duration,
    /// The clock for `within`. Defaults to `event` if the input has an event time, and otherwise to `processing`.
    #[serde(default)]
    pub time: Option<DedupeTime>,
}

/// The clock that measures [`DedupeOptions::within`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum DedupeTime {
    /// The rows' event time.
    Event,
    /// The machine's clock.
    Processing,
}

impl DedupeOptions {
    /// Creates options with the default clock.
    pub fn new(key: impl IntoIterator<Item = impl Into<String>>, within: Duration) -> Self {
        Self { key: key.into_iter().map(Into::into).collect(), within, time: None }
    }
}

impl OperatorOptions for DedupeOptions {
    const TYPE: &'static str = "dedupe";

    fn plan(&self, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        let (require, schema, key) = (OperatorError::require, input.schema, input.key(&self.key)?);
        require(!key.is_empty(), "key", "key is empty; list the columns that identify a duplicate")?;
        require(self.within.as_micros() > 0, "within", "within must be greater than zero")?;
        let has_clock = self.time != Some(DedupeTime::Event) || schema.event_time.is_some();
        require(has_clock, "time", "the input has no event time; set event_time on its source")?;
        let time = schema.event_time.filter(|_| self.time != Some(DedupeTime::Processing));
        let fields: Vec<_> = schema.columns.iter().map(|column| column.name.clone()).collect();
        let columns: Vec<_> =
            key.iter().map(|at| format!("{}:{}", fields[*at], schema.columns[*at].data_type.base())).collect();
        let clock = if time.is_some() { "event" } else { "processing" };
        let plan = Arc::new(Plan { fields: fields.clone(), key: key.clone(), time, within: self.within });
        Ok(Operator {
            input: fields,
            key,
            output: schema.clone(),
            is_single_task: false,
            drops_late_rows: time.is_some(),
            is_blocking: false,
            can_spread: false,
            state_version: Some(layout_version(&format!("dedupe by {} in {clock} time", columns.join(", ")))),
            add_bolt: Arc::new(move |builder, id, on_error| {
                let reach = plan.reach();
                let bolt = builtin::add::<DedupeBolt>(builder, id, (Arc::clone(&plan), on_error));
                if time.is_some() { limit_lead(bolt, reach) } else { bolt }
            }),
        })
    }
}

struct Plan {
    fields: Vec<String>,
    key: Vec<usize>,
    /// The event time column, or `None` for processing time.
    time: Option<usize>,
    within: Duration,
}

impl Plan {
    /// Returns `within` in microseconds.
    fn reach(&self) -> i64 {
        i64::try_from(self.within.as_micros()).unwrap_or(i64::MAX)
    }
}

struct DedupeBolt {
    plan: Arc<Plan>,
    /// For each key, the times of the passed rows that a later row can still duplicate, in ascending order.
    keyed: Keyed<VecDeque<i64>>,
    /// The times at which a row duplicates one that idleness has expired.
    history: History<()>,
    /// Set in event time.
    late: Option<LateRows>,
    duplicates: Counter,
    /// The time of the first row since the last flush, which saves a clock read per row.
    now: Option<Timestamp>,
    key: Vec<Value>,
}

impl Builtin for DedupeBolt {
    type Spec = (Arc<Plan>, OnError);

    fn declare((plan, on_error): &Self::Spec, streams: &mut Declarer) {
        streams.stream("default", &plan.fields).rejected(*on_error);
        Keyed::<VecDeque<i64>>::declare::<VecDeque<i64>>(
            streams,
            plan.time.map_or(TimeDomain::Processing, |_| TimeDomain::Event),
        );
        History::<()>::declare(streams);
        if plan.time.is_some() {
            LateRows::declare(streams);
        }
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let plan = Arc::clone(&spec.0);
        let keyed = Keyed::open(context)?;
        context.on_restore(move |old, out| keyed.convert(old, out, |_| 0).map(drop));

        Ok(Self {
            keyed,
            history: History::open(context, None, plan.reach())?,
            late: plan.time.map(|_| LateRows::new(context)).transpose()?,
            duplicates: context.counter("duplicates"),
            now: None,
            key: Vec::new(),
            plan,
        })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let row = tuple.values();
        let time = match self.plan.time.map(|column| event_time(&row[column])) {
            None => *self.now.get_or_insert_with(|| out.now()),
            Some(Ok(time)) => Timestamp::from_micros(time),
            Some(Err(reason)) => {
                out.reject(reason);
                return Ok(());
            }
        };
        self.key.clear();
        self.key.extend(self.plan.key.iter().map(|column| row[*column].clone()));
        // Behind a source that diverts late rows, a row behind the watermark is a replay, and is passed on.
        if let Some(late) = self.late.as_mut().filter(|_| out.watermark_floor().is_some() || out.is_behind()) {
            let (is_behind, span) = (time < late.admit(out), (time.micros(), time.micros() + 1));
            let found = if was_passed(out, span.0) {
                self.history.find(out, &self.key, span, |()| true)?
            } else {
                Found::Nothing
            };
            let (is_duplicate, is_unknown) = (matches!(found, Found::Span(())), matches!(found, Found::Forgotten));
            if is_behind || is_unknown {
                let reason = format!("the watermark has passed its event time {time}");
                late.drop_row(out, (&self.plan.fields, row), time, &reason);
                return Ok(());
            } else if is_duplicate {
                self.duplicates.increment();
                return Ok(());
            }
        }
        let passed = self.keyed.values().get_or_insert_with(out, &self.key, VecDeque::new)?;
        let next = passed.partition_point(|at| *at <= (time - self.plan.within).micros());
        let expires = (time + self.plan.within).micros();
        if passed.get(next).is_some_and(|at| *at < expires) {
            self.duplicates.increment();
            return Ok(());
        }
        passed.insert(next, time.micros());
        self.keyed.set_timer(out, &self.key, expires)?;
        out.emit(row);
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (key, _) = self.keyed.fired(timer)?;
        let Some(passed) = self.keyed.values().get_mut(out, key)? else { return Ok(()) };
        // An update may have changed `within` since the timer was set, so each timer removes exactly one time.
        let expired = passed.pop_front();
        if passed.is_empty() {
            self.keyed.values().remove(out, key)?;
        }
        if let Some(at) = expired.filter(|_| self.plan.time.is_some()) {
            let (start, end) = (at.saturating_sub(self.plan.reach() - 1), at.saturating_add(self.plan.reach()));
            self.history.record(out, key, Span { start, end, value: () }, |()| true)?;
        }
        Ok(())
    }

    fn flush(&mut self, _: &mut Collector<'_>) -> Result {
        self.now = None;
        self.late.iter_mut().for_each(LateRows::report);
        Ok(())
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        Ok(self.history.sweep(out)?)
    }
}
