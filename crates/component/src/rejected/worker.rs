//! The task that does a keeper's I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::rejected::{Change, Edit, Index, LossKind, Page, Shelf, Staged, Stamp};
use squall_types::topology::rebuild::REBUILD;
use tokio::time::{Instant, sleep, sleep_until};

use super::keeper::{Keeper, Resumption, STAGE_BYTES};
use super::log::{BACKOFF, Log, Operation};
use super::replayed::read_changes;
use crate::store::StoreError;

/// The interval at which the index is read while it lists records, to learn of requests and of room.
const POLL: Duration = Duration::from_secs(1);
/// The same while it lists none. Only another slot can then add any.
const IDLE_POLL: Duration = Duration::from_secs(30);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// The least time between two writes that no barrier waits for. It bounds the swaps that a flood of bad records causes.
const WRITE_SPACING: Duration = Duration::from_millis(200);
/// The interval at which lanes are woken while they hold acks, so that they can keep their roots from timing out.
const REMIND: Duration = Duration::from_secs(1);

impl Keeper {
    /// Stores the slot's changes and finds the records to resend. Never returns.
    pub async fn run(self) {
        self.until(|progress| progress.is_started).await;
        tokio::join!(self.serve(), self.remind());
    }

    async fn serve(&self) {
        let log = self.open().await;
        let mut worker = Worker { keeper: self, log, poll_at: Instant::now(), written_at: None };
        worker.recover().await;

        loop {
            worker.save().await;
            worker.commit().await;
            worker.poll().await;
            worker.publish_room();
            if worker.offer().await {
                continue;
            }

            tokio::select! {
                biased;
                () = self.0.work.notified() => {}
                () = sleep_until(worker.poll_at) => {}
            }
        }
    }

    async fn remind(&self) {
        if self.has_checkpoints() {
            return;
        }
        loop {
            self.until(|progress| progress.is_awaited).await;
            sleep(REMIND).await;
            self.wake_tasks();
        }
    }

    /// Records the result of an attempt. Returns `None`, after a delay, if it must be repeated.
    async fn check<T>(&self, result: Result<T, StoreError>, failures: u32) -> Option<T> {
        self.0.state.lock().error = result.as_ref().err().cloned();
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                if failures == 0 {
                    tracing::warn!(%error, "cannot access the rejected records; retrying");
                }
                self.wake_tasks();
                sleep(BACKOFF.delay_after(failures)).await;
                None
            }
        }
    }

    async fn open(&self) -> Log {
        let mut failures = 0;
        loop {
            if let Some(log) = self.check(Log::open(self.0.store.clone()).await, failures).await {
                return log;
            }
            failures = failures.saturating_add(1);
        }
    }
}

struct Worker<'a> {
    keeper: &'a Keeper,
    log: Log,
    poll_at: Instant,
    written_at: Option<Instant>,
}

impl Worker<'_> {
    /// Repeats an operation until it succeeds.
    async fn update(&mut self, operation: Operation<'_>) {
        let mut failures = 0;
        while self.keeper.check(self.log.update(operation).await, failures).await.is_none() {
            failures = failures.saturating_add(1);
            self.try_refresh().await;
        }
        self.poll_at = self.poll_at.min(Instant::now() + POLL);
    }

    /// Reads the index again, but does not make a checkpoint wait long for that.
    ///
    /// This also follows each failure. While a master is down, a file that another slot has replaced gives an error, and
    /// only the new index shows that it is not needed.
    async fn try_refresh(&mut self) {
        if let Ok(Err(error)) = tokio::time::timeout(REFRESH_TIMEOUT, self.log.refresh()).await {
            tracing::debug!(%error, "cannot read the index of rejected records");
        }
    }

    async fn apply_staged(&mut self, staged: Staged) {
        let keeper = self.keeper;
        self.update(Operation::Commit(staged, &keeper.0.topology, keeper.now().micros())).await;
    }

    /// Applies the changes that earlier generations have committed, and drops their others.
    async fn recover(&mut self) {
        let keeper = self.keeper;
        for staged in self.log.index().staged.clone() {
            match outcome(staged.stamp, keeper.0.resumption.as_ref()) {
                Outcome::Open => {}
                Outcome::Committed => self.apply_staged(staged).await,
                Outcome::Undone => self.update(Operation::Edit(&|index| index.staged.retain(|it| *it != staged))).await,
            }
        }

        match self.log.sweep().await {
            Ok(missing) => self.forget(&missing).await,
            Err(error) => tracing::warn!(%error, "cannot check the files of rejected records"),
        }
        if let Some(resumption) = &keeper.0.resumption {
            self.replace(resumption);
            self.adopt(resumption).await;
            // The first checkpoint has the rows that a repeated commit refuses.
            for (stored_name, _) in self.log.index().shelves.iter().filter(|(_, shelf)| shelf.is_writing) {
                keeper.change(stored_name, usize::MAX, Edit::SetWriting(false));
            }
        }

        self.publish_room();
        keeper.0.progress.send_modify(|progress| progress.is_loaded = true);
        keeper.wake_tasks();
    }

    /// Stages the records of a shadow with the generation's first checkpoint.
    async fn adopt(&mut self, resumption: &Resumption) {
        let Some(replayed) = resumption.replayed.as_ref().filter(|it| !it.is_shadow) else { return };
        let stamp = Stamp { checkpoint: resumption.own.checkpoint + 1, ..resumption.own };

        for list in &replayed.lists {
            let mut failures = 0;
            let changes = loop {
                if let Some(changes) = self.keeper.check(read_changes(list, stamp).await, failures).await {
                    break changes;
                }
                failures = failures.saturating_add(1);
            };
            self.update(Operation::Stage(stamp, &changes)).await;
        }
    }

    /// Counts the entries of pages without a file as lost.
    ///
    /// Another writer has usually just replaced such a page. The swap then conflicts, and finds nothing to change.
    async fn forget(&mut self, missing: &[Page]) {
        let now = self.keeper.now().micros();
        let forget = |index: &mut Index| {
            for shelf in index.shelves.values_mut() {
                let lost: u64 =
                    shelf.pages.extract_if(.., |page| missing.contains(page)).map(|page| page.records).sum();
                if lost > 0 {
                    shelf.lose(LossKind::NotKept, lost, now);
                }
            }
        };
        self.update(Operation::Edit(&forget)).await;
    }

    /// Makes the first checkpoint remove the entries of the components that a rebuild or a reset covers.
    fn replace(&self, resumption: &Resumption) {
        let topology = &self.keeper.0.topology;
        let rebuild = REBUILD.get(&topology.topology().config).unwrap_or_default();

        for (stored_name, shelf) in self.log.index().shelves.iter().filter(|(_, shelf)| !shelf.pages.is_empty()) {
            let edit = match topology.index_of_stored(stored_name) {
                Some(component) if resumption.rebuilt.iter().flatten().any(|it| *it == component) => {
                    Edit::Replace { rebuild: rebuild.number, since: rebuild.since }
                }
                // A component that starts empty keeps its ID, and gets a new stored name.
                None if topology.index_of(&shelf.component.as_str().into()).is_some() => {
                    Edit::Replace { rebuild: u64::MAX, since: None }
                }
                _ => continue,
            };
            // No task has this index, so the change waits for the generation's first checkpoint.
            self.keeper.change(stored_name, usize::MAX, edit);
        }
    }

    /// Stores the changes in memory, if any of them is due.
    async fn save(&mut self) {
        let keeper = self.keeper;
        if keeper.is_shadow() {
            return;
        }

        if !keeper.has_checkpoints() && !keeper.is_saved(keeper.ticket()) {
            keeper.0.progress.send_modify(|progress| progress.is_awaited = true);
            if let Some(written_at) = self.written_at.filter(|_| !keeper.is_memory_full()) {
                sleep_until(written_at + WRITE_SPACING).await;
            }
        }

        let (changes, bytes, ticket) = {
            let mut state = keeper.0.state.lock();
            let is_due = std::mem::take(&mut state.is_awaited)
                || state.unsaved_bytes >= STAGE_BYTES
                || state.changes.iter().any(|(checkpoint, _)| checkpoint.is_none());
            if !is_due {
                return;
            }
            (std::mem::take(&mut state.changes), state.unsaved_bytes, keeper.ticket())
        };

        let mut by_checkpoint = BTreeMap::<_, Vec<Change>>::new();
        for (checkpoint, change) in changes {
            by_checkpoint.entry(checkpoint).or_default().push(change);
        }
        for (checkpoint, changes) in by_checkpoint {
            let operation = match checkpoint.zip(keeper.0.resumption.as_ref()) {
                Some((checkpoint, resumption)) => Operation::Stage(Stamp { checkpoint, ..resumption.own }, &changes),
                None => Operation::Apply(&changes, &keeper.0.topology, keeper.now().micros()),
            };
            self.update(operation).await;
        }

        self.written_at = Some(Instant::now());
        {
            // Both sizes change together, so that the store never looks emptier than it is.
            let mut state = keeper.0.state.lock();
            state.unsaved_bytes -= bytes;
            state.stored_bytes = self.log.index().bytes();
            state.has_staged = !self.log.index().staged.is_empty();
            keeper.publish_room(&state);
        }
        keeper.publish_saved(ticket);
        keeper.wake_tasks();
    }

    /// Applies the staged changes of the checkpoints that have committed.
    async fn commit(&mut self) {
        let keeper = self.keeper;
        let Some(resumption) = &keeper.0.resumption else { return };
        let committed = Stamp { checkpoint: keeper.0.state.lock().committed, ..resumption.own };

        for staged in self.log.index().staged.clone() {
            if staged.stamp.is_covered_by(committed) {
                self.apply_staged(staged).await;
            }
        }
        keeper.0.progress.send_modify(|progress| progress.applied = committed.checkpoint);
    }

    /// Reads the index if that is due, and removes the expired pages.
    async fn poll(&mut self) {
        if Instant::now() < self.poll_at {
            return;
        }

        self.try_refresh().await;

        let now = self.keeper.now().micros();
        let limit = self.keeper.0.settings.limit;
        let tidy = |index: &mut Index| {
            index.expire(now);
            index.end_overflow(limit);
        };
        self.update(Operation::Edit(&tidy)).await;

        let has_records = self.log.index().files().next().is_some();
        self.poll_at = Instant::now() + if has_records { POLL } else { IDLE_POLL };
    }

    fn publish_room(&self) {
        if self.keeper.is_shadow() {
            return;
        }

        let was_full = self.keeper.is_store_full();
        {
            let mut state = self.keeper.0.state.lock();
            state.stored_bytes = self.log.index().bytes();
            state.has_staged = !self.log.index().staged.is_empty();
            state.accepts_overflow = self.log.index().accepts_overflow;
            self.keeper.publish_room(&state);
        }
        if was_full != self.keeper.is_store_full() {
            self.keeper.wake_tasks();
        }
    }

    /// Reads the next page for each task that needs one. Returns `true` if there may be more.
    async fn offer(&mut self) -> bool {
        let keeper = self.keeper;
        // A rebuild replaces the entries, and its components take no other rows until it has committed.
        let is_rebuilding = keeper.0.resumption.as_ref().is_some_and(|it| it.rebuilt.is_some())
            && keeper.0.progress.borrow().applied == 0;

        let mut has_read = false;
        let mut has_changed = false;
        for queue in keeper.queues() {
            let stored_name = queue.task.stored_name();
            let shelf = self.log.index().shelves.get(stored_name);
            let before = queue.phase();
            let next = queue.next_page(shelf.unwrap_or(&Shelf::default()), !is_rebuilding, Instant::now());
            has_changed |= queue.phase() != before;
            let Some((page, purpose)) = next else { continue };

            has_read = true;
            match keeper.check(self.log.entries(&page).await, 1).await {
                Some(Some(entries)) => queue.visit(&page, purpose, entries),
                Some(None) => self.forget(&[page]).await,
                None => self.try_refresh().await,
            }
        }

        if has_read || has_changed {
            keeper.wake_tasks();
        }
        has_read
    }
}

/// The fate of staged changes that a slot finds when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// They belong to this generation or a later one.
    Open,
    Committed,
    Undone,
}

/// Decides the fate of staged changes.
///
/// A generation commits nothing before it has settled the changes of earlier ones. So only those that the restored
/// checkpoint covers can be committed and still staged.
pub(super) fn outcome(stamp: Stamp, resumption: Option<&Resumption>) -> Outcome {
    // Without checkpoints, nothing tells. Keeping a record twice is better than losing it.
    let Some(Resumption { own, restored, .. }) = resumption else { return Outcome::Committed };

    if stamp.lineage == own.lineage && stamp.generation >= own.generation {
        Outcome::Open
    } else if restored.is_some_and(|restored| stamp.is_covered_by(restored)) {
        Outcome::Committed
    } else {
        Outcome::Undone
    }
}
