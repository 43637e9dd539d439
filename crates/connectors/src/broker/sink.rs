//! A sink that collects a batch of rows and then publishes it in parts.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use squall::{
    Batching, BoltContext, BoltDeclarer, Column, CommitId, HealthReporter, OnError, Rejects, Rows, Sink, SinkError,
    TopologyBuilder, Value,
};
use squall_component::sink::CompleteResult;
use tokio::time::Instant;

use super::Watch;
use crate::columns::check_fields;
use crate::lease::Lease;
use crate::outage::{Fault, report_open};
use crate::pace::Pace;

/// The most rows that are sent again after a failure.
const PART_ROWS: usize = 4_096;
/// The time that a part should take. It is well below the time after which a request is reported.
const PART_TIME: Duration = Duration::from_secs(2);

/// The server's answer to a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// There is no answer yet, or the server has a fault that any row would meet.
    Unconfirmed,
    Confirmed,
    /// The row cannot be published, for this reason.
    Refused(String),
}

/// A row that must be published.
pub(crate) struct Delivery<'a> {
    pub row: &'a [Value],
    /// Unique among all sinks, and the same in each attempt to publish the row.
    #[cfg_attr(not(feature = "nats"), allow(dead_code, reason = "only JetStream removes duplicates"))]
    pub id: u128,
    pub outcome: &'a mut Outcome,
}

/// Publishes rows to a broker. After any error, the connection is replaced and the unconfirmed rows are published again.
pub(crate) trait Publisher: Clone + Send + Sync + 'static {
    type Connection: Send;

    /// Returns the server's name for messages.
    fn server(&self) -> String;

    /// Reads the task's settings.
    fn prepare(&mut self, _context: &BoltContext<'_>) {}

    /// Connects the task with this index.
    fn connect(&self, task: usize) -> impl Future<Output = Result<Self::Connection, Fault>> + Send;

    /// Returns `true` if a row replaces earlier ones with its key. The rows after a repeated one are then repeated too,
    /// and the sink needs a [`Lease`].
    fn overwrites(&self) -> bool;

    /// Publishes rows in order, and waits until the server has confirmed or refused each. The outcomes that are set
    /// before an error remain valid.
    fn publish(
        &self,
        connection: &mut Self::Connection,
        part: &mut [Delivery<'_>],
        watch: &Watch,
    ) -> impl Future<Output = Result<(), Fault>> + Send;

    /// Compares the target with a result whose rows have `width` values. Returns the number of stale keys that remain.
    fn reconcile(
        &self,
        _: &CompleteResult,
        _width: usize,
        _: &Watch,
    ) -> impl Future<Output = Result<u64, SinkError>> + Send {
        std::future::ready(Err(SinkError::fatal("this server cannot list its keys")))
    }
}

pub(crate) fn add_sink<'a, P: Publisher>(
    topology: &'a mut TopologyBuilder,
    id: &str,
    on_error: OnError,
    publisher: P,
    input: &[Column],
) -> BoltDeclarer<'a> {
    let input = input.to_vec();
    topology.sink(id, on_error, move || BrokerSink {
        publisher: publisher.clone(),
        input: input.clone(),
        task: None,
        connection: None,
        values: Vec::new(),
        outcomes: Vec::new(),
        first_id: u128::from(RandomState::new().hash_one(std::process::id())) << 64,
        pace: Pace::new(PART_TIME),
        complete: None,
    })
}

struct Prepared {
    index: usize,
    watch: Watch,
    health: HealthReporter,
    lease: Lease,
}

struct BrokerSink<P: Publisher> {
    publisher: P,
    input: Vec<Column>,
    task: Option<Prepared>,
    connection: Option<P::Connection>,
    /// The rows of the batch.
    values: Vec<Value>,
    /// The outcome of each row so far.
    outcomes: Vec<Outcome>,
    /// The ID of the batch's first row.
    first_id: u128,
    pace: Pace,
    complete: Option<CompleteResult>,
}

impl<P: Publisher> BrokerSink<P> {
    /// Connects if necessary, and publishes the rest of the batch.
    async fn flush(&mut self) -> Result<(), SinkError> {
        let Self { publisher, input, task, connection, values, outcomes, first_id, pace, .. } = self;
        let task = task.as_ref().ok_or_else(|| SinkError::fatal("the sink is not prepared"))?;
        let result = async {
            let mut used = match connection.take() {
                Some(connection) => connection,
                None => Watch::connect(publisher.connect(task.index)).await?,
            };
            let rows = values.chunks(input.len()).zip(*first_id..).zip(outcomes.iter_mut());
            let unconfirmed = rows.filter(|(_, outcome)| **outcome == Outcome::Unconfirmed);
            let mut deliveries = Vec::from_iter(unconfirmed.map(|((row, id), outcome)| Delivery { row, id, outcome }));
            let mut rest = &mut deliveries[..];
            while !rest.is_empty() {
                task.lease.hold().await?;

                let ((count, bytes), began) = (pace.next_part(rest.iter().take(PART_ROWS).map(row_of)), Instant::now());
                let (part, later) = rest.split_at_mut(count);
                if let Err(fault) = Box::pin(publisher.publish(&mut used, part, &task.watch)).await {
                    if publisher.overwrites() {
                        repeat_later_rows(part);
                    }
                    // A lasting fault then repeats only one row, even if it takes the other answers with it.
                    pace.restart();
                    return Err(fault);
                }
                pace.record(bytes, began.elapsed());
                rest = later;
            }
            *connection = Some(used);
            Ok(())
        };
        report_open(Some(&task.health), result.await.map_err(|fault| task.watch.locate(fault)))
    }
}

fn row_of<'a>(delivery: &'a Delivery<'_>) -> &'a [Value] {
    delivery.row
}

/// Withdraws the confirmations after the first unconfirmed row.
fn repeat_later_rows(part: &mut [Delivery<'_>]) {
    let later = part.iter_mut().skip_while(|it| *it.outcome != Outcome::Unconfirmed);
    later.filter(|it| *it.outcome == Outcome::Confirmed).for_each(|it| *it.outcome = Outcome::Unconfirmed);
}

impl<P: Publisher> Sink for BrokerSink<P> {
    type Staged = ();

    fn batching(&self) -> Batching {
        crate::batching::for_messages()
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.publisher.prepare(context);
        let watch = Watch::new(self.publisher.server(), context.health());
        let health = context.health();
        // Only a message shows whether the broker has a place for it, and lets this user write there.
        health.await_proof();

        let lease = if self.publisher.overwrites() { Lease::new(context) } else { Lease::default() };
        self.task = Some(Prepared { index: context.task_index(), watch, health, lease });
        Ok(())
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        self.flush().await
    }

    async fn write(&mut self, rows: Rows<'_>, _: &mut Rejects) -> Result<(), SinkError> {
        check_fields(&rows, &self.input)?;
        rows.iter().for_each(|row| self.values.extend_from_slice(row));
        self.outcomes.resize(self.outcomes.len() + rows.len(), Outcome::Unconfirmed);
        Ok(())
    }

    async fn stage(&mut self) -> Result<(), SinkError> {
        Ok(())
    }

    fn expect_complete(&mut self, result: CompleteResult) {
        self.complete = Some(result);
    }

    async fn stale_keys(&mut self) -> Result<u64, SinkError> {
        let Some((result, task)) = self.complete.as_ref().zip(self.task.as_ref()) else { return Ok(0) };
        self.publisher.reconcile(result, self.input.len(), &task.watch).await
    }

    async fn commit(&mut self, _: Option<CommitId>, (): &(), rejects: &mut Rejects) -> Result<(), SinkError> {
        self.flush().await?;
        if let Some(task) = &self.task
            && self.outcomes.contains(&Outcome::Confirmed)
        {
            task.health.prove();
        }

        self.first_id += self.outcomes.len() as u128;
        for (row, outcome) in self.values.chunks(self.input.len()).zip(self.outcomes.drain(..)) {
            if let Outcome::Refused(reason) = outcome {
                rejects.push(row, reason);
            }
        }
        self.values.clear();
        Ok(())
    }
}
