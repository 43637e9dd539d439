//! Writes the outputs of a group in one open transaction, and finds the rows that the server refuses.
//!
//! Rows are inserted before those that refer to them, and deleted after them. A row that a tie still refuses is
//! [blocked](super::blocked) until all others are written.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use squall::Value;
use tokio_postgres::Error;

use super::aliases::{self, Needless};
use super::blocked::{Blocked, BlockedRow, Place};
use super::connection::describe;
use super::group::{OWN, Tie};
use super::partitions;
use super::session::Session;
use super::write::{Request, Writer, end_attempt, execute, row_bytes};
use crate::database::commit::Refusal;
use crate::database::held::{Cause, Circumstances, History, Stop};
use crate::database::output::Output;
use crate::outage::Fault;

/// An output in parts is sent in statements of about this size. The client makes three copies of a statement, and keeps
/// their buffers.
const STATEMENT_BYTES: usize = 1 << 20;
/// The limit on the blocked rows of a transaction, which stay in memory.
const BLOCKED_BYTES: usize = 128 << 20;

const POLICY_HELP: &str = "add a policy that allows it, or give the role BYPASSRLS";

/// The result of writing all outputs.
#[derive(Default)]
pub(super) struct Applied {
    pub refused: BTreeMap<Place, Refusal>,
    /// The number of suspect rows that were refused since the last written row.
    pub suspects: usize,
    /// Whether any refused row is a suspect.
    pub has_suspects: bool,
}

/// One pass over an output.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Deletes rows, so that those of earlier parts can take their unique values. A later step finds any refusal.
    FreeValues,
    WriteAll,
    Insert,
    Delete,
    /// Looks for deleted rows, because a policy skips a deletion without an error.
    VerifyDeleted,
}

/// The rows of one part of an output.
struct Part<'a> {
    member: usize,
    /// The place of the first row.
    start: Place,
    writer: Arc<Writer>,
    rows: Vec<&'a [Value]>,
}

impl Part<'_> {
    fn place(&self, index: usize) -> Place {
        Place { row: self.start.row + index, ..self.start }
    }

    fn select(&self, indexes: &[usize]) -> Vec<&[Value]> {
        indexes.iter().map(|index| self.rows[*index]).collect()
    }

    /// Returns the indexes of the rows that a step handles.
    fn indexes(&self, step: Step) -> Vec<usize> {
        if step == Step::WriteAll || self.writer.deletion.is_none() && step == Step::Insert {
            return (0..self.rows.len()).collect();
        }

        // The steps reorder insertions and deletions, so a key must have only one of them.
        let mut indexes = self.writer.last_by_key(&self.rows);
        indexes.retain(|index| self.writer.is_deleted(self.rows[*index]) != (step == Step::Insert));
        indexes
    }

    /// Returns the number of rows that fill a statement.
    fn statement_rows(&self, indexes: &[usize]) -> usize {
        let mut bytes = 0;
        let is_last = |index: &usize| {
            bytes += row_bytes(self.rows[*index]);
            bytes >= STATEMENT_BYTES
        };
        indexes.iter().position(is_last).map_or(indexes.len(), |last| last + 1)
    }
}

/// Writes outputs, each with the index of its member, in the open transaction. They must be in the group's order.
pub(super) async fn apply(
    session: &Session,
    outputs: &mut [(usize, Output<'_>)],
    history: History<'_>,
) -> Result<Applied, Stop> {
    let group = &session.catalog.group;
    let fail = |error| session.failure(OWN, &error);

    let needless = aliases::find(session, outputs, history.has_progress).await?;

    // Valid rows need few statements if constraints are deferred, but an error then shows no row.
    if group.is_tied() {
        session.execute("SAVEPOINT whole; SET CONSTRAINTS ALL DEFERRED; SAVEPOINT part").await?;
        let mut attempt = Attempt::new(session, history, &needless, true);
        attempt.write(outputs).await?;

        if !attempt.is_full() && attempt.blocked.write_all().await.map_err(fail)? {
            let checked = session.client().batch_execute("SET CONSTRAINTS ALL IMMEDIATE").await;
            if end_attempt(session.client(), checked).await.map_err(fail)?.is_none() {
                return attempt.finish(outputs).await;
            }
        }
        if let Some(key) = group.immediate_cycle().filter(|_| attempt.is_full()) {
            return Err(attempt.overflow(&format!("run: {}", key.sql_to_defer())));
        }

        tracing::debug!("a constraint refuses the output as a whole, so the sink looks for the rows");
        session.execute("ROLLBACK TO whole; SET CONSTRAINTS ALL IMMEDIATE").await?;
    }

    session.execute("SAVEPOINT part").await?;
    let mut attempt = Attempt::new(session, history, &needless, false);
    attempt.write(outputs).await?;
    if attempt.is_full() {
        let tie = attempt.blocked.rows.values().rev().find_map(|row| row.tie);
        return Err(attempt.overflow(&format!("drop {}", tie.map_or_default(|it| it.constraint.title()))));
    }

    let members: Vec<_> = outputs.iter().map(|(member, _)| *member).collect();
    let can_hold = |place: Place| !session.sink(members[place.output]).has_explicit_on_error;
    if let Some((place, cause)) = attempt.blocked.settle(can_hold).await.map_err(fail)? {
        return Err(Stop::Held(session.cannot_write(members[place.output], &cause)));
    }
    attempt.finish(outputs).await
}

/// One attempt to write all outputs.
struct Attempt<'a> {
    session: &'a Session,
    history: History<'a>,
    needless: &'a BTreeMap<Place, Needless>,
    /// Whether a tie blocks all rows of a statement. Otherwise the statement is split to find the rows.
    is_optimistic: bool,
    blocked: Blocked<'a>,
    applied: Applied,
}

impl<'a> Attempt<'a> {
    fn new(
        session: &'a Session,
        history: History<'a>,
        needless: &'a BTreeMap<Place, Needless>,
        is_optimistic: bool,
    ) -> Self {
        let blocked = Blocked::new(session.client(), &session.catalog.group);
        let applied = Applied { suspects: history.suspects, ..Applied::default() };
        Self { session, history, needless, is_optimistic, blocked, applied }
    }

    fn is_full(&self) -> bool {
        self.blocked.bytes > BLOCKED_BYTES
    }

    fn overflow(&self, repair: &str) -> Stop {
        let cause =
            format!("over {} MiB of rows wait for other rows, and are held until you {repair}", BLOCKED_BYTES >> 20);
        Stop::Held(self.session.cannot_write(OWN, &cause))
    }

    /// Writes, refuses or blocks every row, unless too many are blocked.
    async fn write(&mut self, outputs: &mut [(usize, Output<'_>)]) -> Result<(), Stop> {
        let session = self.session;
        let is_referenced = |member: usize| session.catalog.group.is_referenced(session.catalog.oids[member]);

        for (index, (member, output)) in outputs.iter_mut().enumerate() {
            if matches!(output, Output::Parts(_)) && session.sink(*member).has_net_changes() && !is_referenced(*member)
            {
                self.run(Step::FreeValues, index, *member, output).await?;
            }
        }
        for (index, (member, output)) in outputs.iter_mut().enumerate() {
            let step = if is_referenced(*member) { Step::Insert } else { Step::WriteAll };
            self.run(step, index, *member, output).await?;
        }
        for (index, (member, output)) in outputs.iter_mut().enumerate().rev() {
            if is_referenced(*member) {
                self.run(Step::Delete, index, *member, output).await?;
            }
        }
        Ok(())
    }

    /// Refuses the rows that are still blocked, and checks that the deletions took effect.
    async fn finish(mut self, outputs: &mut [(usize, Output<'_>)]) -> Result<Applied, Stop> {
        for (place, row) in std::mem::take(&mut self.blocked.rows) {
            let can_wait = row.tie.is_some_and(|tie| tie.is_split);
            self.applied
                .refused
                .insert(place, Refusal { reason: row.reason.unwrap_or_default(), can_wait, is_suspect: false });
        }

        for (index, (member, output)) in outputs.iter_mut().enumerate() {
            if self.session.catalog.tables[member].has_row_security {
                self.run(Step::VerifyDeleted, index, *member, output).await?;
            }
        }
        Ok(self.applied)
    }

    async fn run(&mut self, step: Step, index: usize, member: usize, output: &mut Output<'_>) -> Result<(), Stop> {
        let table = &self.session.catalog.tables[&member];
        let has_parts = matches!(output, Output::Parts(_));
        let mut start = Place { output: index, row: 0 };
        let mut number = 0;

        while !self.is_full()
            && let Some(staged) = output.part(number).await?
        {
            let (writer, values) =
                self.session.sink(member).plan(table, staged).map_err(|cause| Fault::outage(cause).into_retry())?;
            let rows = values.chunks(writer.input.len() + usize::from(writer.deletion.is_some())).collect();
            let part = Part { member, start, writer: Arc::new(writer), rows };

            let mut indexes = part.indexes(step);
            if !self.needless.is_empty() {
                self.skip_needless(step, &part, &mut indexes);
            }
            if !table.has_null_keys {
                self.refuse_null_keys(&part, &mut indexes);
            }

            let mut rest = indexes.as_slice();
            while !rest.is_empty() {
                let count = if has_parts { part.statement_rows(rest) } else { rest.len() };
                self.run_statement(step, &part, &rest[..count]).await?;
                rest = &rest[count..];
            }

            start = part.place(part.rows.len());
            number += 1;
        }
        Ok(())
    }

    fn skip_needless(&self, step: Step, part: &Part<'_>, indexes: &mut Vec<usize>) {
        // An earlier insertion of the key must not take the place of a skipped deletion.
        if step == Step::WriteAll {
            *indexes = part.writer.last_by_key(&part.rows);
        }

        indexes.retain(|index| match self.needless.get(&part.place(*index)) {
            Some(Needless::Replaced) => false,
            Some(Needless::Absent) => step == Step::WriteAll,
            None => true,
        });
    }

    /// An ordinary unique index treats nulls as distinct, so a replay would add a second row.
    fn refuse_null_keys(&mut self, part: &Part<'_>, indexes: &mut Vec<usize>) {
        indexes.retain(|&index| {
            let Some(column) = part.writer.key.iter().find(|it| part.rows[index][**it].is_null()) else { return true };

            let reason = format!(
                "the key column `{}` is null; filter such rows out, use coalesce, or make the unique index NULLS NOT DISTINCT",
                part.writer.input[*column].name
            );
            self.applied.refused.insert(part.place(index), Refusal { reason, can_wait: false, is_suspect: false });
            false
        });
    }

    async fn run_statement(&mut self, step: Step, part: &Part<'_>, indexes: &[usize]) -> Result<(), Stop> {
        let catalog = &self.session.catalog;
        match step {
            Step::FreeValues => self.send(part, indexes).await.map(drop),
            Step::VerifyDeleted => self.verify_deleted(part, indexes).await,
            // The cascade could reach a blocked row that is about to move to another parent.
            Step::Delete if !self.blocked.rows.is_empty() && catalog.group.cascades_from(catalog.oids[part.member]) => {
                self.block(part, indexes, None);
                Ok(())
            }
            Step::WriteAll | Step::Insert | Step::Delete => self.bisect(part, indexes).await,
        }
    }

    /// Returns the error if the server refuses the rows.
    async fn send(&self, part: &Part<'_>, indexes: &[usize]) -> Result<Option<Error>, Stop> {
        let client = self.session.client();
        let result = part.writer.send(client, &part.select(indexes)).await;
        self.history.has_progress.store(true, Ordering::Relaxed);
        Ok(end_attempt(client, result).await.map_err(|error| self.session.failure(part.member, &error))?)
    }

    async fn verify_deleted(&self, part: &Part<'_>, indexes: &[usize]) -> Result<(), Stop> {
        let Some(deletion) = &part.writer.deletion else { return Ok(()) };

        let deleted = indexes.iter().filter(|index| !self.applied.refused.contains_key(&part.place(**index)));
        let rows = deleted.map(|index| part.rows[*index]).collect();
        let request = Request { writer: &part.writer, statement: &deletion.find, rows };
        let found = execute(self.session.client(), &[request]).await;
        if found.map_err(|error| self.session.failure(part.member, &error))? == 0 {
            return Ok(());
        }

        let cause =
            format!("row-level security keeps the role from deleting a row; the rows are held until you {POLICY_HELP}");
        Err(Stop::Held(self.session.cannot_write(part.member, &cause)))
    }

    /// Writes the rows that the server accepts, and splits a refused statement until it finds the others.
    async fn bisect(&mut self, part: &Part<'_>, indexes: &[usize]) -> Result<(), Stop> {
        // The next range is the last one, which keeps the rows in order.
        let mut ranges = vec![indexes];
        while let Some(range) = ranges.pop() {
            let Some(error) = self.send(part, range).await? else {
                self.applied.suspects = 0;
                for &index in range {
                    self.blocked.supersede(part.place(index), &part.writer, part.rows[index]);
                }
                continue;
            };

            match (error.as_db_error().and_then(|details| self.session.catalog.group.tie_of(details)), range) {
                (Some(_), _) if self.is_optimistic => self.block(part, range, None),
                (Some(tie), [_]) => self.block(part, range, Some((tie, &error))),
                (None, [index]) => self.refuse(part, *index, &error).await?,
                _ => {
                    let (first, second) = range.split_at(range.len() / 2);
                    ranges.extend([second, first]);
                }
            }
        }
        Ok(())
    }

    fn block(&mut self, part: &Part<'_>, indexes: &[usize], cause: Option<(&'a Tie, &Error)>) {
        for &index in indexes {
            let row = BlockedRow {
                table: self.session.catalog.oids[part.member],
                writer: Arc::clone(&part.writer),
                values: part.rows[index].to_vec(),
                reason: cause.map(|(_, error)| describe(error)),
                tie: cause.map(|(tie, _)| tie),
            };
            self.blocked.add(part.place(index), row);
        }
    }

    /// Refuses a row that has failed alone, or holds all rows if the table may be at fault.
    async fn refuse(&mut self, part: &Part<'_>, index: usize, error: &Error) -> Result<(), Stop> {
        let session = self.session;
        let sink = session.sink(part.member);
        let reason = describe(error);

        let cause = part.writer.cause(error);
        let circumstances = Circumstances {
            has_explicit_on_error: sink.has_explicit_on_error,
            has_net_changes: sink.has_net_changes(),
            copies_tables: self.history.copies_tables,
        };

        let is_suspect = cause.suspect(circumstances).is_some();
        if let Some(mut suspect) = cause.suspect(circumstances) {
            if let (Cause::NoPartition, Some(details)) = (cause, error.as_db_error()) {
                let judged = partitions::judge(session.client(), details, &part.writer.input, part.rows[index]).await;
                suspect = judged.map_err(|error| session.failure(part.member, &error))?;
            }

            if !suspect.is_rejected(self.applied.suspects, self.history.held) {
                let cause = format!("{reason}; the rows are held until you {}", repair(cause));
                return Err(Stop::Held(session.cannot_write(part.member, &cause)));
            }
            self.applied.suspects += 1;
            self.applied.has_suspects = true;
        }
        self.applied.refused.insert(part.place(index), Refusal { reason, can_wait: false, is_suspect });
        Ok(())
    }
}

/// Returns the next step for rows that are held.
fn repair(cause: Cause) -> &'static str {
    match cause {
        Cause::NoPartition => "create the partition, or a DEFAULT partition",
        Cause::Computed => "correct the column's type, default or trigger",
        Cause::Policy => POLICY_HELP,
        Cause::NoLabel => "add the value with ALTER TYPE",
        _ => "change the column with ALTER TABLE, or set `on_error`",
    }
}
