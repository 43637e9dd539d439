//! Drives a single bolt task for the test kit.

use std::sync::Arc;

use squall_component::api::{Bolt, Failure};
use squall_component::clock::Clock;
use squall_component::inbox::{Bound, Inbox, Message, WakeReceiver};
use squall_component::metrics::{NodeMetrics, TaskMetrics, UserMetrics, UserSnapshot};
use squall_component::output::{AckBatch, AckOut, AckRoutes, Senders};
use squall_component::panics;
use squall_component::spout_task::tapped_outputs;
use squall_component::tap::Tap;
use squall_component::task::TaskInfo;
use squall_component::token::Returns;
use squall_engine::edges::EdgeIds;
use squall_engine::ledger::{Ledger, LedgerConfig, Outcome, Settled};
use squall_engine::state::{StateStore, TimeDomain};
use squall_state::{Pool, PoolOptions, TaskState};
use squall_types::{Anchor, Batch, Incarnation, KeyGroup, Route, Schema, TaskId, Timestamp, Value};

use crate::lane::{Chain, Intake, Node, Step, TaskCell};
use crate::transport::LaneNumber;

/// The task that the harness's rows appear to come from. It differs from the bolt's own task.
const SOURCE: TaskId = TaskId::new(1);

/// Runs one bolt task in its own chain, a row at a time. Each row is a root, numbered from 0.
pub struct BoltDriver {
    chain: Chain,
    acks: Arc<Inbox<AckBatch>>,
    ledger: Ledger<Option<u64>>,
    ids: EdgeIds,
    settled: Vec<(u64, Outcome)>,
    fed: u64,
    metrics: Arc<NodeMetrics>,
    user_metrics: UserMetrics,
}

impl BoltDriver {
    /// Creates a driver for a bolt with the given input schemas. `make` creates the bolt, and replaces it after a
    /// panic.
    pub fn new(
        make: impl Fn() -> Box<dyn Bolt> + Send + Sync + 'static,
        info: TaskInfo,
        inputs: Vec<Arc<Schema>>,
        (groups, seed): (u16, u64),
        clock: Clock,
        tap: Arc<dyn Tap>,
    ) -> Self {
        panics::install();
        let acks = Arc::new(Inbox::new(Bound::DEFAULT));
        let returns = Arc::new(Returns::new(acks.clone()));
        let (metrics, user_metrics) = (NodeMetrics::new(1), UserMetrics::default());
        let outputs = tapped_outputs(&info, [info.task].into(), seed, tap);
        let component = info.component.clone();
        let cell = TaskCell::new(info, make(), TaskState::new(Pool::new(PoolOptions::default()), groups, seed));
        let shared = (metrics.clone(), user_metrics.clone());
        let node = Node::new((component, 0), vec![cell], outputs, Some(Arc::new(make)), shared);
        let intake = |schema| Intake::new(schema, Arc::new(Senders::new([(LaneNumber(0), [SOURCE].into())])));
        let routes = AckRoutes::new(vec![(acks.clone(), vec![SOURCE.get()])], usize::from(SOURCE.get()));
        let config = LedgerConfig {
            task: SOURCE,
            incarnation: Incarnation::default(),
            timeout_ns: u64::MAX,
            max_pending: usize::MAX,
        };
        let intakes = inputs.into_iter().map(intake).collect();
        Self {
            chain: Chain::new(vec![node], vec![None], intakes, AckOut::new(routes), returns, clock),
            acks,
            ledger: Ledger::new(config),
            ids: EdgeIds::new(!seed),
            settled: Vec::new(),
            fed: 0,
            metrics,
            user_metrics,
        }
    }

    /// Prepares the bolt.
    ///
    /// # Errors
    /// Returns the error of the bolt's `prepare`.
    pub fn prepare(&mut self) -> Result<(), Failure> {
        let _guard = panics::guard();
        self.chain.prepare().map_err(|(_, failure)| failure)
    }

    /// Executes a row of one of the bolt's inputs. Returns the row's number.
    pub fn execute(&mut self, input: usize, group: KeyGroup, values: Vec<Value>) -> u64 {
        let _guard = panics::guard();
        let now_ns = self.chain.wake();
        let row = self.fed;
        self.fed += 1;
        let edge = self.ids.next();
        let root = self.ledger.open(Some(row), edge, now_ns);
        let batch = Batch {
            input: u16::try_from(input).expect("a harness has few inputs"),
            width: u16::try_from(values.len()).expect("a row's fields fit u16"),
            rows: 1,
            values,
            anchors: vec![Anchor { root, edge }],
            routes: vec![Route { group, ..Route::FIRST }],
            sent_ns: now_ns,
            ..Batch::default()
        };
        self.chain.begin(batch);
        self.pump();
        row
    }

    /// Ticks the bolt.
    pub fn tick(&mut self) {
        let _guard = panics::guard();
        self.chain.wake();
        self.chain.tick(0);
        self.pump();
    }

    /// Calls the bolt's `flush`.
    pub fn flush(&mut self) {
        let _guard = panics::guard();
        self.chain.wake();
        self.chain.flush_bolts(0);
        self.pump();
    }

    /// Fires the timers that are due in a domain. Stops early if the task is waiting to restart.
    pub fn fire_timers(&mut self, domain: TimeDomain) {
        let _guard = panics::guard();
        self.chain.wake();
        while let Some(until) = self.chain.due_timers(domain)
            && self.chain.restart(0).is_none()
        {
            self.chain.fire_timers(domain, until);
            self.pump();
        }
    }

    /// Flushes the bolt, fires its event-time timers up to `to`, and calls its `watermark`.
    pub fn watermark(&mut self, to: Timestamp) {
        self.flush();
        self.chain.raise_watermark(0, to);
        self.fire_timers(TimeDomain::Event);
        let _guard = panics::guard();
        self.chain.watermark(0, to);
        self.pump();
    }

    /// Restarts the bolt as if it had panicked between two rows.
    pub fn kill(&mut self) {
        let _guard = panics::guard();
        self.chain.wake();
        self.chain.nodes[0].kill(0, &self.chain.run.clock);
        self.pump();
    }

    /// Shuts the bolt down gracefully.
    pub fn cleanup(&mut self) {
        self.chain.cleanup();
        self.pump();
    }

    fn pump(&mut self) {
        while self.chain.step() == Step::Ran {}
        // The harness does not reuse the batch's buffers.
        let _ = self.chain.end();
        self.settle();
    }

    /// Applies the acks of executed rows and of returned tokens.
    pub fn settle(&mut self) {
        self.chain.take_returns();
        self.chain.acks.flush(self.chain.now_ns(), None, WakeReceiver::Now);
        while let Some(batch) = self.acks.take() {
            let settled = &mut self.settled;
            let mut on = |root: Settled<Option<u64>>| settled.extend(root.id.map(|row| (row, root.outcome)));
            self.ledger.ack_all(&batch.acked, &mut on);
            batch.failed.iter().for_each(|(root, _)| self.ledger.fail(*root, &mut on));
            self.acks.done(batch.rows(), batch.bytes(), batch);
        }
    }

    /// Takes the rows that have settled since the last call, in the order in which they settled.
    pub fn take_settled(&mut self) -> Vec<(u64, Outcome)> {
        std::mem::take(&mut self.settled)
    }

    /// Returns the task's keyed state.
    pub fn state(&mut self) -> &mut StateStore {
        &mut self.chain.nodes[0].tasks[0].state_mut().memory
    }

    /// Returns the task's metrics, including its last error.
    pub fn metrics(&self) -> TaskMetrics {
        self.metrics.tasks()[0].clone()
    }

    /// Returns the bolt's own metrics.
    pub fn user_metrics(&self) -> UserSnapshot {
        self.user_metrics.snapshot()
    }
}
