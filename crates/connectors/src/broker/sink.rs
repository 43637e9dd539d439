//! A sink that collects a batch of rows and then publishes it in parts.

use squall::{
    BoltContext, BoltDeclarer, Column, CommitId, HealthReporter, OnError, Rejects, Rows, Sink, SinkError,
    TopologyBuilder, Value,
};

use super::Watch;
use crate::columns::check_fields;
use crate::outage::{Fault, report_open};

/// The most rows that are sent again after a failure.
const PART_ROWS: usize = 4_096;

/// The index of a row that cannot be published, and the reason.
pub(crate) type Refusal = (usize, String);

/// Publishes rows to a broker. After any error, the connection is replaced and the rows are published again.
pub(crate) trait Publisher: Clone + Send + Sync + 'static {
    type Connection: Send;

    /// Returns the server's name for messages.
    fn server(&self) -> String;

    /// Connects the task with this index.
    fn connect(&self, task: usize) -> impl Future<Output = Result<Self::Connection, Fault>> + Send;

    /// Publishes rows in order, and waits until the server has confirmed or refused each.
    fn publish(
        &self,
        connection: &mut Self::Connection,
        rows: &[&[Value]],
        watch: &Watch,
    ) -> impl Future<Output = Result<Vec<Refusal>, Fault>> + Send;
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
        published: 0,
        refused: Vec::new(),
    })
}

struct Prepared {
    index: usize,
    watch: Watch,
    health: HealthReporter,
}

struct BrokerSink<P: Publisher> {
    publisher: P,
    input: Vec<Column>,
    task: Option<Prepared>,
    connection: Option<P::Connection>,
    /// The rows of the batch.
    values: Vec<Value>,
    /// The number of rows that earlier attempts to commit the batch have published or refused.
    published: usize,
    refused: Vec<Refusal>,
}

impl<P: Publisher> BrokerSink<P> {
    /// Connects if necessary, and publishes the rest of the batch.
    async fn flush(&mut self) -> Result<(), SinkError> {
        let Self { publisher, input, task, connection, values, published, refused } = self;
        let task = task.as_ref().ok_or_else(|| SinkError::fatal("the sink is not prepared"))?;
        let result = async {
            let mut used = match connection.take() {
                Some(connection) => connection,
                None => Watch::connect(publisher.connect(task.index)).await?,
            };
            let rows: Vec<_> = values.chunks(input.len()).skip(*published).collect();
            for part in rows.chunks(PART_ROWS) {
                let refusals = Box::pin(publisher.publish(&mut used, part, &task.watch)).await?;
                refused.extend(refusals.into_iter().map(|(row, reason)| (*published + row, reason)));
                *published += part.len();
            }
            *connection = Some(used);
            Ok(())
        };
        report_open(Some(&task.health), result.await.map_err(|fault| task.watch.locate(fault)))
    }
}

impl<P: Publisher> Sink for BrokerSink<P> {
    type Staged = ();

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        let watch = Watch::new(self.publisher.server(), context.health());
        self.task = Some(Prepared { index: context.task_index(), watch, health: context.health() });
        Ok(())
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        self.flush().await
    }

    async fn write(&mut self, rows: Rows<'_>, _: &mut Rejects) -> Result<(), SinkError> {
        check_fields(&rows, &self.input)?;
        rows.iter().for_each(|row| self.values.extend_from_slice(row));
        Ok(())
    }

    async fn stage(&mut self) -> Result<(), SinkError> {
        Ok(())
    }

    async fn commit(&mut self, _: Option<CommitId>, (): &(), rejects: &mut Rejects) -> Result<(), SinkError> {
        self.flush().await?;
        let width = self.input.len();
        self.refused.sort_by_key(|(row, _)| *row);
        for (row, reason) in self.refused.drain(..) {
            rejects.push(&self.values[row * width..][..width], reason);
        }
        self.values.clear();
        self.published = 0;
        Ok(())
    }
}
