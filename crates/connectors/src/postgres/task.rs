//! One task of the PostgreSQL sink.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use squall::{
    BoltContext, CommitId, DataType, HealthReporter, Logger, Rejects, Rows, Sink, SinkError, StagedOutputs,
    StagedParts, Value,
};
use squall_component::sink::CompleteResult;
use squall_types::topology::Checked;
use squall_types::topology::rebuild::SINK_OUTPUT;

use super::apply::{History, Refusal, Stop};
use super::commit::{Committed, POLL, SPLIT_PATIENCE, Transaction, check_ownership, waits_for_other_task};
use super::destination::Destination;
use super::fence::Fence;
use super::group::OWN;
use super::output::Output;
use super::session::Session;
use super::stale::Comparison;
use super::{encode, names};
use crate::marker::{Marker, StagedRows};
use crate::outage::{Fault, SLOW, report_if_slow, report_if_stalled, report_open};
use crate::ownership::Ownership;

/// Collects rows, and commits them in one transaction for each checkpoint or batch.
pub(super) struct PostgresSink {
    own: Destination,
    /// The topology's other PostgreSQL sinks.
    others: Vec<Destination>,
    replace_nul: bool,
    health: Option<HealthReporter>,
    logger: Option<Logger>,
    is_first_task: bool,
    copies_tables: bool,
    outputs: Option<StagedOutputs>,
    /// `None` outside a cluster, or if the markers already exclude the task's other owners.
    ownership: Option<Arc<Ownership>>,
    /// The writer whose marker was read last.
    checked: Option<String>,
    session: Option<Session>,
    /// The values of the rows written since the last `stage`.
    rows: Vec<Value>,
    /// The number of suspect rows that were rejected since the last written row.
    suspects: usize,
    /// The time at which the table first failed to take the current batch.
    held_since: Option<Instant>,
    /// The rows of the current commit that its transactions have left out. All others are committed.
    refused: Vec<(Vec<Value>, Refusal)>,
    /// The time at which the current commit last wrote a row.
    written_at: Instant,
    has_progress: AtomicBool,
    /// The complete result that the current commit belongs to.
    complete: Option<CompleteResult>,
    /// The name of the database, and the OID of the table. Both survive a failover and `pg_upgrade`.
    identity: Option<String>,
}

impl PostgresSink {
    pub(super) fn new(own: Destination, others: Vec<Destination>, replace_nul: bool) -> Self {
        Self {
            own,
            others,
            replace_nul,
            health: None,
            logger: None,
            is_first_task: false,
            copies_tables: false,
            outputs: None,
            ownership: None,
            checked: None,
            session: None,
            rows: Vec::new(),
            suspects: 0,
            held_since: None,
            refused: Vec::new(),
            written_at: Instant::now(),
            has_progress: AtomicBool::new(false),
            complete: None,
            identity: None,
        }
    }

    async fn connect(&self) -> Result<Session, Fault> {
        let mut session = Session::open(&self.own, &self.others).await?;
        if self.own.has_markers {
            session.create_markers().await?;
        }

        let Some(ownership) = &self.ownership else { return Ok(session) };
        session.fence = Fence::new(session.client(), ownership).await.map_err(|error| session.fault(&error))?;
        if let (None, Some(logger)) = (&session.fence, &self.logger) {
            logger.warn(
                "the sink cannot use pg_locks, advisory locks or pg_terminate_backend, so an isolated worker would \
                 keep writing beside its successor; grant the role access to them, or set `stop_when_isolated`",
            );
        }
        Ok(session)
    }

    /// Runs a transaction on `session` or a new one, until the tables stay the same.
    async fn transact(
        &self,
        mut session: Option<Session>,
        id: Option<&CommitId>,
        output: &mut Output<'_>,
    ) -> Result<(Session, Committed), Stop> {
        check_ownership(self.ownership.as_deref())?;

        let held = self.held_since.map_or(Duration::ZERO, |since| since.elapsed());
        let history = History {
            suspects: self.suspects,
            held,
            copies_tables: self.copies_tables,
            has_progress: &self.has_progress,
        };
        let mut was_held = self.held_since.is_some();
        loop {
            let session = match session.take() {
                Some(session) => session,
                None => self.connect().await.map_err(Fault::into_retry)?,
            };

            let transaction = Transaction {
                session: &session,
                history,
                was_held: std::mem::take(&mut was_held),
                complete: self.complete.as_ref(),
            };
            let committed = match id.zip(self.outputs.as_ref()).filter(|_| self.own.has_markers) {
                Some((id, all)) => transaction.commit_checkpoint(id, output.reborrow(), all).await?,
                None => transaction.commit_batch(output.reborrow(), self.ownership.as_deref()).await?,
            };
            if let Some(committed) = committed {
                return Ok((session, committed));
            }
        }
    }

    /// Commits the rows that the server accepts, and returns the others.
    async fn commit_accepted(
        &mut self,
        id: Option<&CommitId>,
        mut output: Output<'_>,
    ) -> Result<Vec<(Vec<Value>, Refusal)>, SinkError> {
        // The session is put back only after a success, so a retry starts with a new connection and a fresh schema.
        let session = self.session.take().filter(|session| !session.client().is_closed());
        let write = Box::pin(self.transact(session, id, &mut output));
        let result = report_if_stalled(self.health.as_ref(), || self.slow(), &self.has_progress, write).await;
        if let Err(Stop::Held(_)) = result {
            self.held_since.get_or_insert_with(Instant::now);
        }

        let (session, committed) = result.map_err(|(Stop::Held(error) | Stop::Failed(error))| error)?;
        self.session = Some(session);
        self.suspects = committed.suspects;
        self.held_since = None;

        let width = self.own.input.len();
        let mut places = committed.refused.into_iter().peekable();
        let mut refused = Vec::new();
        let mut index = 0;
        let mut start = 0;
        while places.peek().is_some()
            && let Some(part) = output.part(index).await?
        {
            let values = part.values(&self.own.input);
            let end = start + values.len() / width;
            while let Some((row, refusal)) = places.next_if(|(row, _)| *row < end) {
                refused.extend(values.chunks(width).nth(row - start).map(|row| (row.to_vec(), refusal)));
            }
            index += 1;
            start = end;
        }
        Ok(refused)
    }

    /// Retries the rows of a batch that depend on another task's transaction.
    ///
    /// The batch's other rows are committed first, because that task may be waiting for them in turn.
    async fn retry_waiting_rows(&mut self) -> Result<(), SinkError> {
        for attempts in 0.. {
            let waiting = || self.refused.iter().filter(|(_, refusal)| refusal.can_wait);
            let Some((_, first)) = waiting().next() else { break };

            // Each call makes at least one attempt.
            match self.written_at.elapsed() {
                _ if attempts == 0 => {}
                waited if waited >= SPLIT_PATIENCE => break,
                waited if waited >= SLOW => return Err(Fault::outage(waits_for_other_task(&first.reason)).into_retry()),
                _ => tokio::time::sleep(POLL.delay_after(attempts)).await,
            }

            let count = waiting().count();
            let rows = StagedRows::new(&self.own.input, waiting().flat_map(|(row, _)| row).cloned().collect());
            let result = self.commit_accepted(None, Output::Whole(&rows)).await;
            if !result.as_ref().is_ok_and(|refused| refused.len() == count) {
                self.written_at = Instant::now();
            }

            let refused = result?;
            self.refused.retain(|(_, refusal)| !refusal.can_wait);
            self.refused.extend(refused);
        }
        Ok(())
    }

    /// Commits the output of a checkpoint or a batch, and rejects the rows that the server refuses.
    async fn commit_output(
        &mut self,
        id: Option<CommitId>,
        output: Output<'_>,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        // The first commit of a writer reads the marker even without rows, to find out if it is ahead.
        let writer = id.as_ref().map(|id| Marker::new(id).writer);
        if output.is_empty() && writer == self.checked {
            return Ok(());
        }

        if self.refused.is_empty() {
            self.refused = self.commit_accepted(id.as_ref(), output).await?;
            self.written_at = Instant::now();
        }
        if !self.own.has_markers {
            self.retry_waiting_rows().await?;
        }

        self.checked = writer;
        for (row, refusal) in std::mem::take(&mut self.refused) {
            rejects.push(&row, refusal.reason);
        }
        Ok(())
    }

    fn slow(&self) -> Fault {
        Fault::silent(format!(
            "PostgreSQL has not answered for {} s; check the server, and the locks on the table {}",
            SLOW.as_secs(),
            names::quote_table(&self.own.table)
        ))
    }

    /// Returns the reason why a row cannot be written, if that is known without the server.
    fn refusal(&self, row: &[Value]) -> Option<String> {
        let mut values = row.iter().zip(&self.own.input).filter(|_| !self.replace_nul);
        let (_, column) = values.find(|(value, _)| encode::has_nul(value))?;
        let kind = if column.data_type.base() == DataType::Json { "JSON" } else { "text" };
        Some(format!(
            "the column `{}` holds the character NUL, which PostgreSQL cannot store in {kind}; set \
             `replace_nul = true` to replace it",
            column.name
        ))
    }
}

impl Sink for PostgresSink {
    type Staged = StagedRows;

    fn is_transactional(&self) -> bool {
        self.own.has_markers
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.health = Some(context.health());
        self.logger = Some(context.logger());
        self.copies_tables = SINK_OUTPUT.get(context.config()).is_some_and(|output| output.follows_snapshots);
        self.is_first_task = context.task_index() == 0;

        for sink in self.others.iter_mut().chain([&mut self.own]) {
            sink.has_markers &= context.has_checkpoints();
            sink.has_several_tasks = context.tasks_of(&sink.id).len() > 1;

            let mut components = context.topology().into_iter().flat_map(Checked::components);
            if let Some(component) = components.find(|it| it.id.as_str() == sink.id) {
                component.stored_name().clone_into(&mut sink.stored_name);
            }
        }

        let ownership = Ownership::new(context.fencing(), context.stored_name(), context.task_index());
        self.ownership = ownership.filter(|_| !self.own.has_markers).map(Arc::new);
        Ok(())
    }

    fn set_staged_outputs(&mut self, outputs: StagedOutputs) {
        self.outputs = Some(outputs);
    }

    fn commit_due_in(&self) -> Option<Duration> {
        None
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        let connect = async {
            let session = self.connect().await?;
            let row = session.client().query_typed_one("SELECT pg_catalog.current_database()::text", &[]).await;
            let database: String = row.and_then(|row| row.try_get(0)).map_err(|error| session.fault(&error))?;
            Ok::<_, Fault>((database, session))
        };
        let connected = report_if_slow(self.health.as_ref(), || self.slow(), Box::pin(connect)).await;
        let session = connected.map(|(database, session)| {
            self.identity = Some(format!("{database} {}", session.catalog.oids[OWN]));
            session
        });

        if let (Ok(Session { catalog, .. }), Some(logger)) = (&session, &self.logger)
            && self.is_first_task
        {
            for warning in catalog.group.warnings(&self.own, catalog.oids[OWN]) {
                logger.warn(&warning);
            }
        }
        report_open(self.health.as_ref(), session.map(|session| self.session = Some(session)))
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        crate::columns::check_fields(&rows, &self.own.input)?;
        for row in rows.iter() {
            match self.refusal(row) {
                Some(reason) => rejects.push(row, reason),
                None if self.replace_nul && row.iter().any(encode::has_nul) => {
                    self.rows.extend(row.iter().map(encode::replace_nul));
                }
                None => self.rows.extend_from_slice(row),
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<StagedRows, SinkError> {
        Ok(StagedRows::new(&self.own.input, std::mem::take(&mut self.rows)))
    }

    async fn commit(
        &mut self,
        id: Option<CommitId>,
        staged: &StagedRows,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        self.commit_output(id, Output::Whole(staged), rejects).await
    }

    fn expect_complete(&mut self, result: CompleteResult) {
        self.complete = Some(result);
        self.written_at = Instant::now();
    }

    fn target_identity(&self) -> Option<String> {
        self.identity.clone()
    }

    async fn stale_keys(&mut self) -> Result<u64, SinkError> {
        let Some(result) = &self.complete else { return Ok(0) };
        let session = match self.session.take() {
            Some(session) => session,
            None => Box::pin(self.connect()).await.map_err(Fault::into_retry)?,
        };

        let comparison = Comparison { session: &session, result, has_progress: &self.has_progress };
        let may_wait = session.catalog.group.is_tied() && self.written_at.elapsed() < SPLIT_PATIENCE;
        let finish = Box::pin(comparison.finish(may_wait));
        let stale = report_if_stalled(self.health.as_ref(), || self.slow(), &self.has_progress, finish).await;

        self.session = stale.is_ok().then_some(session);
        self.complete.take_if(|_| stale.as_ref().err().is_none_or(SinkError::is_fatal));
        stale
    }

    fn staged_payload(_: &StagedRows) -> Option<&[u8]> {
        // Any value that can be encoded can be decoded, so the runtime need not check that.
        Some(&[])
    }

    fn stages_in_parts(&self) -> bool {
        true
    }

    async fn commit_parts(
        &mut self,
        id: CommitId,
        parts: &mut StagedParts<StagedRows>,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        self.commit_output(Some(id), Output::Parts(parts), rejects).await
    }
}
