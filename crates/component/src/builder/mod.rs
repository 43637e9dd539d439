//! The topology builder: declares components, their settings and their subscriptions.

mod needs;
mod view;
mod view_bolt;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use squall_types::cluster::checkpoint_files::{
    FORMAT_WITH_LARGE_FILES, NEWEST_FORMAT, SAVEPOINT_ATTACHMENT as SAVEPOINT,
};
use squall_types::setting::Setting;
use squall_types::topology::settings::{KEEP_ACKS, NO_CHECKPOINTS, WATERMARK_TIMEOUT};
use squall_types::topology::{
    Checked, Checkpoints, Component, Delivery, Execution, Fields, Grouping, Input, Invalid, Kind, NoSuchComponent,
    StreamDecl, Topology,
};
use squall_types::{ComponentId, StreamId};

use self::needs::AddedSource;
pub use self::needs::SourceNeed;
use crate::api::{AsyncBolt, Bolt, Declarer, DeclarerExt as _, Spout};
use crate::attachment::attachment;
use crate::checkpoint::storage::Setup;
use crate::output::{CustomGrouping, OnError};
use crate::program::{Code, GroupingFactory, Program, ProgramExt as _};
use crate::sink::Sink;
use crate::source::{Erased, Source, SourceFactory, SourceSettings, declare_source};

/// A stream to subscribe to: `"component"` for a default stream, or `("component", "stream")` for a named one.
#[derive(Clone, Debug)]
pub struct Subscription {
    from: ComponentId,
    stream: StreamId,
}

impl From<&str> for Subscription {
    fn from(component: &str) -> Self {
        Self { from: component.into(), stream: StreamId::default_stream() }
    }
}

impl From<(&str, &str)> for Subscription {
    fn from((component, stream): (&str, &str)) -> Self {
        Self { from: component.into(), stream: stream.into() }
    }
}

type Groupings = BTreeMap<Arc<str>, GroupingFactory>;

/// Declares a topology: its components, their parallelism and their subscriptions.
///
/// Each component is added with a factory function. The builder calls the factory once to read the component's
/// declarations. The runtime calls it again each time a task starts or restarts.
pub struct TopologyBuilder {
    topology: Topology,
    codes: Vec<Code>,
    sources: Vec<AddedSource>,
    groupings: Groupings,
}

impl TopologyBuilder {
    /// Creates an empty topology with at-least-once delivery.
    pub fn new(name: &str) -> Self {
        Self { topology: Topology::new(name), codes: Vec::new(), sources: Vec::new(), groupings: Groupings::new() }
    }

    /// Sets the delivery guarantee for spout tuples.
    pub fn delivery(&mut self, delivery: Delivery) -> &mut Self {
        self.topology.delivery = delivery;
        self
    }

    /// Turns on checkpoints. Keyed state, timers and source positions then survive any crash, and
    /// [transactional](Sink::is_transactional) sinks write each result exactly once. The [`delivery`](Self::delivery)
    /// setting has no effect.
    ///
    /// A panic, an error or a failed tuple rolls the whole topology back to the last checkpoint. Bolts are
    /// recreated, so their own fields are lost. A topology with a cycle fails to start, and one with a [`Spout`]
    /// [keeps its acks](Self::keep_acks).
    pub fn checkpoints(&mut self, checkpoints: Checkpoints) -> &mut Self {
        self.topology.checkpoints = Some(checkpoints);
        self.set(&NEWEST_FORMAT, FORMAT_WITH_LARGE_FILES)
    }

    /// Keeps acks although the topology takes checkpoints, which makes delivery at least once.
    ///
    /// A failed tuple then fails only its root, and a checkpoint waits for no token. A spout gets `ack` once a
    /// checkpoint has the effects of the row. This is the default for a topology with keyed state that does not call
    /// [`checkpoints`](Self::checkpoints).
    pub fn keep_acks(&mut self) -> &mut Self {
        self.set(&KEEP_ACKS, true)
    }

    /// Turns checkpoints off, which a topology with keyed state otherwise has on a cluster and with `--state`.
    ///
    /// A process that dies then loses its keyed state, including the effects of rows that were acked.
    pub fn without_checkpoints(&mut self) -> &mut Self {
        self.topology.checkpoints = None;
        self.set(&NO_CHECKPOINTS, true)
    }

    /// Sets how long a root may stay pending before it times out. Defaults to 30 s.
    pub fn message_timeout(&mut self, timeout: Duration) -> &mut Self {
        self.topology.message_timeout = timeout;
        self
    }

    /// Stops a process that has had no contact with a master for `after` (at least 2 s), and restarts it when contact
    /// returns.
    ///
    /// Use this when a partitioned node must not write to a sink while another node takes over its work. By default,
    /// processes keep running without masters.
    pub fn stop_when_isolated(&mut self, after: Duration) -> &mut Self {
        self.topology.isolated = Some(after.max(Duration::from_secs(2)));
        self
    }

    /// Restarts a process in which a component call has not returned within `after`. Disabled by default.
    ///
    /// Time that an async bolt spends awaiting counts. Time blocked by backpressure, or in the `next` of a blocking
    /// spout, does not.
    pub fn stuck_after(&mut self, after: Duration) -> &mut Self {
        self.topology.stuck_after = Some(after);
        self
    }

    /// Sets whether tuples sent to another zone are compressed with LZ4. Enabled by default, because compression takes
    /// little CPU and cross-zone traffic is billed by volume.
    pub fn compress_between_zones(&mut self, whether: bool) -> &mut Self {
        self.topology.compress_between_zones = whether;
        self
    }

    /// Sets the maximum number of pending roots per spout task. Defaults to 65,536.
    pub fn max_spout_pending(&mut self, roots: u32) -> &mut Self {
        self.topology.max_spout_pending = roots;
        self
    }

    /// Sets the number of key groups, which is fixed for the lifetime of the topology. Defaults to 1,024.
    pub fn key_groups(&mut self, groups: u16) -> &mut Self {
        self.topology.key_groups = groups;
        self
    }

    /// Sets a configuration value for all components.
    pub fn config(&mut self, key: &str, value: impl Into<serde_json::Value>) -> &mut Self {
        self.topology.config.insert(key.to_owned(), value.into());
        self
    }

    /// Sets a typed configuration value for all components.
    pub fn set<T>(&mut self, setting: &Setting<T>, value: T) -> &mut Self {
        setting.write(&mut self.topology.config, value);
        self
    }

    /// Adds a spout.
    pub fn spout<S: Spout>(&mut self, id: &str, make: impl Fn() -> S + Send + Sync + 'static) -> SpoutDeclarer<'_> {
        let mut streams = Declarer::new();
        make().declare(&mut streams);
        SpoutDeclarer { component: self.add(id, Kind::Spout, streams, Code::spout(make)) }
    }

    /// Adds a source, with the streams `default`, [`late`](crate::LATE) and [`rejected`](crate::REJECTED).
    pub fn source<S: Source>(
        &mut self,
        id: &str,
        settings: SourceSettings,
        make: impl Fn() -> S + Send + Sync + 'static,
    ) -> SpoutDeclarer<'_> {
        let mut streams = Declarer::new();
        declare_source(&make(), &settings, &mut streams);
        let idle_after = settings.event_time.as_ref().map(|time| time.idle_after);

        let make: SourceFactory = Arc::new(move || Box::new(Erased(make())));
        let code = Code::erased_source(settings.clone(), make.clone());
        self.sources.push(AddedSource { index: self.codes.len(), settings, make });

        let source = SpoutDeclarer { component: self.add(id, Kind::Spout, streams, code) };
        // A quiet split may hold the watermark for `idle_after` before that is a problem.
        let Some(timeout) = idle_after.map(|after| after.saturating_add(Checked::WATERMARK_TIMEOUT)) else {
            return source;
        };
        source.set(&WATERMARK_TIMEOUT, Duration::from_secs(timeout.as_secs().min(u32::MAX.into())))
    }

    /// Adds a sink, with the stream [`rejected`](crate::REJECTED). `on_error` applies to the rows that it refuses.
    pub fn sink<S: Sink>(
        &mut self,
        id: &str,
        on_error: OnError,
        make: impl Fn() -> S + Send + Sync + 'static,
    ) -> BoltDeclarer<'_> {
        let mut streams = Declarer::new();
        streams.rejected(on_error);
        self.add(id, Kind::Bolt, streams, Code::sink(make)).execution =
            Execution::Async { in_flight: 1, ordered: true };
        self.last()
    }

    /// Adds a synchronous bolt. Declare it [`blocking`](BoltDeclarer::blocking) if its calls can block.
    pub fn bolt<B: Bolt>(&mut self, id: &str, make: impl Fn() -> B + Send + Sync + 'static) -> BoltDeclarer<'_> {
        let mut streams = Declarer::new();
        make().declare(&mut streams);
        self.add(id, Kind::Bolt, streams, Code::bolt(make));
        self.last()
    }

    /// Adds an async bolt. By default, each executor has up to 1,000 tuples in flight and output is unordered.
    pub fn async_bolt<B: AsyncBolt>(
        &mut self,
        id: &str,
        make: impl Fn() -> B + Send + Sync + 'static,
    ) -> AsyncBoltDeclarer<'_> {
        let mut streams = Declarer::new();
        make().declare(&mut streams);
        let component = self.add(id, Kind::Bolt, streams, Code::async_bolt(make));
        component.execution = Execution::Async { in_flight: 1_000, ordered: false };
        AsyncBoltDeclarer { bolt: self.last() }
    }

    fn add(&mut self, id: &str, kind: Kind, declared: Declarer, code: Code) -> &mut Component {
        let mut component = Component::new(id.into(), kind);
        component.config = declared.settings();
        (component.streams, component.keeps) = declared.into_parts();
        self.codes.push(code);
        self.topology.components.push(component);
        self.topology.components.last_mut().expect("one was pushed")
    }

    fn last(&mut self) -> BoltDeclarer<'_> {
        let component = self.topology.components.last_mut().expect("one was pushed");
        BoltDeclarer { component, groupings: &mut self.groupings }
    }

    /// Returns the topology declared so far, without validating it.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Sets a component's executor count. The task count follows if the two were equal.
    ///
    /// # Errors
    /// Fails if the component does not exist.
    pub fn set_parallelism(&mut self, component: &str, executors: u32) -> Result<(), NoSuchComponent> {
        self.topology.set_parallelism(&component.into(), executors)
    }

    /// Sets a component's task count.
    ///
    /// # Errors
    /// Fails if the component does not exist.
    pub fn set_tasks(&mut self, component: &str, tasks: u32) -> Result<(), NoSuchComponent> {
        self.topology.set_tasks(&component.into(), tasks)
    }

    /// Sets a configuration value for one component, or for all if `component` is `None`.
    ///
    /// # Errors
    /// Fails if the component does not exist.
    pub fn set_config(
        &mut self,
        component: Option<&str>,
        key: &str,
        value: serde_json::Value,
    ) -> Result<(), NoSuchComponent> {
        self.topology.set_config(component.map(ComponentId::from).as_ref(), key, value)
    }

    /// Validates the topology and returns a runnable program.
    ///
    /// # Errors
    /// Returns every validation problem found.
    pub fn build(mut self) -> Result<Program, Invalid> {
        if self.topology.checkpoints.is_some() && self.codes.iter().any(Code::is_plain_spout) {
            self.keep_acks();
        }
        self.add_barriers_for_first_loads();

        let external = crate::s3::external(&self.topology);
        let setup = Setup { external, savepoint: attachment(SAVEPOINT), ..Setup::default() };
        let mut program = Program::new(self.topology.validate()?, self.codes, self.groupings);
        *program.checkpoint_setup() = setup;
        Ok(program)
    }
}

/// Returns whether the code of `own` can run `other`.
fn is_same_code(own: &Component, other: &Component) -> bool {
    let is_async = |it: &Component| matches!(it.execution, Execution::Async { .. });
    let is_same_stream = |(own, other): (&StreamDecl, &StreamDecl)| {
        (&own.id, own.direct) == (&other.id, other.direct) && own.fields.visible().eq(other.fields.visible())
    };

    (&own.id, own.kind, is_async(own)) == (&other.id, other.kind, is_async(other))
        && own.streams.len() == other.streams.len()
        && own.streams.iter().zip(&other.streams).all(is_same_stream)
}

macro_rules! component_settings {
    ($($to:tt)+) => {
        /// Sets the number of executors, which limits how many tasks run in parallel. Defaults to 1.
        pub fn parallelism(self, executors: u32) -> Self {
            let component = &mut *self.$($to)+;
            if component.tasks == component.parallelism {
                component.tasks = executors;
            }
            component.parallelism = executors;
            self
        }

        /// Sets the number of tasks (instances of the component). Defaults to the number of executors.
        pub fn tasks(self, tasks: u32) -> Self {
            self.$($to)+.tasks = tasks;
            self
        }

        /// Sets a configuration value for this component, overriding the topology's value.
        pub fn config(self, key: &str, value: impl Into<serde_json::Value>) -> Self {
            self.$($to)+.config.insert(key.to_owned(), value.into());
            self
        }

        /// Sets a typed configuration value for this component, overriding the topology's value.
        pub fn set<T>(self, setting: &Setting<T>, value: T) -> Self {
            setting.write(&mut self.$($to)+.config, value);
            self
        }

        /// Requests resources for each executor: CPU in percent of a core, and memory in MiB. Used for scheduling.
        pub fn resources(self, cpu_percent: u32, memory_mib: u32) -> Self {
            self.$($to)+.resources = squall_types::topology::Resources { cpu_percent, memory_mib };
            self
        }

        /// Restricts the component to workers that have this tag.
        pub fn tag(self, tag: &str) -> Self {
            self.$($to)+.tags.push(tag.to_owned());
            self
        }
    };
}

macro_rules! bolt_settings {
    ($($to:tt)+) => {
        component_settings!($($to)+);

        /// Sets the keyed state version that the bolt writes (0 by default) and the oldest version that it can read.
        ///
        /// An upgrade transfers keyed state to the new topology version. If the new code cannot read that state, the
        /// upgrade is rejected before it changes anything.
        pub fn state_version(self, version: u32, reads_from: u32) -> Self {
            self.$($to)+.state = squall_types::topology::StateFormat { version, reads_from };
            self
        }

        /// Sets the interval at which each task's `tick` is called.
        pub fn tick(self, every: Duration) -> Self {
            self.$($to)+.tick = Some(every);
            self
        }

        /// Subscribes with a shuffle grouping: rows are balanced across tasks by load.
        pub fn shuffle(self, stream: impl Into<Subscription>) -> Self {
            self.subscribe(stream, Grouping::Shuffle)
        }

        /// Subscribes with a fields grouping: rows with equal values in the `key` fields go to the same task.
        pub fn fields<N: AsRef<str>>(self, stream: impl Into<Subscription>, key: impl IntoIterator<Item = N>) -> Self {
            self.subscribe(stream, Grouping::Fields(Fields::new(key)))
        }

        /// Subscribes with a partial key grouping: each key maps to two tasks, and a row goes to the less used one.
        pub fn partial_key<N: AsRef<str>>(
            self,
            stream: impl Into<Subscription>,
            key: impl IntoIterator<Item = N>,
        ) -> Self {
            self.subscribe(stream, Grouping::PartialKey(Fields::new(key)))
        }

        /// Subscribes with an all grouping: every task receives every row.
        pub fn all(self, stream: impl Into<Subscription>) -> Self {
            self.subscribe(stream, Grouping::All)
        }

        /// Subscribes with a global grouping: all rows go to the task with the lowest ID.
        pub fn global(self, stream: impl Into<Subscription>) -> Self {
            self.subscribe(stream, Grouping::Global)
        }

        /// Subscribes with no grouping preference. Currently equivalent to `shuffle`.
        pub fn none(self, stream: impl Into<Subscription>) -> Self {
            self.subscribe(stream, Grouping::None)
        }

        /// Subscribes to a direct stream: the sender chooses the receiving task.
        pub fn direct(self, stream: impl Into<Subscription>) -> Self {
            self.subscribe(stream, Grouping::Direct)
        }

        /// Subscribes like `shuffle`, but uses only the tasks in the sender's process if there are any.
        pub fn local_or_shuffle(self, stream: impl Into<Subscription>) -> Self {
            self.subscribe(stream, Grouping::LocalOrShuffle)
        }

        /// Disables chaining for the most recently declared input, so its batches always pass through a queue.
        pub fn unchained(self) -> Self {
            if let Some(input) = self.$($to)+.inputs.last_mut() {
                input.chain = false;
            }
            self
        }

        fn subscribe(self, stream: impl Into<Subscription>, grouping: Grouping) -> Self {
            let Subscription { from, stream } = stream.into();
            self.$($to)+.inputs.push(Input::new(from, stream, grouping));
            self
        }
    };
}

/// Configures a spout. Returned by [`TopologyBuilder::spout`].
pub struct SpoutDeclarer<'a> {
    component: &'a mut Component,
}

impl SpoutDeclarer<'_> {
    component_settings!(component);

    /// Allows `next` to block by giving each task a dedicated thread.
    pub fn blocking(self) -> Self {
        self.component.execution = Execution::Blocking;
        self
    }
}

/// Configures a bolt. Returned by [`TopologyBuilder::bolt`].
pub struct BoltDeclarer<'a> {
    component: &'a mut Component,
    groupings: &'a mut Groupings,
}

impl BoltDeclarer<'_> {
    bolt_settings!(component);

    /// Allows `execute` to block by giving each executor a dedicated thread.
    pub fn blocking(self) -> Self {
        self.component.execution = Execution::Blocking;
        self
    }

    /// Subscribes with a [`CustomGrouping`]. `make` is called once per sender.
    pub fn custom<G: CustomGrouping + 'static>(
        self,
        stream: impl Into<Subscription>,
        make: impl Fn() -> G + Send + Sync + 'static,
    ) -> Self {
        let name: Arc<str> = format!("{}-{}", self.component.id, self.component.inputs.len()).into();
        self.groupings.insert(name.clone(), Arc::new(move || Box::new(make())));
        self.subscribe(stream, Grouping::Custom(name))
    }
}

/// Configures an async bolt. Returned by [`TopologyBuilder::async_bolt`].
pub struct AsyncBoltDeclarer<'a> {
    bolt: BoltDeclarer<'a>,
}

impl AsyncBoltDeclarer<'_> {
    bolt_settings!(bolt.component);

    /// Sets the maximum number of tuples in flight per executor. Defaults to 1,000.
    pub fn in_flight(self, tuples: u32) -> Self {
        if let Execution::Async { in_flight, .. } = &mut self.bolt.component.execution {
            *in_flight = tuples;
        }
        self
    }

    /// Emits results in input order.
    pub fn ordered(self) -> Self {
        if let Execution::Async { ordered, .. } = &mut self.bolt.component.execution {
            *ordered = true;
        }
        self
    }

    /// Subscribes with a [`CustomGrouping`]. `make` is called once per sender.
    pub fn custom<G: CustomGrouping + 'static>(
        self,
        stream: impl Into<Subscription>,
        make: impl Fn() -> G + Send + Sync + 'static,
    ) -> Self {
        Self { bolt: self.bolt.custom(stream, make) }
    }
}

/// The submitted topology does not match the program.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Misfit(
    /// A description of the difference.
    pub String,
);

/// The methods of [`TopologyBuilder`] that only the test kit and a slot process call.
pub trait TopologyBuilderExt {
    /// Returns a component and its code, so that the test kit can replace the code.
    ///
    /// # Errors
    /// Fails if the component does not exist.
    fn code_mut(&mut self, component: &ComponentId) -> Result<(&Component, &mut Code), NoSuchComponent>;

    /// Combines this builder's code with a submitted description, whose settings and parallelism may differ.
    ///
    /// # Errors
    /// Fails if the description has different components or is invalid.
    fn described(self, topology: Topology) -> Result<Program, Misfit>;
}

impl TopologyBuilderExt for TopologyBuilder {
    fn code_mut(&mut self, component: &ComponentId) -> Result<(&Component, &mut Code), NoSuchComponent> {
        let index = self.topology.index_of(component)?;
        Ok((&self.topology.components[index], &mut self.codes[index]))
    }

    fn described(mut self, mut topology: Topology) -> Result<Program, Misfit> {
        let own = &self.topology.components;
        if let Some((own, other)) = own.iter().zip(&topology.components).find(|(own, other)| !is_same_code(own, other))
        {
            return Err(Misfit(format!("the program has {:?} where the topology has {:?}", own.id, other.id)));
        }
        if own.len() != topology.components.len() {
            let (own, other) = (own.len(), topology.components.len());
            return Err(Misfit(format!("the program has {own} components, but the topology has {other}")));
        }
        let is_turned_off = NO_CHECKPOINTS.is_set(&topology.config);
        if self.topology.checkpoints.is_some() && topology.checkpoints.is_none() && !is_turned_off {
            let cause =
                "the program takes checkpoints, but the topology has none; upgrade the masters and submit again";
            return Err(Misfit(cause.to_owned()));
        }
        // Masters of older releases do not forward state table declarations.
        for (own, other) in self.topology.components.iter_mut().zip(&mut topology.components) {
            other.keeps = std::mem::take(&mut own.keeps);
            // Only the program knows the fields in which a source computes for its reader.
            other.streams = std::mem::take(&mut own.streams);
        }
        self.topology = topology;
        self.build().map_err(|invalid| Misfit(invalid.to_string()))
    }
}
