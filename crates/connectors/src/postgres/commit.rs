//! Runs one transaction of a sink's task.
//!
//! The tasks of a tied group can be in different processes, but the checkpoint has the output of all of them. The first
//! task to take the group's lock writes every output and sets every marker. The others then find their markers set, as in
//! a repeated commit. A marker only moves forward, so no output is written twice even if tasks disagree about the group.

use std::sync::atomic::Ordering;

use squall::{CommitId, SinkError, StagedOutputs, StagedParts};
use squall_component::sink::Coupling;

use super::apply::{Applied, apply};
use super::connection::END_IF_ABANDONED;
use super::group::{JOIN_HELP, OWN};
use super::markers::Markers;
use super::session::Session;
use super::stale::Comparison;
use super::write::BEGIN;
use crate::database::commit::{Commit, Committed, Ending, POLL, SPLIT_PATIENCE};
use crate::database::held::Stop;
use crate::database::output::Output;
use crate::marker::{Marker, StagedRows};
use crate::outage::Fault;
use crate::ownership::Ownership;

impl Session {
    /// Tells whether one task commits the output of several.
    pub(super) fn coupling(&self) -> Coupling {
        // Two spellings of one key can belong to different tasks.
        let has_aliases = self.has_key_aliases(OWN);

        if self.catalog.group.is_tied() || has_aliases && self.sink(OWN).has_several_tasks {
            Coupling::Joint
        } else if has_aliases {
            Coupling::Alone
        } else {
            Coupling::Independent
        }
    }
}

/// The uncommitted output of another task.
struct Peer {
    member: usize,
    marker: Marker,
    parts: StagedParts<StagedRows>,
}

/// One transaction.
///
/// Its methods return `None` if it must be repeated on a new connection, because the tables or the markers have changed.
/// After an error, either no row was written, or all were and the answer was lost.
pub(super) struct Transaction<'a> {
    pub session: &'a Session,
    pub commit: Commit<'a>,
}

impl Transaction<'_> {
    /// Commits rows that belong to no checkpoint.
    pub(super) async fn commit_batch(
        &self,
        output: Output<'_>,
        ownership: Option<&Ownership>,
    ) -> Result<Option<Committed>, Stop> {
        let session = self.session;
        let begin = format!("{BEGIN}; {END_IF_ABANDONED}");
        match &session.fence {
            Some(fence) => fence.begin(session.client(), &begin).await.map_err(|error| session.failure(OWN, &error))?,
            None => session.execute(&begin).await?,
        }
        check_ownership(ownership)?;

        let Some(applied) = self.write(&mut [(OWN, output)]).await? else { return Ok(None) };
        self.end(applied, &[OWN], 0).await.map(Some)
    }

    /// Commits the output of a checkpoint with all that is tied to it, unless its marker shows that this is done.
    pub(super) async fn commit_checkpoint(
        &self,
        id: &CommitId,
        mut output: Output<'_>,
        all: &StagedOutputs,
    ) -> Result<Option<Committed>, Stop> {
        let session = self.session;
        let group = &session.catalog.group;
        let fail = |error| session.failure(OWN, &error);
        let marker = Marker::new(id);
        let is_joint = session.coupling() == Coupling::Joint;

        Markers::begin(session.client(), &marker).await.map_err(fail)?;
        if is_joint && !output.is_empty() {
            self.lock_group(id).await?;
        }

        let stored = session.markers(OWN).get(session.client(), &marker).await.map_err(fail)?;
        let server = format!("PostgreSQL at {}", session.connection.address);
        if let Some(done) = Committed::without_writing(&marker, stored, output.is_empty(), self.commit, &server)? {
            session.execute("ROLLBACK").await?;
            return Ok(Some(done));
        }

        if self.commit.resumes {
            let Some(applied) = self.write(&mut [(OWN, output)]).await? else { return Ok(None) };
            session.markers(OWN).clear_refused(session.client(), &marker).await.map_err(fail)?;
            return self.end(applied, &[OWN], 0).await.map(Some);
        }

        let mut peers = if is_joint { self.read_peers(id, all).await? } else { Vec::new() };
        let mut tasks = vec![(&marker, (OWN, output.reborrow()))];
        tasks.extend(peers.iter_mut().map(|peer| (&peer.marker, (peer.member, Output::Parts(&mut peer.parts)))));
        tasks.sort_by_key(|(_, (member, _))| group.members.iter().position(|it| it == member));
        let (markers, mut outputs): (Vec<_>, Vec<_>) = tasks.into_iter().unzip();

        let Some(applied) = self.write(&mut outputs).await? else { return Ok(None) };
        let members: Vec<_> = outputs.into_iter().map(|(member, _)| member).collect();
        let mut own = 0;
        for (index, task) in markers.into_iter().enumerate() {
            if !self.set_marker(task, members[index], index, &applied).await? {
                return Ok(None);
            }
            if task.writer == marker.writer {
                own = index;
            }
        }

        self.end(applied, &members, own).await.map(Some)
    }

    /// Commits or rolls back, and returns the result for the output `own`. `members` has the sink of each output.
    async fn end(&self, applied: Applied, members: &[usize], own: usize) -> Result<Committed, Stop> {
        let ending = self.ending(&applied, members, own)?;
        self.session.execute(if ending == Ending::Written { "COMMIT" } else { "ROLLBACK" }).await?;

        let refused = applied.refused.into_iter().filter(|(place, _)| place.output == own);
        let refused = refused.map(|(place, refusal)| (place.row, refusal)).collect();
        Ok(Committed { ending, refused, suspects: applied.suspects })
    }

    /// Decides whether the transaction may commit. It may not if a sink that fails has a refused row.
    fn ending(&self, applied: &Applied, members: &[usize], own: usize) -> Result<Ending, Stop> {
        let session = self.session;

        // Without markers, a row that can wait needs the others to be committed, and is then written on its own.
        let stops = applied.refused.iter().filter(|(place, refusal)| {
            session.sink(members[place.output]).fails && (self.commit.id.is_some() || !refusal.can_wait)
        });
        let Some((place, _)) = stops.min_by_key(|(place, _)| place.output != own) else { return Ok(Ending::Written) };
        if place.output == own {
            return Ok(Ending::RolledBack);
        }

        // The task that has the row reports it.
        let member = members[place.output];
        let id = &session.sink(member).id;
        let cause = format!("the rows are held because the sink `{id}` has stopped at a row of the same commit");
        Err(Stop::Held(session.cannot_write(member, &cause)))
    }

    /// Waits until no other task of the group is committing.
    async fn lock_group(&self, id: &CommitId) -> Result<(), SinkError> {
        let session = self.session;
        // A frozen holder is usually ended by its own successor, but that task may be the one that waits here. The
        // limit leaves time to read from the checkpoint store.
        session.execute(&format!("{END_IF_ABANDONED}; SET LOCAL idle_in_transaction_session_timeout = '60s'")).await?;

        let name = format!("group {} {}", id.lineage(), self.stored_names().into_iter().min().unwrap_or_default());
        let mut attempts = 0;
        while !Markers::try_lock(session.client(), &name).await.map_err(|error| session.failure(OWN, &error))? {
            // The holder reports its own delays.
            self.commit.history.has_progress.store(true, Ordering::Relaxed);
            tokio::time::sleep(POLL.delay_after(attempts)).await;
            attempts += 1;
        }
        Ok(())
    }

    fn stored_names(&self) -> Vec<&str> {
        self.session
            .catalog
            .group
            .members
            .iter()
            .map(|member| self.session.sink(*member).stored_name.as_str())
            .collect()
    }

    /// Returns the other tasks of the group that have uncommitted rows in the checkpoint.
    async fn read_peers(&self, own: &CommitId, all: &StagedOutputs) -> Result<Vec<Peer>, SinkError> {
        let session = self.session;
        let mut peers = Vec::new();

        for (id, mut parts) in all.read::<StagedRows>(own, &self.stored_names()).await? {
            let member = session.candidates.iter().position(|it| it.sink.stored_name == id.component());
            let Some(member) = member.filter(|_| id != *own) else { continue };

            let marker = Marker::new(&id);
            let stored = session.markers(member).get(session.client(), &marker).await;
            if stored
                .map_err(|error| session.failure(member, &error))?
                .is_some_and(|it| it.checkpoint >= marker.checkpoint)
            {
                continue;
            }

            // Asking for the second part also frees a whole output until it is written.
            let has_rows = parts.get(0).await?.is_some_and(|first| !first.is_empty());
            if parts.get(1).await?.is_some() || has_rows {
                peers.push(Peer { member, marker, parts });
            }
        }

        tracing::debug!(tasks = peers.len(), "committing the output of tied tasks too");
        Ok(peers)
    }

    /// Records the commit of one output with its refused rows. Returns `false` if another task has committed it.
    async fn set_marker(&self, marker: &Marker, member: usize, output: usize, applied: &Applied) -> Result<bool, Stop> {
        let session = self.session;
        let waits = !session.sink(member).has_explicit_on_error || self.commit.history.held < SPLIT_PATIENCE;

        let mut refused = Vec::new();
        for (place, refusal) in applied.refused.iter().filter(|(place, _)| place.output == output) {
            if refusal.can_wait && waits {
                return Err(Stop::Held(session.cannot_write(member, &waits_for_other_task(&refusal.reason))));
            }
            refused.push((place.row, refusal.reason.clone()));
        }

        let is_set = session.markers(member).set(session.client(), marker, &refused).await;
        Ok(is_set.map_err(|error| session.failure(member, &error))?)
    }

    async fn write(&self, outputs: &mut [(usize, Output<'_>)]) -> Result<Option<Applied>, Stop> {
        let session = self.session;

        if let Some(result) = self.commit.replaces {
            Box::pin(Comparison { session, result, has_progress: self.commit.history.has_progress }.delete_in_commit())
                .await?;
        }

        let applied = match Box::pin(apply(session, outputs, self.commit.history)).await {
            Err(failed @ Stop::Failed(_)) => return Err(failed),
            applied => applied,
        };

        // A new constraint or policy matters only if it has refused a row, or has changed the effect of a deletion.
        let is_complete = applied.as_ref().is_ok_and(|applied| applied.refused.is_empty());
        let with_constraints = !is_complete || session.sink(OWN).has_net_changes();
        // The write has locked the tables, so they cannot change between this check and the commit.
        if session.is_outdated(with_constraints).await.map_err(|error| session.failure(OWN, &error))? {
            return Ok(None);
        }

        // The repair that has ended the hold may have come after the first rows were refused.
        Ok(Some(applied?).filter(|applied| !(self.commit.was_held && applied.has_suspects)))
    }
}

/// Describes a row that a split tie has refused.
pub(super) fn waits_for_other_task(reason: &str) -> String {
    format!("{reason}; the row waits for rows of another task; {JOIN_HELP}")
}

/// Fails if a later owner of the task has written. The rows are then held, so their sources do not advance.
pub(super) fn check_ownership(ownership: Option<&Ownership>) -> Result<(), SinkError> {
    ownership.map_or(Ok(()), Ownership::check).map_err(Fault::into_retry)
}
