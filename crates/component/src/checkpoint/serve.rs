//! Runs a participant: passes commands to the lanes, transfers their files and combines their reports.

use std::collections::BTreeMap;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use squall_types::{KeyGroup, TaskId, codes};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::format::{Pack, Packer, Part, Places, RunWriter, Section, SectionWriter, TaskEntry};
use super::{Command, LaneReport, Outage, PAUSED_CAUSE, Participant, Report, SealedTask, retry};
use crate::metrics::UserMetricsExt;
use crate::rejected::Keeper;
use crate::store::{Store, StoreError};

/// The number of sections or tasks that a slot uploads at once.
const UPLOADS: usize = 4;
/// The interval at which a slot that is slow to answer a command reports the reason.
const EXPLAIN_EVERY: Duration = Duration::from_secs(2);
/// The interval at which a slot looks for an outage.
const INSPECT_EVERY: Duration = Duration::from_secs(1);

/// The slot's part of the checkpoint in progress.
#[derive(Default)]
struct Saving {
    lanes: usize,
    entries: Vec<TaskEntry>,
    /// The uploaded runs, each in an entry that identifies its task.
    runs: Vec<TaskEntry>,
    places: Places,
    pause_ns: u64,
    unassigned: bool,
    /// Whether [`Report::Passed`] has been sent.
    has_passed: bool,
}

/// Data to upload for the checkpoint in progress. The queue needs no limit, because only one checkpoint runs at a time
/// and queued runs are not copied.
enum Upload {
    Parts(Vec<Part>),
    Runs(Box<SealedTask>),
    /// The slot's rejected records.
    Rejected(Keeper),
    /// The rejected records of a shadow's slot, up to the checkpoint with this number.
    Replayed(Keeper, u64),
    /// Applies the rejected records of the checkpoint with this number, which has committed.
    RejectedCommit(Keeper, u64),
}

/// The result of an [`Upload`].
enum Uploaded {
    Parts(Places),
    /// An entry that identifies the task, and has its runs.
    Runs(Box<TaskEntry>),
    Rejected,
    Replayed(Section),
}

/// The transient errors of uploads.
#[derive(Default)]
struct UploadErrors {
    /// The latest error. It stays until an upload that failed has ended, because a silent store gives errors far apart.
    error: Option<String>,
    /// The number of uploads that wait for room in the store.
    blocked: usize,
}

/// The state of [`Participant::serve`].
#[derive(Default)]
struct Server {
    /// The command that has not been answered yet.
    pending: Option<Command>,
    /// The lanes' saved state. A barrier from another slot can arrive before the command, so lanes may add to this at
    /// any time.
    saving: Saving,
    uploads: VecDeque<Upload>,
    /// The latest value of [`Report::Full`].
    is_full: bool,
    /// The reason, while the state store is waiting for room on the local disk.
    full_disk: Option<String>,
    /// The sinks that have answered the pending command.
    sinks: BTreeSet<TaskId>,
    finished_lanes: usize,
    reported_finished: bool,
    /// The times at which bolts need a checkpoint.
    requests: BTreeSet<Instant>,
    /// The latest value of [`Report::Outage`].
    outage: Outage,
    /// The value of `pending` when the slot last looked for an outage.
    pending_before: Option<Command>,
    /// The place of the output that each sink task has staged last with its checkpoint. Its lane does not
    /// know where the upload has put it.
    staged: BTreeMap<(String, u16), (u64, Section)>,
}

impl Participant {
    /// Executes the coordinator's commands, and sends it reports, until either channel closes.
    ///
    /// The first command must not arrive before the slot has started. Only the first call has an effect.
    pub async fn serve(&self, commands: mpsc::Receiver<Command>, reports: mpsc::Sender<Report>) {
        let Some(lanes) = self.members().reports.take() else { return };
        let download = async {
            let error = self.downloads().run(&**self.store()).await;
            self.fail(format!("{}: cannot restore the checkpoint: {error}", error.code()));
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = download => {}
            () = self.relay(commands, lanes, reports) => {}
        }
    }

    /// Returns `true` if a component has a problem. A fatal one ends a shadow, because no operator can repair that.
    fn has_problem(&self) -> bool {
        let problems = Vec::from_iter(self.members().metrics.iter().filter_map(UserMetricsExt::report));

        if let Some(fatal) = problems.iter().find(|it| it.fatal && self.generation().is_shadow) {
            self.fail(fatal.cause.clone());
        }
        !problems.is_empty()
    }

    async fn relay(
        &self,
        mut commands: mpsc::Receiver<Command>,
        mut lanes: mpsc::UnboundedReceiver<LaneReport>,
        reports: mpsc::Sender<Report>,
    ) {
        let upload_errors = Mutex::default();
        let (mut server, mut uploads) = (Server::default(), FuturesUnordered::new());
        let mut explain_at = Instant::now();
        let mut inspect_at = Instant::now();
        loop {
            while uploads.len() < UPLOADS
                && let Some(next) = server.uploads.pop_front()
            {
                uploads.push(upload(next, self, &upload_errors));
            }
            let requested = server.requests.first().copied();
            // Report a full disk only once the slot runs. The coordinator answers with a command, which would start
            // slots that are still restoring.
            let is_full = upload_errors.lock().blocked > 0 || server.full_disk.is_some() && self.progress().running;
            let changed = (std::mem::replace(&mut server.is_full, is_full) != is_full).then_some(Report::Full(is_full));
            let report = match changed.or_else(|| server.answer(self, uploads.is_empty())) {
                Some(report) => Some(report),
                None => tokio::select! {
                    biased;
                    command = commands.recv() => {
                        let Some(command) = command else { return };
                        if matches!(command, Command::Barrier { .. } | Command::Commit(_) | Command::Close { .. }) {
                            (server.pending, explain_at) = (Some(command), Instant::now() + EXPLAIN_EVERY);
                        }
                        if let (Command::Commit(checkpoint), Some(keeper)) = (command, self.keeper()) {
                            server.uploads.push_back(Upload::RejectedCommit(keeper.clone(), checkpoint));
                        }
                        self.apply(command);
                        None
                    }
                    Some(report) = lanes.recv() => server.receive(self, report),
                    Some(uploaded) = uploads.next() => server.record(self, uploaded),
                    Some(()) = OptionFuture::from(requested.map(sleep_until)) => {
                        let now = Instant::now();
                        server.requests.retain(|at| *at > now);
                        // Send no request after the last barrier. No timer fires then, and the request would delay the
                        // end.
                        (!self.progress().last).then_some(Report::Request)
                    }
                    () = sleep_until(inspect_at), if self.progress().running => {
                        inspect_at = Instant::now() + INSPECT_EVERY;
                        server.inspect(self.has_problem())
                    }
                    () = sleep_until(explain_at), if server.pending.is_some() => {
                        explain_at = Instant::now() + EXPLAIN_EVERY;
                        let error = upload_errors.lock().error.clone().or_else(|| server.full_disk.clone());
                        let error = error.or_else(|| Some(self.keeper()?.error()?.to_string()));
                        Some(server.explain(self, error))
                    }
                },
            };
            if let Some(report) = report
                && reports.send(report).await.is_err()
            {
                return;
            }
        }
    }
}

/// Uploads parts of a section, or a task's new runs.
async fn upload(
    next: Upload,
    participant: &Participant,
    upload_errors: &Mutex<UploadErrors>,
) -> Result<Uploaded, StoreError> {
    let store = &**participant.store();
    let upload = |pack| upload_file(pack, store, upload_errors);
    match next {
        Upload::Parts(parts) => {
            let mut packer = Packer::new(store, upload);
            packer.push(parts).await?;
            packer.finish().await.map(Uploaded::Parts)
        }
        Upload::Runs(task) => {
            let SealedTask { id, task, entry, sealed, allowance, uploaded } = *task;
            let mut writer = RunWriter::new(id, task, store, upload);
            writer.reuses_from = participant.progress().reuses_from;
            let runs = writer.write(sealed, allowance).await?;
            uploaded.add(writer.uploaded as u64);
            if writer.uploaded > 0 {
                tracing::debug!(checkpoint = id.number, task = task.get(), bytes = writer.uploaded, "uploaded state");
                // A large merged run is uploaded over several checkpoints.
                participant.mark_changed();
            }
            Ok(Uploaded::Runs(Box::new(TaskEntry { runs, ..entry })))
        }
        Upload::Rejected(keeper) => {
            keeper.stage().await;
            Ok(Uploaded::Rejected)
        }
        Upload::Replayed(keeper, checkpoint) => {
            let Some(changes) = keeper.take_replayed(checkpoint)? else { return Ok(Uploaded::Rejected) };
            let first_task = participant.members().lanes.iter().map(|lane| lane.head.1.get()).min().unwrap_or(0);

            let mut writer =
                SectionWriter::shared(participant.generation().id(checkpoint), &format!("rejected{first_task}"));
            writer.push(KeyGroup::NONE, &changes);
            let (mut section, parts) = writer.finish_in_files();

            let mut packer = Packer::new(store, upload);
            packer.push(parts).await?;
            packer.finish().await?.apply(&mut section);
            Ok(Uploaded::Replayed(section))
        }
        Upload::RejectedCommit(keeper, checkpoint) => {
            keeper.commit(checkpoint).await;
            Ok(Uploaded::Rejected)
        }
    }
}

/// Uploads a file, and retries while the store is unavailable or full.
async fn upload_file(pack: Pack, store: &dyn Store, upload_errors: &Mutex<UploadErrors>) -> Result<(), StoreError> {
    let mut is_blocked = false;
    let mut has_failed = false;
    let mut record = |error: &StoreError| {
        has_failed = true;
        let is_newly_blocked =
            error.code() == codes::CHECKPOINT_STORE_FULL && !std::mem::replace(&mut is_blocked, true);
        let upload_errors = &mut *upload_errors.lock();
        if is_newly_blocked && upload_errors.blocked == 0 {
            tracing::error!(code = %error.code(), "{PAUSED_CAUSE}: {error}");
        }
        (upload_errors.error, upload_errors.blocked) =
            (Some(error.to_string()), upload_errors.blocked + usize::from(is_newly_blocked));
    };
    let result = retry!(pack.put(store), &mut record);

    let mut upload_errors = upload_errors.lock();
    upload_errors.blocked -= usize::from(is_blocked);
    if has_failed {
        upload_errors.error = None;
    }
    result
}

impl Server {
    /// Returns a report if the slot's outage has changed.
    fn inspect(&mut self, has_problem: bool) -> Option<Report> {
        let is_stuck = self.pending.is_some() && self.pending == self.pending_before;
        self.pending_before = self.pending;

        let outage = match (has_problem, is_stuck) {
            (false, _) => Outage::None,
            (true, false) => Outage::Partial,
            (true, true) => Outage::Total,
        };
        (std::mem::replace(&mut self.outage, outage) != outage).then_some(Report::Outage(outage))
    }

    /// Records a finished upload. Returns a report that must be passed on at once.
    fn record(&mut self, participant: &Participant, uploaded: Result<Uploaded, StoreError>) -> Option<Report> {
        match uploaded {
            Ok(Uploaded::Parts(places)) => self.saving.places.extend(places),
            Ok(Uploaded::Runs(entry)) => self.saving.runs.push(*entry),
            Ok(Uploaded::Rejected) => {}
            Ok(Uploaded::Replayed(section)) => return Some(Report::Rejected(section)),
            Err(error) => participant.fail(format!("{}: {error}", error.code())),
        }
        None
    }

    /// Records a lane's report. Returns a report that must be passed on at once.
    fn receive(&mut self, participant: &Participant, report: LaneReport) -> Option<Report> {
        match report {
            LaneReport::Parts(parts) => self.uploads.push_back(Upload::Parts(parts)),
            LaneReport::Runs(task) => self.uploads.push_back(Upload::Runs(task)),
            LaneReport::Saved { entries, pause_ns, all_assigned } => {
                self.saving.lanes += 1;
                self.saving.entries.extend(entries);
                self.saving.pause_ns = self.saving.pause_ns.max(pause_ns);
                self.saving.unassigned |= !all_assigned;
                if self.saving.lanes == participant.members().lanes.len() {
                    let saved = participant.members().lanes.iter().map(|lane| lane.saved.load(Ordering::Acquire)).max();
                    self.uploads.extend(participant.keeper().cloned().map(|keeper| {
                        match participant.generation().is_shadow {
                            true => Upload::Replayed(keeper, saved.unwrap_or(0)),
                            false => Upload::Rejected(keeper),
                        }
                    }));
                }
            }
            LaneReport::Committed(task) | LaneReport::Closed(task) => _ = self.sinks.insert(task),
            LaneReport::Finished => self.finished_lanes += 1,
            LaneReport::Request => return Some(Report::Request),
            LaneReport::Changed => return Some(Report::Changed),
            LaneReport::Output => return Some(Report::Output),
            LaneReport::RequestAt(at) => _ = self.requests.insert(at),
            LaneReport::FullDisk(cause) => self.full_disk = cause,
            LaneReport::Failed => {
                return participant.failure().map(|(_, cause)| Report::Failed { cause: cause.clone() });
            }
        }
        None
    }

    /// Returns the next report that is complete. A slot that has failed completes nothing.
    fn answer(&mut self, participant: &Participant, uploaded: bool) -> Option<Report> {
        if participant.has_failed() || !participant.progress().running {
            return None;
        }
        let members = participant.members();
        let sources = members.lanes.iter().filter(|lane| lane.inbox.is_none()).count();
        if self.finished_lanes == sources && !std::mem::replace(&mut self.reported_finished, true) {
            return Some(Report::Finished);
        }
        let all_sinks = self.sinks.len() == members.sinks.len();
        let report = match self.pending? {
            Command::Barrier { checkpoint, .. } if uploaded && self.saving.lanes == members.lanes.len() => {
                let Saving { mut entries, runs, places, pause_ns, unassigned, .. } = std::mem::take(&mut self.saving);
                for entry in &mut entries {
                    entry.relocate(&places);
                    self.locate_owed(checkpoint, entry);
                }
                for saved in runs {
                    let is_own = |it: &&mut TaskEntry| it.index == saved.index && it.component == saved.component;
                    entries.iter_mut().find(is_own).expect("a lane reports an entry for each task").runs = saved.runs;
                }
                Report::Saved { checkpoint, entries, pause_ns, all_assigned: !unassigned }
            }
            Command::Barrier { .. } if self.is_full && self.saving.lanes == members.lanes.len() => {
                return (!std::mem::replace(&mut self.saving.has_passed, true)).then_some(Report::Passed);
            }
            Command::Commit(checkpoint) if all_sinks && uploaded => Report::Committed(checkpoint),
            Command::Close { .. } if all_sinks => Report::Closed,
            _ => return None,
        };
        self.pending = None;
        self.sinks.clear();
        Some(report)
    }

    /// Records the place of a task's staged output, or fills it in if the task still owes that output.
    fn locate_owed(&mut self, checkpoint: u64, entry: &mut TaskEntry) {
        if !entry.staged.is_empty() {
            self.staged.insert((entry.component.clone(), entry.index), (checkpoint, entry.staged.clone()));
        }

        for owed in &mut entry.owed {
            let uploaded = self.staged.get(&(entry.component.clone(), owed.index));
            if let Some((_, section)) = uploaded.filter(|(number, _)| *number == owed.checkpoint) {
                owed.staged = section.clone();
            }
        }
    }

    /// Describes the reason why the pending command has no answer yet.
    fn explain(&self, participant: &Participant, store_error: Option<String>) -> Report {
        let (cause, indirect) = match (self.pending, store_error) {
            (Some(Command::Barrier { .. }), Some(error)) if self.is_full => (format!("{PAUSED_CAUSE}: {error}"), false),
            (Some(Command::Commit(_)), Some(error)) if participant.members().sinks.len() == self.sinks.len() => {
                (format!("the store fails: {error}"), false)
            }
            (Some(Command::Barrier { .. }), Some(error)) => (format!("the store fails: {error}"), false),
            (Some(Command::Barrier { checkpoint, .. }), None) => participant
                .slowest_lane(checkpoint)
                .unwrap_or_else(|| ("the checkpoint store is slow".to_owned(), false)),
            _ => {
                let members = participant.members();
                let sink = members.sinks.iter().find(|(_, task)| !self.sinks.contains(task));
                let describe =
                    |(component, task): &_| format!("task {task} of {component} has not committed its output");
                (sink.map_or_else(|| "a task has failed".to_owned(), describe), false)
            }
        };
        tracing::debug!(command = ?self.pending, cause, "a checkpoint is waiting");
        Report::Waiting { cause, indirect }
    }
}
