//! A harness for unit testing a single bolt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use squall_component::Sleeper;
use squall_component::api::DeclarerExt as _;
use squall_engine::groups::KeyGroups;
use squall_engine::hash::key_hash;
use squall_engine::ledger::Outcome;
use squall_engine::state::{StateKey, TimeDomain};
use squall_runtime::harness::BoltDriver;
use squall_runtime::metrics::UserSnapshot;
use squall_runtime::{Bolt, Declarer, Failure, Fencing, TaskInfo};
use squall_types::topology::{Config, Fields, Keying, NotKeyed, Subscription};
use squall_types::{ComponentId, FromTuple, IntoRow, KeyGroup, Schema, StreamId, TaskId, Timestamp, Value};

use super::EPOCH;
use super::rows::{Capture, Rows, values};
use super::time::StoppedTime;

/// A topology's default number of key groups.
const GROUPS: u16 = 1_024;
/// The bolt's task ID. Input rows come from task 1.
const TASK: TaskId = TaskId::new(2);

/// The outcome of a row passed to a bolt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowOutcome {
    /// The row and all its tokens were acked.
    Acked,
    /// The row failed. Contains the error message, if any.
    Failed(Option<String>),
    /// The bolt still holds a token for the row.
    Kept,
}

/// Identifies an input row, so that a test can query its outcome later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowNumber(u64);

/// The result of passing one row to a bolt.
#[derive(Clone, Debug)]
pub struct Executed {
    /// The input row's number.
    pub number: RowNumber,
    /// The rows that the bolt emitted.
    pub rows: Rows,
    /// The row's outcome when the call returned.
    pub fate: RowOutcome,
}

impl Executed {
    /// Reads the emitted rows as `T`. Intended for bolts with a single output stream.
    ///
    /// # Panics
    /// Panics if a row cannot be read as `T`.
    #[track_caller]
    pub fn read<'a, T: FromTuple<'a>>(&'a self) -> Vec<T> {
        self.rows.read()
    }
}

/// The result of a call without an input row, or of a restart.
#[derive(Clone, Debug)]
pub struct Reacted {
    /// The rows that the bolt emitted.
    pub rows: Rows,
    /// The error message, if the call failed or panicked.
    pub failure: Option<String>,
}

struct InputStream {
    schema: Arc<Schema>,
    key: Vec<u16>,
}

/// Tests a single bolt one call at a time, with the production runtime and a manual clock.
///
/// Configure inputs and settings first. The harness prepares the bolt on first use; call [`prepare`](Self::prepare)
/// directly to test preparation errors.
///
/// ```
/// use squall::testing::{BoltHarness, RowOutcome};
/// use squall::{Bolt, Collector, Declarer, Result, Tuple};
///
/// struct Double;
///
/// impl Bolt for Double {
///     fn declare(&self, streams: &mut Declarer) {
///         streams.stream("default", ["n"]);
///     }
///
///     fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
///         let n: i64 = tuple.get(0)?;
///         out.emit((n.checked_mul(2).ok_or("too large")?,));
///         Ok(())
///     }
/// }
///
/// let mut bolt = BoltHarness::new(|| Double).input(["n"]);
/// let done = bolt.execute((21,));
/// assert_eq!(done.rows[0].values(), [42.into()]);
/// assert_eq!(done.fate, RowOutcome::Acked);
/// assert_eq!(bolt.execute((i64::MAX,)).fate, RowOutcome::Failed(Some("too large".to_owned())));
/// ```
pub struct BoltHarness {
    make: Arc<dyn Fn() -> Box<dyn Bolt> + Send + Sync>,
    inputs: Vec<InputStream>,
    config: Config,
    capture: Arc<Capture>,
    time: StoppedTime,
    running: Option<BoltDriver>,
    outcomes: BTreeMap<u64, RowOutcome>,
}

impl BoltHarness {
    /// Creates a harness. `make` creates the bolt, and recreates it after a panic. Add an [`input`](Self::input) before
    /// executing rows.
    pub fn new<B: Bolt>(make: impl Fn() -> B + Send + Sync + 'static) -> Self {
        Self {
            make: Arc::new(move || Box::new(make())),
            inputs: Vec::new(),
            config: Config::new(),
            capture: Arc::new(Capture::new(EPOCH)),
            time: StoppedTime::new(EPOCH),
            running: None,
            outcomes: BTreeMap::new(),
        }
    }

    /// Adds an input with these fields, as the default stream of a component named `input`.
    #[must_use]
    pub fn input<N: AsRef<str>>(self, fields: impl IntoIterator<Item = N>) -> Self {
        self.input_from("input", StreamId::default_stream().as_str(), fields)
    }

    /// Adds an input with these fields from the given component and stream.
    #[must_use]
    pub fn input_from<N: AsRef<str>>(
        mut self,
        component: &str,
        stream: &str,
        fields: impl IntoIterator<Item = N>,
    ) -> Self {
        let schema = Schema::new(component.into(), stream.into(), Fields::new(fields));
        self.inputs.push(InputStream { schema: Arc::new(schema), key: Vec::new() });
        self
    }

    /// Applies a fields grouping to the most recently added input, so that the bolt can use keyed state.
    ///
    /// # Panics
    /// Panics if there is no input or a key field does not exist.
    #[must_use]
    #[track_caller]
    pub fn keyed<N: AsRef<str>>(mut self, key: impl IntoIterator<Item = N>) -> Self {
        let input = self.inputs.last_mut().expect("call `input` before `keyed`");
        let position = |name: N| {
            let position = input.schema.fields().position(name.as_ref());
            let position = position.unwrap_or_else(|| panic!("the input has no field {:?}", name.as_ref()));
            u16::try_from(position).expect("fields fit u16")
        };
        input.key = key.into_iter().map(position).collect();
        self
    }

    /// Sets a configuration value for the bolt.
    #[must_use]
    pub fn config(mut self, key: &str, value: impl Into<serde_json::Value>) -> Self {
        self.config.insert(key.to_owned(), value.into());
        self
    }

    fn keying(&self, bolt: &ComponentId) -> Keying {
        let unkeyed = self.inputs.iter().find(|input| input.key.is_empty());
        match (unkeyed, self.inputs.first()) {
            (None, Some(first)) => Keying::Keyed { fields: first.key.len() },
            (Some(InputStream { schema, .. }), _) => {
                let (from, stream) = (schema.component().clone(), schema.stream().clone());
                let at = Subscription { component: bolt.clone(), from, stream };
                Keying::No(NotKeyed::NoKey { at, grouping: "shuffle" })
            }
            (None, None) => Keying::No(NotKeyed::Spout { component: bolt.clone() }),
        }
    }

    fn info(&self) -> TaskInfo {
        let mut streams = Declarer::new();
        (self.make)().declare(&mut streams);
        let mut config = streams.settings();
        config.extend(self.config.clone());
        let (streams, keeps) = streams.into_parts();
        let component = ComponentId::from("bolt");
        let keying = self.keying(&component);
        TaskInfo {
            directory: [].into(),
            topology: None,
            keying: Arc::new(keying),
            component,
            task: TASK,
            index: 0,
            tasks: 1,
            config: Arc::new(config),
            streams: streams.into(),
            keeps: keeps.into(),
            tracked: true,
            checkpoints: false,
            fencing: Fencing::default(),
            sleeper: Sleeper::default(),
            rebuild: None,
            keeper: None,
        }
    }

    /// Prepares the bolt.
    ///
    /// # Errors
    /// Returns the error from the bolt's `prepare`.
    pub fn prepare(&mut self) -> Result<(), Failure> {
        let schemas = self.inputs.iter().map(|input| input.schema.clone()).collect();
        let make = self.make.clone();
        let (clock, tap) = (self.time.clock, self.capture.clone());
        let mut driver = BoltDriver::new(move || make(), self.info(), schemas, (GROUPS, 0), clock, tap);
        self.time.inside(|| driver.prepare())?;
        self.running = Some(driver);
        Ok(())
    }

    #[track_caller]
    fn drive<T>(&mut self, work: impl FnOnce(&mut BoltDriver) -> T) -> T {
        if self.running.is_none()
            && let Err(failure) = self.prepare()
        {
            panic!("failed to prepare the bolt: {failure:?}");
        }
        let driver = self.running.as_mut().expect("it was just prepared");
        self.time.inside(|| work(driver))
    }

    /// Executes a row from the first input.
    ///
    /// # Panics
    /// Panics if there is no input, the row has the wrong number of values, or `prepare` fails.
    #[track_caller]
    pub fn execute(&mut self, row: impl IntoRow) -> Executed {
        self.give(0, values(row))
    }

    /// Executes a row from the given component and stream.
    ///
    /// # Panics
    /// Panics if the input does not exist, the row has the wrong number of values, or `prepare` fails.
    #[track_caller]
    pub fn execute_from(&mut self, component: &str, stream: &str, row: impl IntoRow) -> Executed {
        let is = |schema: &Schema| schema.component().as_str() == component && schema.stream().as_str() == stream;
        let input = self.inputs.iter().position(|input| is(&input.schema));
        self.give(input.unwrap_or_else(|| panic!("there is no input from {component}/{stream}")), values(row))
    }

    #[track_caller]
    fn give(&mut self, input: usize, values: Vec<Value>) -> Executed {
        let Some(stream) = self.inputs.get(input) else { panic!("the bolt has no input: add one with `input`") };
        let fields = stream.schema.fields();
        assert_eq!(
            values.len(),
            fields.len(),
            "the input's fields are {}",
            fields.iter().collect::<Vec<_>>().join(", ")
        );
        let group = if stream.key.is_empty() {
            KeyGroup::NONE
        } else {
            KeyGroups::new(GROUPS, 1).group_of(key_hash(&values, &stream.key))
        };
        let before = self.errors();
        let number = RowNumber(self.drive(|bolt| bolt.execute(input, group, values)));
        self.take_outcomes(before);
        Executed { number, rows: self.capture.take().rows, fate: self.outcome(number) }
    }

    /// Returns the number of failed calls.
    fn errors(&self) -> u64 {
        self.running.as_ref().map_or(0, |bolt| bolt.metrics().errors.failures + bolt.metrics().errors.panics)
    }

    /// Returns the last error message if the error count has grown past `before`.
    fn error_since(&self, before: u64) -> Option<String> {
        let last = self.running.as_ref().and_then(|bolt| bolt.metrics().errors.last);
        last.filter(|_| self.errors() > before)
    }

    fn take_outcomes(&mut self, errors_before: u64) {
        let error = self.error_since(errors_before);
        for (row, outcome) in self.running.iter_mut().flat_map(BoltDriver::take_settled) {
            let fate = match outcome {
                Outcome::Acked => RowOutcome::Acked,
                Outcome::Failed(_) => RowOutcome::Failed(error.clone()),
            };
            self.outcomes.insert(row, fate);
        }
    }

    /// Returns a row's current outcome, taking into account tokens acked or failed since it was executed.
    pub fn outcome(&mut self, row: RowNumber) -> RowOutcome {
        let errors = self.errors();
        self.drive(BoltDriver::settle);
        self.take_outcomes(errors);
        self.outcomes.get(&row.0).cloned().unwrap_or(RowOutcome::Kept)
    }

    #[track_caller]
    fn react(&mut self, call: impl FnOnce(&mut BoltDriver)) -> Reacted {
        let before = self.errors();
        self.drive(call);
        self.take_outcomes(self.errors());
        Reacted { rows: self.capture.take().rows, failure: self.error_since(before) }
    }

    /// Calls the bolt's `tick`.
    ///
    /// # Panics
    /// Panics if `prepare` fails.
    #[track_caller]
    pub fn tick(&mut self) -> Reacted {
        self.react(BoltDriver::tick)
    }

    /// Calls the bolt's `flush`.
    ///
    /// # Panics
    /// Panics if `prepare` fails.
    #[track_caller]
    pub fn flush(&mut self) -> Reacted {
        self.react(BoltDriver::flush)
    }

    /// Fires the timers that are due by the current watermark or clock. Call it after [`advance`](Self::advance).
    ///
    /// # Panics
    /// Panics if `prepare` fails.
    #[track_caller]
    pub fn fire_timers(&mut self) -> Reacted {
        self.react(|bolt| [TimeDomain::Event, TimeDomain::Processing].into_iter().for_each(|it| bolt.fire_timers(it)))
    }

    /// Advances the watermark: calls `flush`, fires the event-time timers that are due, and calls `watermark`.
    /// [`Timestamp::MAX`] marks the end of input.
    ///
    /// # Panics
    /// Panics if `prepare` fails.
    #[track_caller]
    pub fn watermark(&mut self, to: Timestamp) -> Reacted {
        self.react(|bolt| bolt.watermark(to))
    }

    /// Restarts the bolt as if it had panicked between two rows. Its kept tuples fail and its keyed state survives.
    ///
    /// # Panics
    /// Panics if `prepare` fails.
    #[track_caller]
    pub fn kill(&mut self) -> Reacted {
        self.react(BoltDriver::kill)
    }

    /// Shuts the bolt down gracefully.
    ///
    /// # Panics
    /// Panics if `prepare` fails.
    #[track_caller]
    pub fn cleanup(&mut self) {
        self.drive(BoltDriver::cleanup);
    }

    /// Advances the clock, which is otherwise paused.
    pub fn advance(&mut self, by: Duration) {
        self.time.advance(by);
    }

    /// Returns the simulated time.
    pub fn now(&self) -> Timestamp {
        self.time.inside(|| self.time.clock.now())
    }

    /// Returns a copy of the named keyed state table.
    ///
    /// # Panics
    /// Panics if the table has different types or `prepare` fails.
    #[track_caller]
    pub fn state<K: StateKey + Ord, V: serde::Serialize + serde::de::DeserializeOwned + Clone + Send + 'static>(
        &mut self,
        name: &str,
    ) -> BTreeMap<K, V> {
        self.drive(|bolt| {
            let store = bolt.state();
            let handle = store.register::<K, V>(name).unwrap_or_else(|error| panic!("{error}"));
            let mut entries = BTreeMap::new();
            store.for_each(&handle, |_, key, value| {
                entries.insert(key.clone(), value.clone());
            });
            entries
        })
    }

    /// Returns the bolt's user-defined metrics.
    pub fn metrics(&self) -> UserSnapshot {
        self.running.as_ref().map_or_default(BoltDriver::user_metrics)
    }
}
