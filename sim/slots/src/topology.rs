//! The simulated topology, which reports everything to the oracle.
//!
//! ```text
//! numbers ×2 ──shuffle, local──► split ×2 ──fields(root)──► hold ×3 ──shuffle──► sink ×2
//! ```
//!
//! `split` emits two rows per input. `hold` delays some acks, and counts rows by key group in keyed state. `sink` is
//! declared blocking, so each of its executors has a dedicated lane.

use std::time::Duration;

use squall::{
    Bolt, BoltContext, Collector, Declarer, FailureKind, Fencing, Next, Program, Result, Spout, SpoutCollector,
    SpoutContext, StateHandle, Timestamp, TopologyBuilder, Tuple,
};
use squall_runtime::Token;
use squall_types::cluster::AssignmentVersion;

use crate::oracle::{Instance, LEGS, Oracle, Process};

const FIELDS: [&str; 4] = ["root", "leg", "row", "at"];
/// The index of the field that holds a row's ID.
pub const ROW: usize = 2;
/// The message timeout. It is longer than a run, so a root that could only settle by timing out never gets its
/// callback, which the oracle detects.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The process in which components run, and the oracle that they report to.
#[derive(Clone)]
pub struct Reporter {
    pub oracle: Oracle,
    pub process: Process,
}

/// Returns the topology's program for one process.
pub fn program(reporter: &Reporter) -> Program {
    let mut topology = TopologyBuilder::new("oracle");
    topology.message_timeout(TIMEOUT).max_spout_pending(2_000);
    let own = reporter.clone();
    topology.spout("numbers", move || Numbers { reporter: own.clone(), instance: None }).parallelism(2);
    let own = reporter.clone();
    topology.bolt("split", move || Split(own.clone())).shuffle("numbers").parallelism(2);
    let own = reporter.clone();
    let hold =
        move || Hold { reporter: own.clone(), task: 0, held: Vec::new(), watermark: None, counts: None, fencing: None };
    topology.bolt("hold", hold).fields("split", ["root"]).parallelism(3).tick(Duration::from_millis(100));
    let own = reporter.clone();
    let sink = move || Sink { reporter: own.clone(), task: 0, watermark: None };
    topology.bolt("sink", sink).shuffle("hold").parallelism(2).blocking();
    topology.build().expect("the topology is valid")
}

struct Numbers {
    reporter: Reporter,
    instance: Option<Instance>,
}

impl Spout for Numbers {
    type Id = i64;

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", FIELDS);
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let at = (self.reporter.process, known(&context.fencing()));
        self.instance = Some(self.reporter.oracle.spout_opens(context.task().get(), at));
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, i64>) -> Result<Next> {
        let Some(instance) = self.instance else { return Ok(Next::Wait) };
        let at = out.now();
        for _ in 0..3.min(out.capacity()) {
            let Some(root) = self.reporter.oracle.root(instance) else { break };
            let row = self.reporter.oracle.emits(self.reporter.process);
            out.emit_with(root, (root, 0_i64, row, at.micros()));
        }
        out.watermark(at);
        self.reporter.oracle.watermark_emitted(instance, at.micros());
        Ok(Next::WaitFor(Duration::from_millis(10)))
    }

    fn ack(&mut self, id: i64) {
        if let Some(instance) = self.instance {
            self.reporter.oracle.settles(id, instance, None);
        }
    }

    fn fail(&mut self, id: i64, kind: FailureKind) {
        if let Some(instance) = self.instance {
            self.reporter.oracle.settles(id, instance, Some(&format!("{kind:?}")));
        }
    }
}

/// Returns the newest assignment that the process knows, which is the upper half of its fencing token.
fn known(fencing: &Fencing) -> AssignmentVersion {
    AssignmentVersion::new(u64::try_from(fencing.token().number() >> 64).expect("half of it"))
}

/// Returns a row's root, leg, ID and time.
fn read(tuple: &Tuple<'_>) -> Result<(i64, i64, i64, i64)> {
    Ok((tuple.get(0)?, tuple.get(1)?, tuple.get(2)?, tuple.get(3)?))
}

/// Checks that a row's time is not behind the watermark.
fn follows(reporter: &Reporter, watermark: Option<Timestamp>, root: i64, (row, at): (i64, i64)) {
    if let Some(watermark) = watermark.filter(|watermark| at < watermark.micros()) {
        reporter.oracle.late(root, (row, at), watermark.micros());
    }
}

struct Split(Reporter);

impl Bolt for Split {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", FIELDS);
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (root, _, row, at) = read(tuple)?;
        self.0.oracle.executes(row, self.0.process);
        for leg in 0..LEGS {
            out.emit((root, leg, self.0.oracle.emits(self.0.process), at));
        }
        Ok(())
    }
}

struct Hold {
    reporter: Reporter,
    task: u16,
    /// The held tokens, each with its remaining number of ticks.
    held: Vec<(u32, Token)>,
    watermark: Option<Timestamp>,
    /// One count for each key group.
    counts: Option<StateHandle<(), i64>>,
    fencing: Option<Fencing>,
}

impl Bolt for Hold {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", FIELDS).keyed_state::<(), i64>("counts");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.task = context.task().get();
        self.reporter.oracle.prepared(self.task);
        self.counts = Some(context.keyed_state("counts")?);
        self.fencing = Some(context.fencing());
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (root, leg, row, at) = read(tuple)?;
        self.reporter.oracle.executes(row, self.reporter.process);
        follows(&self.reporter, self.watermark, root, (row, at));
        if let Some((counts, fencing)) = self.counts.as_ref().zip(self.fencing.as_ref()) {
            let count = out.state(counts).get_or_default(&());
            *count += 1;
            self.reporter.oracle.counted(tuple.group().get(), *count, (self.reporter.process, known(fencing)));
        }
        out.emit((root, leg, self.reporter.oracle.emits(self.reporter.process), at));
        if root % 5 == 0 {
            let ticks = 1 + u32::try_from(root / 5 % 30).unwrap_or(0);
            self.held.push((ticks, out.keep()));
        }
        Ok(())
    }

    fn tick(&mut self, _: &mut Collector<'_>) -> Result {
        let due = |(ticks, _): &mut (u32, Token)| {
            *ticks -= 1;
            *ticks == 0
        };
        self.held.extract_if(.., due).for_each(|(_, token)| token.ack());
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, _: &mut Collector<'_>) -> Result {
        self.watermark = Some(watermark);
        self.reporter.oracle.watermark_received(self.task, watermark.micros());
        Ok(())
    }
}

struct Sink {
    reporter: Reporter,
    task: u16,
    watermark: Option<Timestamp>,
}

impl Bolt for Sink {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.task = context.task().get();
        self.reporter.oracle.prepared(self.task);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        let (root, leg, row, at) = read(tuple)?;
        self.reporter.oracle.executes(row, self.reporter.process);
        follows(&self.reporter, self.watermark, root, (row, at));
        self.reporter.oracle.sinks(root, leg);
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, _: &mut Collector<'_>) -> Result {
        self.watermark = Some(watermark);
        self.reporter.oracle.watermark_received(self.task, watermark.micros());
        Ok(())
    }
}
