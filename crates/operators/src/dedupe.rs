//! The `dedupe` bolt, which drops rows whose key was seen recently.

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::metrics::Counter;
use squall::{
    Bolt, BoltContext, Collector, Declarer, OnError, Result, TimeDomain, Timer, Timestamp, TopologyBuilder, Tuple,
    Value,
};
use squall_sql::StreamSchema;
use squall_sql::stage::layout_version;

use crate::keyed::Keyed;
use crate::topology::{check_fields, size};
use crate::transform::event_time;
use crate::{Added, QueryOptions};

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

/// An error in the options of a `dedupe` bolt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct DedupeError {
    /// The option at fault: `key`, `within`, `time` or `input`.
    pub option: &'static str,
    /// The problem and its fix.
    pub message: String,
}

impl DedupeOptions {
    /// Creates options with the default clock.
    pub fn new(key: impl IntoIterator<Item = impl Into<String>>, within: Duration) -> Self {
        Self { key: key.into_iter().map(Into::into).collect(), within, time: None }
    }

    /// Checks the options against the input's schema, which is also the output's.
    ///
    /// # Errors
    /// Fails if a key column is unknown, `within` is zero, or the input is unsuitable.
    pub fn check(&self, input: &StreamSchema) -> Result<(), DedupeError> {
        self.resolve(input).map(drop)
    }

    /// Returns the positions of the key columns, and that of the event time if it is the clock.
    fn resolve(&self, input: &StreamSchema) -> Result<(Vec<usize>, Option<usize>), DedupeError> {
        let fail = |option, message: &str| Err(DedupeError { option, message: message.to_owned() });
        if input.update_key.is_some() {
            return fail("input", "dedupe cannot read the updates of a GROUP BY without a window; add a window");
        }
        if self.key.is_empty() {
            return fail("key", "key is empty; list the columns that identify a duplicate");
        }
        if self.within.as_micros() == 0 {
            return fail("within", "within must be greater than zero");
        }
        let (names, mut key) = (|| input.columns.iter().map(|column| column.name.as_str()), Vec::new());
        for name in &self.key {
            match (names().position(|column| column == name), squall_types::nearest(name, names())) {
                (Some(position), _) if key.contains(&position) => {
                    return fail("key", &format!("key lists {name:?} twice"));
                }
                (Some(position), _) => key.push(position),
                (None, Some(meant)) => {
                    return fail("key", &format!("unknown column {name:?}; did you mean {meant:?}?"));
                }
                (None, None) => {
                    let columns = Vec::from_iter(names()).join(", ");
                    return fail("key", &format!("unknown column {name:?}; the columns are {columns}"));
                }
            }
        }
        match (self.time, input.event_time) {
            (Some(DedupeTime::Event), None) => fail("time", "the input has no event time; set event_time on its spout"),
            (Some(DedupeTime::Processing), _) => Ok((key, None)),
            (_, time) => Ok((key, time)),
        }
    }
}

/// Adds a `dedupe` bolt that reads the stream named `input`, whose schema is `schema`.
///
/// The bolt counts the rows that it drops as `duplicates`. It uses the parallelism, tasks, error policy and inputs of
/// `settings`.
///
/// # Errors
/// Fails if [`DedupeOptions::check`] does, or if the input's fields differ from `schema`.
pub fn add_dedupe(
    builder: &mut TopologyBuilder,
    id: &str,
    input: &str,
    schema: &StreamSchema,
    options: &DedupeOptions,
    settings: &QueryOptions,
) -> Result<Added, DedupeError> {
    let (key, time) = options.resolve(schema)?;
    let fields: Vec<_> = schema.columns.iter().map(|column| column.name.clone()).collect();
    let inputs = settings.resolve(input);
    check_fields(builder, &inputs, &fields).map_err(|message| DedupeError { option: "input", message })?;
    let (parallelism, tasks) = size(builder, &inputs, Some(settings));
    let columns: Vec<_> = key.iter().map(|at| format!("{}:{}", fields[*at], schema.columns[*at].data_type)).collect();
    let clock = if time.is_some() { "event" } else { "processing" };
    let version = layout_version(&format!("dedupe by {} in {clock} time", columns.join(", ")));
    let plan = Arc::new(Plan { fields, key, time, within: options.within, on_error: settings.on_error });
    let make = move || DedupeBolt {
        plan: Arc::clone(&plan),
        keyed: Keyed::default(),
        duplicates: Counter::default(),
        now: None,
        key: Vec::new(),
    };
    let mut bolt = builder.bolt(id, make).parallelism(parallelism).tasks(tasks).state_version(version, version);
    for (component, stream) in &inputs {
        bolt = bolt.fields((component.as_str(), stream.as_str()), &options.key);
    }
    Ok(Added::new(vec![id.to_owned()]))
}

struct Plan {
    fields: Vec<String>,
    key: Vec<usize>,
    /// The event time column, or `None` for processing time.
    time: Option<usize>,
    within: Duration,
    on_error: OnError,
}

struct DedupeBolt {
    plan: Arc<Plan>,
    /// For each key, the times of the passed rows that a later row can still duplicate, in ascending order.
    keyed: Keyed<Vec<i64>>,
    duplicates: Counter,
    /// The time of the first row since the last flush, which saves a clock read per row.
    now: Option<Timestamp>,
    key: Vec<Value>,
}

impl Bolt for DedupeBolt {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", &self.plan.fields).rejected(self.plan.on_error);
        self.keyed.declare(streams, self.plan.time.map_or(TimeDomain::Processing, |_| TimeDomain::Event));
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.duplicates = context.counter("duplicates");
        self.keyed.prepare(context)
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
        let passed = self.keyed.state(out).get_or_insert_with(self.key.as_slice(), Vec::new);
        let next = passed.partition_point(|at| *at <= (time - self.plan.within).micros());
        let expires = (time + self.plan.within).micros();
        if passed.get(next).is_some_and(|at| *at < expires) {
            self.duplicates.increment();
            return Ok(());
        }
        passed.insert(next, time.micros());
        self.keyed.set_timer(out, &self.key, expires);
        out.emit(row);
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (key, _) = self.keyed.fired(timer)?;
        let state = self.keyed.state(out);
        let Some(passed) = state.get_mut(key) else { return Ok(()) };
        // An update may have changed `within` since the timer was set, so each timer removes exactly one time.
        passed.drain(..passed.len().min(1));
        if passed.is_empty() {
            state.remove(key);
        }
        Ok(())
    }

    fn flush(&mut self, _: &mut Collector<'_>) -> Result {
        self.now = None;
        Ok(())
    }
}
