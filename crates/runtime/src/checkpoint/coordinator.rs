//! Runs the coordinator of a generation: performs the engine's decisions on the channels and the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use squall_component::checkpoint::format::{CheckpointId, Manifest, ResultEntry, ShadowEntry, TaskEntry};
use squall_component::checkpoint::storage::{Claim, ClaimError, Storage};
use squall_component::checkpoint::{
    CheckpointError, Command, Outage, Owing, PAUSED_CAUSE, Report, Retries, TRANSACTION_CAUSE, carry_rejections,
    check_deletions, retry,
};
use squall_component::clock::{Clock, nanos};
use squall_component::store::StoreError;
use squall_engine::checkpoint::{self as protocol, Action, Ended, Event};
use squall_types::cluster::checkpoint_files::{MIN_BUCKET_BYTES, OUTPUT_COMMITTED};
use squall_types::result::RESULT;
use squall_types::topology::rebuild::REBUILD;
use squall_types::topology::{Checked, Checkpoints};
use squall_types::{Timestamp, codes};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::Instrument as _;

use super::CheckpointStats;
use super::cleanup::{Backlog, Cleanup, Committed};
use super::splits::Unassigned;
use super::stats::extension_warning;

/// A checkpoint is late after this long, or after three intervals if that is longer.
const LATE_AFTER: Duration = Duration::from_secs(10);
/// The interval between deletions of old files while the store is full or deletions fail. Normally a commit triggers
/// the deletion, but a full store accepts none, and an idle topology makes few.
const DELETION_RETRY: Duration = Duration::from_secs(2);
/// An idle topology lists its files at this interval, to learn of lost ones while its tasks still have the data.
const IDLE_LISTING: Duration = Duration::from_secs(10);
/// Each file adds this to the interval.
const IDLE_LISTING_PER_FILE: Duration = Duration::from_millis(5);
/// The time that an ending generation spends on deleting old files.
const LAST_DELETION: Duration = Duration::from_secs(2);
/// The interval between the checkpoints of an idle topology. They advance replication slots and renew Kafka's markers.
const IDLE_INTERVAL: Duration = Duration::from_secs(180);

/// Begins the next generation. Retries while the store is unavailable.
///
/// # Errors
/// Fails if the current coordinator has a higher `token`, or the latest checkpoint is damaged or does not fit.
pub async fn claim(storage: &Storage, topology: &Checked, token: u128) -> Result<Claim, CheckpointError> {
    let claim = retry!(storage.claim(topology, token))?;
    let checkpoint = claim.latest().map(|latest| latest.id.number);
    tracing::debug!(generation = claim.generation(), checkpoint, at_rest = claim.is_at_rest(), "claimed a generation");
    Ok(claim)
}

/// The checkpoint in progress.
struct InProgress {
    number: u64,
    /// The time of the barrier, or of the latest progress of a transaction for which it waits.
    began: Instant,
    /// The latest explanation from each participant that has not answered. The flag is set if the participant is only
    /// waiting for another one.
    causes: BTreeMap<usize, (bool, String)>,
}

#[derive(Default)]
struct Shared {
    status: Mutex<(CheckpointStats, Option<InProgress>)>,
    late_after: Duration,
    /// Whether the sinks have committed the output of the checkpoint that the generation restored.
    has_committed_restored: AtomicBool,
    stop: AtomicBool,
    request: AtomicBool,
    changed: Notify,
}

/// Controls and observes a [`Coordinator`].
#[derive(Clone)]
pub struct CoordinatorHandle(Arc<Shared>);

impl CoordinatorHandle {
    /// Ends the generation with a last checkpoint, once all participants are ready. No window is closed.
    pub fn stop(&self) {
        self.0.stop.store(true, Ordering::Release);
        self.0.changed.notify_one();
    }

    /// Begins the next checkpoint as soon as possible.
    pub fn request(&self) {
        self.0.request.store(true, Ordering::Release);
        self.0.changed.notify_one();
    }

    /// Returns the current statistics.
    pub fn stats(&self) -> CheckpointStats {
        let (stats, in_progress) = &*self.status();
        // A stop that waits for a source's transaction, such as a snapshot, counts as late at once. A kill cannot wait
        // that long, and uses this report to end the topology if no output would be lost.
        let delays_stop = |it: &InProgress| {
            self.0.stop.load(Ordering::Acquire) && it.causes.values().any(|it| it.1.starts_with(TRANSACTION_CAUSE))
        };
        let is_late = |it: &&InProgress| it.began.elapsed() >= self.0.late_after || delays_stop(it);
        let late = in_progress.as_ref().filter(is_late).map(|late| {
            let cause =
                late.causes.values().min_by_key(|(indirect, it)| (*indirect, !it.starts_with(TRANSACTION_CAUSE)));
            let cause = cause.map_or("a slot or the checkpoint store is not responding", |(_, cause)| cause);
            // If a checkpoint of this generation has completed, its output is committed, because the next one begins
            // only after that.
            let is_committed = stats.completed > 0 || self.0.has_committed_restored.load(Ordering::Acquire);
            let is_safe = is_committed
                && !stats.has_backlog
                && [PAUSED_CAUSE, TRANSACTION_CAUSE].iter().any(|it| cause.starts_with(it));
            format!("checkpoint {} is late{}: {cause}", late.number, if is_safe { OUTPUT_COMMITTED } else { "" })
        });
        CheckpointStats { late, idle: stats.idle && !stats.has_backlog, ..stats.clone() }
    }

    fn status(&self) -> MutexGuard<'_, (CheckpointStats, Option<InProgress>)> {
        self.0.status.lock()
    }

    /// Records or withdraws the reason why a participant delays the checkpoint in progress.
    fn explain(&self, participant: usize, cause: Option<(bool, String)>) {
        let Some(in_progress) = &mut self.status().1 else { return };
        let previous = in_progress.causes.remove(&participant);
        if cause != previous && cause.as_ref().is_some_and(|(_, cause)| cause.starts_with(TRANSACTION_CAUSE)) {
            in_progress.began = Instant::now();
        }
        in_progress.causes.extend(cause.map(|cause| (participant, cause)));
    }
}

/// Takes the checkpoints of one generation.
pub struct Coordinator {
    claim: Claim,
    topology: Checked,
    topology_version: u64,
    /// The configured interval.
    interval: Duration,
    protocol: protocol::Coordinator,
    commands: Vec<mpsc::Sender<Command>>,
    reports: mpsc::Receiver<(usize, Report)>,
    handle: CoordinatorHandle,
    clock: Clock,
    unassigned: Unassigned,
    /// The tasks that have been saved for the checkpoint in progress.
    entries: Vec<TaskEntry>,
    /// The results of the latest checkpoint.
    results: Vec<ResultEntry>,
    /// Whether the readers of a result wait for every change.
    follows_input: bool,
    all_assigned: bool,
    began_ns: u64,
    /// The longest pause of a lane in the current checkpoint.
    pause_ns: u64,
    /// The participants that have found the store or their disk full.
    full: BTreeSet<usize>,
    /// Whether the sources were told to wait.
    is_paused: bool,
    /// The latest outage that each participant has reported.
    outages: BTreeMap<usize, Outage>,
    /// The participants whose lanes have all passed a barrier.
    passed: BTreeSet<usize>,
    /// The participants whose sinks have committed a checkpoint of this generation.
    committed: BTreeSet<usize>,
    /// The deletion of old files that is in progress. There is at most one.
    deletion: FuturesUnordered<BoxFuture<'static, Result<(), StoreError>>>,
    cleanup: Cleanup,
    backlog: Backlog,
    /// The number of the generation's first checkpoint.
    first: u64,
    /// The round that the next checkpoint records, in a shadow.
    round: Option<ShadowEntry>,
    /// The value that the participants have been told.
    owing: Owing,
}

impl Coordinator {
    /// Creates the coordinator of a claimed generation. Each report comes with its participant's index in `commands`.
    pub fn new(
        claim: Claim,
        topology: &Checked,
        commands: Vec<mpsc::Sender<Command>>,
        reports: mpsc::Receiver<(usize, Report)>,
    ) -> Self {
        let settings = topology.topology().checkpoints.as_ref();
        let interval = settings.map_or(Checkpoints::DEFAULT_INTERVAL, |settings| settings.interval);
        let (clock, latest) = (Clock::system(), claim.next_id().number - 1);
        let mut stats = CheckpointStats { generation: claim.generation(), checkpoint: latest, ..Default::default() };
        if let Some(restored) = claim.latest() {
            let committed_ms = restored.taken_at_ms.saturating_add(restored.duration_ms);
            let age = Duration::from_millis(millis(clock.now()).saturating_sub(committed_ms));
            stats.committed_at = Instant::now().checked_sub(age);
            (stats.bytes, stats.duration) = (restored.bytes, Duration::from_millis(restored.duration_ms));
            (stats.warning, stats.kept) = (claim.size_warning(), claim.kept_warning());
            stats.rebuild = claim.restored().map_or(0, |manifest| manifest.rebuild);
            stats.has_backlog = claim.restored().is_some_and(|it| it.tasks().iter().any(TaskEntry::has_backlog));
        }
        stats.replay = claim.round().and(claim.head_start()).and_then(|it| it.manifest.replay_progress());
        let is_committed = (claim.is_at_rest() || claim.latest().is_none()) && claim.resumed().is_empty();
        let late_after = LATE_AFTER.max(interval.saturating_mul(3));
        Self {
            protocol: protocol::Coordinator::new(commands.len(), latest, nanos(interval))
                .with_idle_interval(nanos(IDLE_INTERVAL)),
            unassigned: Unassigned::of_claim(&claim, topology),
            first: latest + 1,
            round: claim.round().cloned(),
            owing: Owing::Nothing,
            handle: CoordinatorHandle(Arc::new(Shared {
                status: Mutex::new((stats, None)),
                late_after,
                has_committed_restored: is_committed.into(),
                request: claim.round().is_some().into(),
                ..Shared::default()
            })),
            results: claim.restored().map_or_default(|manifest| manifest.results.clone()),
            follows_input: topology
                .components()
                .iter()
                .filter_map(|it| RESULT.get(&it.config))
                .any(|it| it.follows_input),
            claim,
            topology: topology.clone(),
            topology_version: 0,
            interval,
            commands,
            reports,
            clock,
            entries: Vec::new(),
            all_assigned: true,
            began_ns: 0,
            pause_ns: 0,
            full: BTreeSet::new(),
            is_paused: false,
            outages: BTreeMap::new(),
            passed: BTreeSet::new(),
            committed: BTreeSet::new(),
            deletion: FuturesUnordered::new(),
            cleanup: Cleanup::default(),
            backlog: Backlog::default(),
        }
    }

    /// Sets the topology version that manifests record. It is 0 in a local run.
    #[must_use]
    pub fn topology_version(self, topology_version: u64) -> Self {
        Self { topology_version, ..self }
    }

    /// Returns a handle to the coordinator.
    pub fn handle(&self) -> CoordinatorHandle {
        self.handle.clone()
    }

    /// Runs until the last checkpoint is committed by all sinks. The future may be dropped at any time.
    ///
    /// # Errors
    /// Fails if a participant fails or disconnects, a newer generation begins, or the store fails permanently. The
    /// caller must then stop all slots before it begins another generation.
    pub async fn run(mut self) -> Result<Ended, CheckpointError> {
        let (mut delete_at, mut reuses_from) = (Instant::now(), 1);
        let mut announced = Outage::None;
        loop {
            if self.handle.0.stop.load(Ordering::Acquire) {
                self.protocol.stop();
            }
            if self.handle.0.request.swap(false, Ordering::AcqRel) {
                self.protocol.report(0, Event::Request);
            }
            // Upload the runs again, or every later checkpoint would refer to the lost file too.
            if self.claim.newest_lost() >= reuses_from {
                reuses_from = self.claim.next_id().number;
                let code = codes::CHECKPOINT_DAMAGED;
                tracing::warn!(%code, "the checkpoint store has lost a file, so all state is uploaded again");
                self.broadcast(Command::Reupload(reuses_from)).await?;
                self.protocol.report(0, Event::Changed);
            }
            // Pause the sources while checkpoints cannot be written, or a failure would have ever more input to repeat.
            if self.is_paused == self.full.is_empty() {
                self.is_paused = !self.is_paused;
                self.broadcast(Command::Pause(self.is_paused)).await?;
            }

            let outage = self.outages.values().copied().max().unwrap_or_default();
            if std::mem::replace(&mut announced, outage) != outage {
                self.broadcast(Command::Outage(outage)).await?;
            }

            if let Some(action) = self.protocol.poll(self.clock.now_ns()) {
                self.set_idle(false);
                let span = tracing::debug_span!("coordinator", generation = self.claim.generation());
                if let Some(ended) = self.perform(action).instrument(span).await? {
                    return Ok(ended);
                }
                continue;
            }
            let deadline = self.protocol.deadline_ns().map(|ns| sleep_until(self.clock.instant(ns)));
            if deadline.is_some() {
                self.set_idle(self.protocol.is_idle());
                self.handle.status().1 = None;
            }

            let next_deletion = self.next_deletion(delete_at).map(sleep_until);
            tokio::select! {
                biased;
                report = self.reports.recv() => {
                    let (participant, report) = report.ok_or_else(disconnected)?;
                    self.receive(participant, report)?;
                }
                () = self.handle.0.changed.notified() => {}
                Some(deleted) = self.deletion.next() => {
                    if deleted.is_err() {
                        delete_at = Instant::now() + DELETION_RETRY;
                    }
                    self.record_deletion(deleted);
                }
                Some(()) = OptionFuture::from(deadline) => {}
                Some(()) = OptionFuture::from(next_deletion), if self.deletion.is_empty() => {
                    delete_at = Instant::now() + DELETION_RETRY;
                    self.deletion.push(Box::pin(self.claim.delete_old_files()));
                }
            }
        }
    }

    /// Returns the time of the next deletion that follows no checkpoint, if one is needed. It is not before `earliest`.
    fn next_deletion(&self, earliest: Instant) -> Option<Instant> {
        if self.is_paused || self.cleanup.is_failing() {
            return Some(earliest);
        }

        // Only the cluster's bucket is checked for damage, and it has only large files.
        let is_on_masters = self.topology.topology().checkpoints.as_ref().is_some_and(|it| it.store.is_default());
        let is_large = self.claim.latest().is_some_and(|latest| latest.bytes >= MIN_BUCKET_BYTES as u64);
        let files = u32::try_from(self.claim.stored_files()).unwrap_or(u32::MAX);
        let needs_listing = is_on_masters && is_large && self.protocol.is_idle();
        needs_listing.then(|| earliest + IDLE_LISTING + IDLE_LISTING_PER_FILE * files)
    }

    /// Records the result of a deletion of old files. The next deletion repeats the work of a failed one.
    fn record_deletion(&mut self, deleted: Result<(), StoreError>) {
        match (&deleted, self.cleanup.is_failing()) {
            (Err(error), false) => tracing::warn!(%error, "cannot delete old checkpoint files; retrying"),
            (Err(error), true) => tracing::debug!(%error, "still cannot delete old checkpoint files"),
            (Ok(()), true) => tracing::info!("old checkpoint files are being deleted again"),
            (Ok(()), false) => {}
        }
        self.cleanup.record(deleted, Instant::now());

        let issue = self.cleanup.issue();
        let previous = std::mem::replace(&mut self.handle.status().0.cleanup, issue.clone());
        if let (None, Some(issue)) = (previous, issue) {
            tracing::warn!(code = %issue.code, "{}; {}", issue.cause, issue.next_step);
        }
    }

    fn set_idle(&self, is_idle: bool) {
        let was_idle = std::mem::replace(&mut self.handle.status().0.idle, is_idle);
        if is_idle && !was_idle {
            tracing::debug!("skipping checkpoints while the topology is idle");
        }
    }

    fn receive(&mut self, participant: usize, report: Report) -> Result<(), CheckpointError> {
        // A participant that passes its first barrier has repeated the commits of the restored checkpoint.
        if matches!(report, Report::Saved { .. } | Report::Passed)
            && self.passed.insert(participant)
            && self.passed.len() == self.commands.len()
        {
            self.handle.0.has_committed_restored.store(true, Ordering::Release);
        }
        let event = match report {
            Report::Failed { cause } => return Err(CheckpointError::Failed(cause)),
            Report::Waiting { cause, indirect } => {
                self.handle.explain(participant, Some((indirect, cause)));
                return Ok(());
            }
            Report::Saved { checkpoint, entries, pause_ns, all_assigned } => {
                // The state store pauses in proportion to its changes, so a longer interval would save it nothing.
                let copying_ns = if entries.iter().all(|entry| entry.state.is_empty()) { 0 } else { pause_ns };
                if self.protocol.report(participant, Event::Saved { checkpoint, pause_ns: copying_ns }) {
                    self.pause_ns = self.pause_ns.max(pause_ns);
                    self.entries.extend(entries);
                    self.all_assigned &= all_assigned;
                    self.handle.explain(participant, None);
                }
                return Ok(());
            }
            Report::Full(is_full) => {
                self.full.remove(&participant);
                self.full.extend(is_full.then_some(participant));
                return Ok(());
            }
            Report::Outage(outage) => {
                self.outages.insert(participant, outage);
                return Ok(());
            }
            Report::Output => {
                self.protocol.output_waits();
                return Ok(());
            }
            Report::Rejected(section) => {
                self.round.iter_mut().for_each(|round| round.rejected.push(section.clone()));
                return Ok(());
            }
            Report::Passed => return Ok(()),
            Report::Ready => Event::Ready,
            Report::Committed(checkpoint) => Event::Committed(checkpoint),
            Report::Request => Event::Request,
            Report::Changed => {
                if self.follows_input {
                    self.protocol.output_waits();
                }
                Event::Changed
            }
            Report::Finished => Event::Finished,
            Report::Closed => Event::Closed,
        };
        if self.protocol.report(participant, event) && matches!(event, Event::Committed(_) | Event::Closed) {
            self.handle.explain(participant, None);
        }

        // Every checkpoint of this generation follows the topology's rebuild.
        if matches!(event, Event::Committed(_))
            && self.round.is_none()
            && self.committed.insert(participant)
            && self.committed.len() == self.commands.len()
        {
            self.handle.status().0.rebuild = REBUILD.get(&self.topology.topology().config).unwrap_or_default().number;
        }
        Ok(())
    }

    /// Performs one step. Returns the reason if the generation has ended.
    async fn perform(&mut self, action: Action) -> Result<Option<Ended>, CheckpointError> {
        tracing::debug!(?action, "starting a checkpoint step");
        let command = match action {
            Action::Start => Command::Start,
            Action::Barrier { checkpoint, last } => {
                (self.began_ns, self.pause_ns, self.all_assigned) = (self.clock.now_ns(), 0, true);
                let in_progress = InProgress { number: checkpoint, began: Instant::now(), causes: BTreeMap::new() };
                self.handle.status().1 = Some(in_progress);
                Command::Barrier { checkpoint, last }
            }
            Action::Publish(checkpoint) => return self.publish(checkpoint).await,
            Action::Commit(checkpoint) => Command::Commit(checkpoint),
            Action::Close(ended) => Command::Close { finished: ended == Ended::Finished },
            Action::End(ended) => {
                retry!(self.claim.set_at_rest(true))?;
                self.handle.status().1 = None;
                if let Ok(deleted) = timeout(LAST_DELETION, self.claim.delete_old_files()).await {
                    self.record_deletion(deleted);
                }
                return Ok(Some(ended));
            }
        };
        self.broadcast(command).await.map(|()| None)
    }

    async fn broadcast(&mut self, command: Command) -> Result<(), CheckpointError> {
        for index in 0..self.commands.len() {
            if self.commands[index].send(command).await.is_err() {
                return Err(self.first_failure());
            }
        }
        Ok(())
    }

    /// Writes the manifest and swaps the head.
    async fn publish(&mut self, number: u64) -> Result<Option<Ended>, CheckpointError> {
        let is_rebuild = self.claim.restored().is_some_and(|old| old.precedes_rebuild(&self.topology));
        let ends_rebuild = is_rebuild && number == self.first && self.round.is_none();
        if ends_rebuild && self.handle.0.stop.load(Ordering::Acquire) {
            return Err(self.abandon_rebuild().await);
        }

        let mut entries = std::mem::take(&mut self.entries);
        self.unassigned.carry_over(&mut entries, self.all_assigned);
        if let Some(head_start) = self.claim.head_start().filter(|_| ends_rebuild || self.round.is_some()) {
            carry_rejections(&mut entries, &head_start.manifest);
        }

        let mut manifest = Manifest::new(CheckpointId { number, ..self.claim.next_id() }, &self.topology, entries);
        manifest.topology_version = self.topology_version;
        manifest.taken_at_ms = millis(self.clock.timestamp(self.began_ns));
        manifest.duration_ms = (self.clock.now_ns() - self.began_ns) / 1_000_000;
        let restored_version = self.claim.restored().map_or(0, |old| old.topology_version);
        if let Some(round) = &self.round {
            manifest.shadow = Some(Box::new(round.clone()));
        } else {
            manifest.list_results(&self.topology, &self.results, restored_version, ends_rebuild);
        }
        self.results.clone_from(&manifest.results);

        if ends_rebuild || self.round.is_some() && !manifest.is_behind() {
            check_deletions(&manifest, &self.topology)?;
        }

        // A replay reports the positions of splits that no task has taken over yet.
        if ends_rebuild {
            self.unassigned = Unassigned::of(manifest.tasks().iter());
        }

        self.commit(&manifest).await?;
        self.record_commit(&manifest);

        let owing = Owing::of(&manifest);
        if std::mem::replace(&mut self.owing, owing) != owing {
            self.broadcast(Command::Owing(owing)).await?;
        }

        if self.round.is_none() {
            return Ok(None);
        }
        if manifest.is_behind() {
            self.handle.request();
            return Ok(None);
        }

        self.deletion.clear();
        if let Ok(deleted) = timeout(LAST_DELETION, self.claim.delete_old_files()).await {
            self.record_deletion(deleted);
        }
        Ok(Some(Ended::Stopped))
    }

    /// Updates the statistics and the schedule after a checkpoint has become durable.
    fn record_commit(&mut self, manifest: &Manifest) {
        let number = manifest.id.number;
        let handle = self.handle.clone();
        handle.explain(usize::MAX, None);

        let stats = &mut handle.status().0;
        stats.has_backlog = manifest.tasks().iter().any(TaskEntry::has_backlog) && self.round.is_none();
        stats.replay = manifest.replay_progress();
        stats.history = super::stats::history(manifest, &self.topology);
        (stats.checkpoint, stats.completed, stats.bytes) = (number, stats.completed + 1, manifest.bytes());
        (stats.committed_at, stats.warning) = (Some(Instant::now()), self.claim.size_warning());
        stats.duration = Duration::from_nanos(self.clock.now_ns() - self.began_ns);
        stats.pause = Duration::from_nanos(self.pause_ns);
        let effective = Duration::from_nanos(self.protocol.effective_interval_ns());
        let extended = extension_warning(self.interval, effective, stats.pause);
        if let Some(issue) = extended.as_ref().filter(|_| stats.extended.is_none()) {
            tracing::warn!(code = %issue.code, "{}; {}", issue.cause, issue.next_step);
        }
        stats.extended = extended;
        tracing::debug!(checkpoint = number, bytes = stats.bytes, duration = ?stats.duration, pause = ?stats.pause, "committed a checkpoint");
        self.protocol.published();
        self.protocol.stretch(nanos(self.claim.least_interval()));
        if let Some(least) = self.claim.early_interval() {
            self.protocol.allow_early(nanos(least), manifest.new_bytes(), self.pause_ns);
        }

        let is_due = self.backlog.add(Committed {
            number,
            bytes: stats.bytes,
            new_bytes: manifest.new_bytes(),
            has_run_files: !manifest.run_files().is_empty(),
            is_idle: self.protocol.is_idle(),
            stored_files: self.claim.stored_files(),
        });
        if is_due && self.deletion.is_empty() {
            self.backlog = Backlog::default();
            self.deletion.push(Box::pin(self.claim.delete_old_files()));
        }
    }

    /// Withholds the checkpoint of a rebuild until the stop times out, as it does during the replay.
    ///
    /// The stop may be a rollback, which needs the old checkpoint and the old targets.
    async fn abandon_rebuild(&mut self) -> CheckpointError {
        self.handle.explain(usize::MAX, Some((false, format!("{TRANSACTION_CAUSE}: the stop discards the rebuild"))));

        while let Some((_, report)) = self.reports.recv().await {
            if let Report::Failed { cause } = report {
                return CheckpointError::Failed(cause);
            }
        }
        disconnected()
    }

    /// Commits a checkpoint, and retries while the store is unavailable or full.
    async fn commit(&mut self, manifest: &Manifest) -> Result<(), CheckpointError> {
        let mut retries = Retries::default();
        loop {
            let error = match self.claim.commit(manifest).await {
                Err(ClaimError::Store(error)) if !error.is_permanent() => error,
                result => return Ok(result?),
            };
            let is_full = error.code() == codes::CHECKPOINT_STORE_FULL;
            let cause = if is_full { PAUSED_CAUSE } else { "the store fails" };
            self.handle.explain(usize::MAX, Some((false, format!("{cause}: {error}"))));
            if is_full {
                // Pause the sources here. The main loop resumes them.
                if !std::mem::replace(&mut self.is_paused, true) {
                    tracing::error!(code = %error.code(), "{PAUSED_CAUSE}: {error}");
                    self.broadcast(Command::Pause(true)).await?;
                }

                // A deletion that is between two pages of its listing would take the files deleted here for lost.
                self.deletion.clear();
                let deleted = self.claim.delete_old_files().await;
                self.record_deletion(deleted);
            }
            retries.wait(&error).await;
        }
    }

    /// Returns the failure that a participant reported before it disconnected, if any.
    fn first_failure(&mut self) -> CheckpointError {
        while let Ok((_, report)) = self.reports.try_recv() {
            if let Report::Failed { cause } = report {
                return CheckpointError::Failed(cause);
            }
        }
        disconnected()
    }
}

fn disconnected() -> CheckpointError {
    CheckpointError::Failed("the connection to a slot was lost".to_owned())
}

fn millis(at: Timestamp) -> u64 {
    u64::try_from(at.millis()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transaction_makes_a_checkpoint_late_only_when_it_stalls_or_delays_a_stop() {
        let shared = Shared { late_after: LATE_AFTER, has_committed_restored: true.into(), ..Shared::default() };
        let handle = CoordinatorHandle(Arc::new(shared));
        handle.status().1 = Some(InProgress { number: 1, began: Instant::now(), causes: BTreeMap::new() });
        handle.explain(0, Some((false, "another task has not reached the barrier".to_owned())));
        for (records, is_late) in [(1, false), (2, false), (3, false), (3, true), (4, false), (4, true)] {
            handle.explain(1, Some((false, format!("{TRANSACTION_CAUSE}: {records}"))));
            tokio::time::advance(LATE_AFTER * 2 / 3).await;
            assert_eq!(handle.stats().late.is_some(), is_late, "{records}");
        }
        assert!(handle.stats().late.unwrap().contains(OUTPUT_COMMITTED), "a kill would be refused");
        handle.explain(1, Some((false, format!("{TRANSACTION_CAUSE}: 5"))));
        assert_eq!(handle.stats().late, None);
        handle.stop();
        assert!(handle.stats().late.unwrap().contains(OUTPUT_COMMITTED), "a kill would wait for the transaction");
    }
}
