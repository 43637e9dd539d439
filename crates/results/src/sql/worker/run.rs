//! Runs a plan with the bolts of a pipeline, on the calling thread.
//!
//! The topology has no acks, checkpoints, sinks or threads, and nothing polls for its end: the last bolt reports the final
//! watermark. A small query therefore waits for no timer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use squall::metrics::Snapshot;
use squall::{
    Bolt, Collector, Declarer, Delivery, Next, OnError, Options, Program, Slot, Spout, SpoutCollector, SpoutContext,
    SpoutWaker, Timestamp, TopologyBuilder, Tuple,
};
use squall_operators::{CHANGES, QueryOptions, add_plan};
use squall_proto::live::REJECTION_METRIC;
use squall_sql::Expr;
use squall_sql::physical::{JoinKeys, Read, ReadSource};
use squall_types::Value;
use squall_types::topology::settings::BARRIERS;
use tokio::sync::mpsc;

use super::columns::Columns;
use super::input::{Reader, StoredReader, Table};
use super::output::{Deliver, Output};
use super::plan::Plan;
use crate::error::{Error, Kind, Result};

/// The component of the plan's last node.
const RESULT: &str = "result";
/// A lookup costs about as much as scanning and joining this many bytes of a table.
const LOOKUP_BYTES: u64 = 512;
/// The limits of the number of keys that a join looks up. With more, it scans the table.
const MIN_JOIN_KEYS: u64 = 16;
const MAX_JOIN_KEYS: u64 = 65_536;

/// The reason why a run needs no more input.
enum End {
    Complete,
    HasEnough,
}

/// Ends a run. Only the first message counts.
#[derive(Clone)]
struct Ender(mpsc::Sender<Result<End>>);

impl Ender {
    fn end(&self, end: Result<End>) {
        let _ = self.0.try_send(end);
    }
}

/// Runs a plan, and delivers the rows of its answer. It can fail after some.
pub(super) fn run(plan: Plan, memory: u64, deliver: Deliver) -> Result<()> {
    let output = Arc::new(Mutex::new(Output::new(&plan.output, &plan.presentation, deliver)));
    if output.lock().has_enough() {
        return Ok(());
    }

    let (sender, ends) = mpsc::channel(1);
    let program = build(plan, memory, &output, &Ender(sender))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().map_err(Error::failed)?;
    runtime.block_on(drive(&program, ends))?;

    output.lock().finish()
}

fn build(plan: Plan, memory: u64, output: &Arc<Mutex<Output>>, ender: &Ender) -> Result<Program> {
    let mut topology = TopologyBuilder::new("query");
    topology.delivery(Delivery::AtMostOnce).set(&BARRIERS, true);
    topology.config(squall::STATE_MEMORY_SETTING, format!("{}MiB", (memory >> 22).max(16)));

    let names = plan.nodes.component_names(RESULT);
    let mut collectors = Vec::new();
    let mut precomputed = Vec::new();
    for Read { stream, source, width, columns, filters, access, join } in plan.reads {
        let table = match source {
            ReadSource::Table(name) => plan.tables[&name].clone(),
            ReadSource::Constants(rows) => Table::Supplied { columns: Vec::new(), rows: rows.into() },
        };

        let most = table.facts().map_or(0, |facts| facts.bytes / LOOKUP_BYTES).clamp(MIN_JOIN_KEYS, MAX_JOIN_KEYS);
        let wanted = join.map(|join| Arc::new(Mutex::new(WantedKeys::new(join, most as usize))));
        collectors.extend(wanted.clone().map(|wanted| (format!("{stream}.keys"), wanted)));

        let reader = match table {
            Table::Supplied { rows, .. } => Reader::Supplied { rows, position: 0 },
            Table::Stored(table) => Reader::Stored(StoredReader::new(table, access, &columns)),
        };
        let columns = Columns::of(&plan.nodes, &stream, width, &columns);
        precomputed.extend(columns.iter().map(|columns| Arc::clone(&columns.work)));

        let reading = Arc::new(Mutex::new(Reading { reader, filters, columns, wanted }));
        let ender = ender.clone();
        topology.spout(&stream, move || TableSpout { width, reading: Arc::clone(&reading), ender: ender.clone() });
    }

    let mut options = QueryOptions::default();
    options.on_error = OnError::Fail;
    add_plan(&mut topology, RESULT, &plan.nodes, &options, &precomputed);

    for (id, wanted) in collectors {
        let other_side = &names[wanted.lock().join.node];
        topology.bolt(&id, move || KeyBolt(Arc::clone(&wanted))).local_or_shuffle(other_side.as_str());
    }

    let output = Arc::clone(output);
    let ender = ender.clone();
    let stream = if plan.output.is_updating() { CHANGES } else { "default" };
    let make = move || OutputBolt { output: Arc::clone(&output), ender: ender.clone() };
    topology.bolt("output", make).local_or_shuffle((RESULT, stream));

    topology.build().map_err(Error::failed)
}

async fn drive(program: &Program, mut ends: mpsc::Receiver<Result<End>>) -> Result<()> {
    // The default would read the limits of the process's cgroup to count the cores.
    static OPTIONS: std::sync::LazyLock<Options> =
        std::sync::LazyLock::new(|| Options { cores: 1, one_thread: true, ..Options::default() });

    let slot = Slot::start(program, &OPTIONS).await.map_err(Error::failed)?;
    let end = tokio::select! {
        biased;
        Some(end) = ends.recv() => Some(end?),
        () = slot.failed() => None,
    };
    if matches!(end, Some(End::HasEnough)) {
        return Ok(());
    }

    // The lanes write their final metrics when they stop.
    let monitor = slot.monitor();
    slot.kill().await;
    match lost_row(&monitor.totals()) {
        None if end.is_some() => Ok(()),
        cause => Err(bad_row(cause.unwrap_or(UNUSED_ROW))),
    }
}

const UNUSED_ROW: &str = "it could not use every row";

/// Returns the reason why a run has not used every row, if it has not.
fn lost_row(metrics: &Snapshot) -> Option<&str> {
    let parts = || metrics.components.iter();

    // A fatal error names the component before the failed one, which the client does not know.
    let reason = parts().find_map(|part| part.user.texts.get(REJECTION_METRIC)).map(String::as_str);
    let fault = parts().find_map(|part| part.user.fatal_error().or(part.total.errors.last.as_deref()));
    let cause = reason.or(fault);

    let mut dropped = parts().flat_map(|part| ["rejected", "late"].map(|name| part.user.counters.get(name)));
    cause.or_else(|| dropped.any(|count| count.is_some_and(|count| *count > 0)).then_some(UNUSED_ROW))
}

fn bad_row(cause: impl std::fmt::Display) -> Error {
    let next_step = "exclude such rows with WHERE, or use NULLIF or TRY_CAST";
    Error::new(Kind::BadRow, format!("the query has failed: {cause}"), next_step)
}

/// The keys that a join needs from one of its sides.
struct WantedKeys {
    join: JoinKeys,
    most: usize,
    /// `None` once they are too many.
    prefixes: Option<BTreeSet<Vec<Value>>>,
    is_final: bool,
    /// The spout that waits for them.
    waker: Option<SpoutWaker>,
}

impl WantedKeys {
    fn new(join: JoinKeys, most: usize) -> Self {
        Self { join, most, prefixes: Some(BTreeSet::new()), is_final: false, waker: None }
    }

    fn add(&mut self, row: &[Value]) {
        let Some(prefixes) = &mut self.prefixes else { return };
        prefixes.insert(self.join.prefix(row));

        if prefixes.len() > self.most {
            self.prefixes = None;
            self.close();
        }
    }

    fn close(&mut self) {
        self.is_final = true;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// Collects the keys of the other side of a join.
struct KeyBolt(Arc<Mutex<WantedKeys>>);

impl Bolt for KeyBolt {
    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> squall::Result {
        self.0.lock().add(tuple.values());
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, _: &mut Collector<'_>) -> squall::Result {
        if watermark == Timestamp::MAX {
            self.0.lock().close();
        }
        Ok(())
    }
}

/// The progress of a spout. It is outside the spout, because a topology makes several instances of a component.
struct Reading {
    reader: Reader,
    filters: Vec<Expr>,
    /// Set if the rows are emitted as columns.
    columns: Option<Columns>,
    /// Set while the spout waits for the keys of a join.
    wanted: Option<Arc<Mutex<WantedKeys>>>,
}

impl Reading {
    /// Returns `false` while the rows that are needed are not known.
    fn can_start(&mut self) -> bool {
        if let Some(wanted) = self.wanted.take_if(|wanted| wanted.lock().is_final) {
            let mut wanted = wanted.lock();
            if let Some(prefixes) = wanted.prefixes.take() {
                self.reader.restrict(wanted.join.access(prefixes));
            }
        }
        self.wanted.is_none()
    }
}

struct TableSpout {
    width: usize,
    reading: Arc<Mutex<Reading>>,
    ender: Ender,
}

impl Spout for TableSpout {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        let precomputed = self.reading.lock().columns.as_ref().map_or_default(Columns::fields);
        streams.stream("default", (0..self.width).map(|column| format!("squall.column{column}")).chain(precomputed));
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> squall::Result {
        if let Some(wanted) = &self.reading.lock().wanted {
            wanted.lock().waker = Some(context.waker());
        }
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> squall::Result<Next> {
        let reading = &mut *self.reading.lock();
        if !reading.can_start() {
            return Ok(Next::Wait);
        }

        let stepped = reading.reader.step(&mut |row| {
            for filter in &reading.filters {
                if !filter.test(row).map_err(bad_row)? {
                    return Ok(());
                }
            }
            match &mut reading.columns {
                Some(columns) => columns.push(row),
                None => out.emit(row),
            }
            Ok(())
        });
        if let Some(columns) = &mut reading.columns {
            columns.flush(out);
        }

        Ok(match stepped {
            Ok(true) => Next::Done,
            // On one thread, `More` would pause for the sake of simulated time.
            Ok(false) => Next::WaitFor(Duration::ZERO),
            Err(error) => {
                self.ender.end(Err(error));
                Next::Wait
            }
        })
    }
}

struct OutputBolt {
    output: Arc<Mutex<Output>>,
    ender: Ender,
}

impl Bolt for OutputBolt {
    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> squall::Result {
        let mut output = self.output.lock();
        match output.add(tuple.values()) {
            Ok(()) if output.has_enough() => self.ender.end(Ok(End::HasEnough)),
            Ok(()) => {}
            Err(error) => self.ender.end(Err(error)),
        }
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, _: &mut Collector<'_>) -> squall::Result {
        if watermark == Timestamp::MAX {
            self.ender.end(Ok(End::Complete));
        }
        Ok(())
    }
}
