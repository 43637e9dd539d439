//! One task of a sink that writes to a database's table.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use squall::{
    BoltContext, Column, CommitId, HealthReporter, Rejects, Rows, Sink, SinkError, StagedOutputs, StagedParts, Value,
};
use squall_component::sink::{CompleteResult, Coupling};
use squall_types::topology::rebuild::SINK_OUTPUT;

use super::commit::{Commit, Committed, Ending, POLL, Refusal, SPLIT_PATIENCE};
use super::held::{History, Stop};
use super::output::Output;
use super::refused;
use super::stale::Reconcile;
use crate::marker::{Marker, StagedRows};
use crate::outage::{Fault, SLOW, report_if_slow, report_if_stalled, report_open};

/// The part of a sink that depends on the kind of server.
///
/// A method that takes a session connects if it gets none, and returns the session only after a success. A retry
/// therefore starts with a new connection, and no transaction outlives an error.
pub(crate) trait Database: Send + Sync + 'static {
    /// An open connection.
    type Session: Send + Sync;

    /// Returns the columns of the sink's input.
    fn input(&self) -> &[Column];

    /// Returns the columns by which a row replaces an earlier one.
    fn key(&self) -> &[String];

    /// Returns `true` if the sink has `on_error = "fail"`. A refused row then rolls its transaction back.
    fn fails(&self) -> bool;

    /// Returns `true` if the sink commits after checkpoints, exactly once. Called after `prepare`.
    fn has_markers(&self) -> bool;

    /// Reads the task's settings.
    fn prepare(&mut self, context: &mut BoltContext<'_>);

    /// See [`Sink::set_staged_outputs`].
    fn set_staged_outputs(&mut self, _: StagedOutputs) {}

    /// See [`Sink::coupling`]. `session` is `None` before the first connection.
    fn coupling(&self, _session: Option<&Self::Session>) -> Coupling {
        Coupling::Independent
    }

    /// Describes a server that has not answered for [`SLOW`].
    fn slow(&self) -> Fault;

    /// Describes a refused row that [can wait](Refusal::can_wait).
    fn waiting(&self, reason: &str) -> String {
        reason.to_owned()
    }

    /// Appends a row's values to `rows`, or returns the reason why no table could take it.
    fn add_row(&self, row: &[Value], rows: &mut Vec<Value>) -> Result<(), String> {
        rows.extend_from_slice(row);
        Ok(())
    }

    /// Connects and checks the table. Also returns its [identity](Sink::target_identity).
    fn open(&self) -> impl Future<Output = Result<(Self::Session, String), Fault>> + Send;

    /// Commits the rows that the server accepts. After an error, either no row was written, or all were and the answer
    /// was lost.
    fn transact(
        &self,
        session: Option<Self::Session>,
        commit: Commit<'_>,
        output: &mut Output<'_>,
    ) -> impl Future<Output = Result<(Self::Session, Committed), Stop>> + Send;

    /// Deletes the stale rows if the result asks for that, and returns the number that remain.
    fn reconcile(
        &self,
        session: Option<Self::Session>,
        request: Reconcile<'_>,
    ) -> impl Future<Output = Result<(Self::Session, u64), SinkError>> + Send;
}

/// Collects rows, and commits them in one transaction for each checkpoint or batch.
pub(crate) struct TableSink<D: Database> {
    database: D,
    health: Option<HealthReporter>,
    copies_tables: bool,
    /// The writer whose marker was read last.
    checked: Option<String>,
    session: Option<D::Session>,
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
    identity: Option<String>,
    /// The answer of the last session to [`Sink::coupling`].
    coupling: Option<Coupling>,
}

impl<D: Database> TableSink<D> {
    pub(crate) fn new(database: D) -> Self {
        Self {
            database,
            health: None,
            copies_tables: false,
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
            coupling: None,
        }
    }

    /// Runs one transaction. See [`Commit::resumes`].
    async fn transact(
        &mut self,
        id: Option<&CommitId>,
        output: &mut Output<'_>,
        resumes: bool,
    ) -> Result<Committed, SinkError> {
        let history = History {
            suspects: self.suspects,
            held: self.held_since.map_or(Duration::ZERO, |since| since.elapsed()),
            copies_tables: self.copies_tables,
            has_progress: &self.has_progress,
        };

        // Only a marker proves that no later checkpoint has added rows, which would look stale.
        let has_markers = self.database.has_markers();
        let commit = Commit {
            id: id.filter(|_| has_markers),
            history,
            was_held: self.held_since.is_some(),
            replaces: self.complete.as_ref().filter(|result| has_markers && result.deletes_stale && !resumes),
            resumes,
        };

        let write = Box::pin(self.database.transact(self.session.take(), commit, output));
        let result = report_if_stalled(self.health.as_ref(), || self.database.slow(), &self.has_progress, write).await;
        if let Err(Stop::Held(_)) = result {
            self.held_since.get_or_insert_with(Instant::now);
        }

        let (session, committed) = result.map_err(|(Stop::Held(error) | Stop::Failed(error))| error)?;
        self.coupling = Some(self.database.coupling(Some(&session)));
        self.session = Some(session);
        if committed.ending != Ending::RolledBack {
            self.suspects = committed.suspects;
            self.held_since = None;
        }
        Ok(committed)
    }

    /// Commits the rows that the server accepts, and returns the others.
    ///
    /// A sink that [fails](Database::fails) commits all rows or none. In that case, `rejects` gets the row at fault.
    async fn commit_accepted(
        &mut self,
        id: Option<&CommitId>,
        mut output: Output<'_>,
        rejects: &mut Rejects,
    ) -> Result<Vec<(Vec<Value>, Refusal)>, SinkError> {
        let committed = self.transact(id, &mut output, false).await?;
        if committed.ending != Ending::Repeated || committed.refused.is_empty() || !self.database.fails() {
            return self.refused_rows(output, committed, rejects).await;
        }

        // Another policy or an earlier release has committed the checkpoint without these rows.
        let missing =
            refused::missing(&mut output, self.database.input(), self.database.key(), &committed.refused).await?;
        let mut output = Output::Whole(&missing);
        let committed = self.transact(id, &mut output, true).await?;
        self.refused_rows(output, committed, rejects).await
    }

    /// Returns the rows that a transaction has left out. Fails if it has rolled back.
    async fn refused_rows(
        &mut self,
        mut output: Output<'_>,
        committed: Committed,
        rejects: &mut Rejects,
    ) -> Result<Vec<(Vec<Value>, Refusal)>, SinkError> {
        let rows = refused::rows(&mut output, self.database.input(), committed.refused).await?;
        if committed.ending != Ending::RolledBack {
            return Ok(rows);
        }

        if let Some((row, refusal)) = rows.into_iter().min_by_key(|(_, refusal)| refusal.can_wait) {
            rejects.push(&row, refusal.reason);
        }
        Err(SinkError::stopped_at_row())
    }

    /// Retries the rows of a batch that depend on another task's transaction.
    ///
    /// The batch's other rows are committed first, because that task may be waiting for them in turn.
    async fn retry_waiting_rows(&mut self, rejects: &mut Rejects) -> Result<(), SinkError> {
        for attempts in 0.. {
            let waiting = || self.refused.iter().filter(|(_, refusal)| refusal.can_wait);
            let Some((_, first)) = waiting().next() else { break };

            // Each call makes at least one attempt.
            match self.written_at.elapsed() {
                _ if attempts == 0 => {}
                waited if waited >= SPLIT_PATIENCE => break,
                waited if waited >= SLOW => {
                    return Err(Fault::outage(self.database.waiting(&first.reason)).into_retry());
                }
                _ => tokio::time::sleep(POLL.delay_after(attempts)).await,
            }

            let count = waiting().count();
            let rows = StagedRows::new(self.database.input(), waiting().flat_map(|(row, _)| row).cloned().collect());
            let result = self.commit_accepted(None, Output::Whole(&rows), rejects).await;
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
            self.refused = self.commit_accepted(id.as_ref(), output, rejects).await?;
            self.written_at = Instant::now();
        }
        if !self.database.has_markers() {
            self.retry_waiting_rows(rejects).await?;
        }

        self.checked = writer;
        for (row, refusal) in std::mem::take(&mut self.refused) {
            if refusal.is_suspect {
                rejects.push_doubtful(&row, refusal.reason);
            } else {
                rejects.push(&row, refusal.reason);
            }
        }
        Ok(())
    }
}

impl<D: Database> Sink for TableSink<D> {
    type Staged = StagedRows;

    fn is_transactional(&self) -> bool {
        self.database.has_markers()
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.health = Some(context.health());
        self.copies_tables = SINK_OUTPUT.get(context.config()).is_some_and(|output| output.follows_snapshots);
        self.database.prepare(context);
        Ok(())
    }

    fn set_staged_outputs(&mut self, outputs: StagedOutputs) {
        self.database.set_staged_outputs(outputs);
    }

    fn coupling(&self) -> Coupling {
        self.coupling.unwrap_or_else(|| self.database.coupling(None))
    }

    fn commit_due_in(&self) -> Option<Duration> {
        None
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        let opened =
            report_if_slow(self.health.as_ref(), || self.database.slow(), Box::pin(self.database.open())).await;
        let opened = opened.map(|(session, identity)| {
            self.coupling = Some(self.database.coupling(Some(&session)));
            self.session = Some(session);
            self.identity = Some(identity);
        });
        report_open(self.health.as_ref(), opened)
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        crate::columns::check_fields(&rows, self.database.input())?;
        for row in rows.iter() {
            if let Err(reason) = self.database.add_row(row, &mut self.rows) {
                rejects.push(row, reason);
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<StagedRows, SinkError> {
        Ok(StagedRows::new(self.database.input(), std::mem::take(&mut self.rows)))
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
        let may_wait = self.written_at.elapsed() < SPLIT_PATIENCE;
        let request = Reconcile { result, may_wait, has_progress: &self.has_progress };

        let reconcile = Box::pin(self.database.reconcile(self.session.take(), request));
        let outcome =
            report_if_stalled(self.health.as_ref(), || self.database.slow(), &self.has_progress, reconcile).await;
        self.complete.take_if(|_| outcome.as_ref().err().is_none_or(SinkError::is_fatal));

        let (session, stale) = outcome?;
        self.session = Some(session);
        Ok(stale)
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
