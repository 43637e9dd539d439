//! One member of a stream's consumer group.
//!
//! It first reads the entries that are pending under its name, and then new ones. In between, it claims entries that
//! other members have stopped renewing.
//!
//! Each read of new entries is sent together with the requests that show what it has skipped. A blocking read would be
//! served long after the first of them, so a task waits with `XREAD`, which does not move the group.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{Cmd, FromRedisValue, Value, cmd};
use squall::Timestamp;
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_64;

use super::entries::{self, Entry, FIRST_COUNT, entries_of_read, entry_bytes, items, next_count};
use super::head::Head;
use super::info::{self, ObservedRead, unexpected};
use super::marks::{self, Mark};
use super::trimming::{Cursor, EntryId, Group, Loss, Observation, Progress};
use super::{RedisSourceOptions, Start, failed, owners, replay};
use crate::OnLoss;
use crate::broker::{Backlog, Chunk, Feed, IDLE, MessageId, Replay, Session, Span, Task};
use crate::outage::Fault;

const DEFAULT_CLAIM_AFTER: Duration = Duration::from_secs(10);
const CLAIM_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which a task leaves new entries to the task whose turn it is.
const HEAD_START: Duration = Duration::from_millis(5);
/// The bytes that one check lists for the [`Head`]. That keeps the list well ahead of the reads.
const LISTED_BYTES: usize = 8 * Chunk::BYTES;
/// The ID before all entries.
const BEGINNING: &str = "0-0";

/// The place from which the entries of a read come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// They were delivered before, and have not been acknowledged.
    Pending,
    /// They are consecutive entries that the group had not read.
    New,
}

impl Cursor {
    fn name(options: &RedisSourceOptions) -> (u16, String, String) {
        (options.client.database, options.stream.clone(), options.group.clone())
    }

    fn load(options: &RedisSourceOptions, task: &Task) -> Option<Self> {
        task.cursor::<Self>().filter(|cursor| cursor.name == Self::name(options))
    }
}

pub(super) struct Consumer {
    options: RedisSourceOptions,
    name: String,
    /// A blocking read occupies its connection, so acknowledgements have their own.
    reading: MultiplexedConnection,
    acking: MultiplexedConnection,
    /// The last pending entry that was read again, until none is left.
    recovered: RefCell<Option<String>>,
    claim_at: Cell<Instant>,
    /// The number of entries to read at once. Redis cannot limit a read by size.
    count: Cell<usize>,
    /// The unacknowledged entries that Redis no longer has. The task has a [mark](marks) while there are any.
    deleted: RefCell<HashSet<String>>,
    /// The progress before a read of new entries, until its answer is checked. The task has a mark meanwhile.
    unchecked_read: Cell<Option<Progress>>,
    /// The names of the task's [checked](Mark::Checked) marks. There is one once the session has connected.
    checked: RefCell<Vec<String>>,
    head: RefCell<Head>,
    /// The index of the task.
    task: usize,
}

async fn query<T: FromRedisValue>(connection: &MultiplexedConnection, command: &Cmd) -> Result<T, Fault> {
    command.query_async(&mut connection.clone()).await.map_err(failed)
}

/// Returns the task that gets the first chance to read the entries after `delivered`.
///
/// A new entry wakes all tasks. Without turns, the one nearest to the server would take every entry of a quiet stream,
/// and the others would hold the watermark back.
fn turn(delivered: EntryId, tasks: usize) -> usize {
    (xxh3_64(delivered.to_string().as_bytes()) % tasks as u64) as usize
}

fn count_lost(task: &Task, count: usize) -> Result<(), Fault> {
    if count == 0 {
        return Ok(());
    }
    // One read shows only a part of such a loss, so its size is left to the counter.
    task.lose_own("entries were deleted from the stream before they were processed", count as u64)
}

/// Handles the result of a command that keeps a loss for the next run. Its failure must not prevent this run's report.
fn warn_unless_kept(task: &Task, result: Result<(), Fault>) {
    if let Err(fault) = result {
        task.logger.warn(&format!("the next run may continue after the lost entries: {}", fault.message));
    }
}

/// Returns the argument of `ENTRIESREAD`.
fn entries_read(count: Option<u64>) -> i64 {
    count.map_or(-1, u64::cast_signed)
}

/// Creates the group and the stream if necessary. A group that replaces a deleted one continues where that had been.
async fn create_group(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    task: &Task,
) -> Result<(), Fault> {
    let (stream, None) = info::describe(connection, options).await? else { return Ok(()) };

    // The group reads the entries after this ID.
    let mut start = match crate::start::time(options.start_at, squall::Clock::system().now()).map(Timestamp::millis) {
        Some(millis @ 1..) => EntryId::last_of(millis.cast_unsigned() - 1),
        _ if options.start == Start::Latest => stream.generated,
        _ => EntryId::default(),
    };

    let mut deleted = Cursor::load(options, task);
    if let Some(cursor) = &mut deleted {
        let RedisSourceOptions { stream: key, group, .. } = options;
        task.lose(&format!("the stream `{key}` or its group `{group}` was deleted, so unread entries may be lost"), 0)?;

        // The IDs of a new stream can start again.
        task.forget_counted();
        start = if stream.generated >= cursor.newest { cursor.newest } else { EntryId::default() };
        cursor.progress = None;
        cursor.newest = start;
    }

    // Entries that were deleted from the end of the stream must not look like a loss.
    if !stream.continues_after(start) {
        start = start.max(stream.generated);
    }

    // The count tells other tasks and later runs which entries were already gone.
    let mut create = cmd("XGROUP");
    create.arg("CREATE").arg(&options.stream).arg(&options.group).arg(start.to_string()).arg("MKSTREAM");
    create.arg("ENTRIESREAD").arg(entries_read(stream.passed_at(start)));
    match create.exec_async(&mut connection.clone()).await {
        Err(error) if error.code() != Some("BUSYGROUP") => return Err(failed(error)),
        _ => deleted.inspect(|cursor| task.set_cursor(cursor)),
    };
    Ok(())
}

impl Consumer {
    fn claim_after(&self) -> Duration {
        self.options.claim_after.unwrap_or(DEFAULT_CLAIM_AFTER)
    }

    /// Starts a command whose first arguments are the stream and the group.
    fn command(&self, name: &str) -> Cmd {
        let mut command = cmd(name);
        command.arg(&self.options.stream).arg(&self.options.group);
        command
    }

    fn progress(&self, task: &Task) -> Option<Progress> {
        Cursor::load(&self.options, task).and_then(|cursor| cursor.progress)
    }

    fn save(&self, task: &Task, progress: Progress) {
        let name = Cursor::name(&self.options);
        task.set_cursor(&Cursor { name, progress: Some(progress), newest: progress.delivered });
    }

    /// Applies `on_loss`. A loss of unknown size counts as one entry.
    fn report(&self, task: &Task, loss: Loss) -> Result<(), Fault> {
        let stream = &self.options.stream;
        let (cause, count) = match loss {
            Loss::Trimmed(count) => {
                (format!("{count} entries were trimmed from the stream `{stream}` before they were read"), count)
            }
            Loss::Deleted => (format!("entries were deleted from the stream `{stream}` before they were read"), 1),
            Loss::Unknown => {
                (format!("an unknown number of entries may have been removed from `{stream}` before they were read"), 1)
            }
            Loss::Replaced => (format!("the stream `{stream}` was replaced, or has lost its end"), 0),
            Loss::RolledBack => {
                let cause = format!(
                    "the stream `{stream}` and its group have returned to an earlier state, so entries may be lost or \
                     repeated"
                );
                (cause, 1)
            }
        };
        task.lose(&cause, count)?;

        if matches!(loss, Loss::Replaced | Loss::RolledBack) {
            task.forget_counted();
        }
        Ok(())
    }

    /// Looks for a loss without moving the group. Also returns `true` if there are unread entries.
    async fn check_group(&self, task: &Task) -> Result<(Progress, bool), Fault> {
        let is_new_list = self.head.borrow().is_empty();
        let mut observation = info::observe(&self.reading, &self.options).await?;
        if self.list_head(&observation).await? {
            // The list must be older than the observation, or it could lack the first entry.
            observation = info::observe(&self.reading, &self.options).await?;
        }

        // The source creates a missing stream, so a mistyped key causes no error.
        let is_unused = observation.stream.added == 0;
        let doubt = is_unused.then(|| format!("the stream `{}` has never had an entry", self.options.stream));
        task.health.set_doubt(doubt.as_deref());

        let (progress, loss) = observation.compare(self.progress(task), &self.head.borrow());
        self.head.borrow_mut().advance(&observation);
        if let Some(loss) = loss {
            // An older list may hold the deleted entries.
            if !is_new_list {
                self.head.borrow_mut().clear();
            }
            self.report(task, loss)?;
        }

        self.save(task, progress);
        Ok((progress, observation.stream.continues_after(progress.delivered)))
    }

    /// Extends the [`Head`] if it needs more entries. Returns `true` if it did.
    async fn list_head(&self, observation: &Observation) -> Result<bool, Fault> {
        let mut count = self.count.get();
        let mut listed = 0;

        while listed < LISTED_BYTES {
            let Some(after) = self.head.borrow().continues_at(observation) else { break };
            let mut list = cmd("XREAD");
            list.arg("COUNT").arg(count).arg("STREAMS").arg(&self.options.stream).arg(after.to_string());
            let entries = entries_of_read(query(&self.reading, &list).await?)?;
            if entries.is_empty() {
                break;
            }

            let length = entries.len();
            let mut bytes = 0;
            for (id, fields) in entries {
                self.head.borrow_mut().push(EntryId::parse(&id).ok_or_else(unexpected)?);
                bytes += entry_bytes(fields);
            }
            count = next_count(count, length, bytes);
            listed += bytes;
        }
        Ok(listed > 0)
    }

    /// Applies `on_loss` to everything that has happened since an earlier session.
    async fn check_at_start(&self, task: &Task) -> Result<(), Fault> {
        let marks = marks::find(&self.reading, &self.options, task).await?;
        let has_position = Cursor::load(&self.options, task).is_some();
        let checked = marks::checked(&marks);
        if !has_position && let Some(progress) = checked {
            self.save(task, progress);
        }

        // A server that rolls back also ends the connection, so one check for each session is enough.
        if let Some(before) = self.progress(task)
            && info::observe(&self.reading, &self.options).await?.has_rolled_back(before, checked)
        {
            self.report(task, Loss::RolledBack)?;
        }

        let (progress, _) = self.check_group(task).await?;
        self.check_marks(task, marks, progress.has_gap()).await?;
        self.mark_checked(task).await?;

        if !has_position && checked.is_none() && task.index == 0 {
            self.warn_of_first_run(task, progress);
        }
        Ok(())
    }

    /// Tells that nothing is known of earlier runs. A first run cannot be told from one whose group was deleted.
    fn warn_of_first_run(&self, task: &Task, progress: Progress) {
        let RedisSourceOptions { stream, group, on_loss, .. } = &self.options;
        let message = format!(
            "the source has no saved position in `{stream}`, and the group `{group}` has no record of it, so input \
             that was removed before now may be lost without a report; unless this is the first run, check for \
             missing rows"
        );

        if *on_loss == OnLoss::Fail || progress.has_removals() {
            task.logger.warn(&message);
        } else {
            task.logger.info(&message);
        }
    }

    /// Records the task's progress in the group, for a later run that has no saved position.
    async fn mark_checked(&self, task: &Task) -> Result<(), Fault> {
        let Some(progress) = self.progress(task) else { return Ok(()) };
        let name = Mark::Checked(progress).name(self.task);

        // The group must have a mark at all times, so the new one comes first.
        let old = self.checked.replace(vec![name.clone()]);
        if !old.contains(&name) {
            marks::set(&self.acking, &self.options, &name).await?;
        }
        for old in old.iter().filter(|old| **old != name) {
            marks::clear(&self.acking, &self.options, old).await?;
        }
        Ok(())
    }

    /// Applies `on_loss` to the marks that an earlier session has left. `has_gap` tells that a loss ahead of the group
    /// has been reported.
    async fn check_marks(&self, task: &Task, marks: Vec<(String, Mark)>, has_gap: bool) -> Result<(), Fault> {
        for (name, mark) in marks {
            match mark {
                Mark::Trimmed => {
                    let stream = &self.options.stream;
                    let cause =
                        format!("entries were deleted from the stream `{stream}` before they were acknowledged");
                    task.lose_own(&cause, 1)?;
                }
                Mark::Reading(_) if has_gap => {}
                Mark::Reading(progress) => self.check_unanswered_read(task, progress).await?,
                Mark::Checked(_) => {
                    self.checked.borrow_mut().push(name);
                    continue;
                }
            }
            marks::clear(&self.reading, &self.options, &name).await?;
        }
        Ok(())
    }

    /// Applies `on_loss` to the gap that a read from `progress` may have skipped.
    async fn check_unanswered_read(&self, task: &Task, progress: Progress) -> Result<(), Fault> {
        let observation = info::observe(&self.reading, &self.options).await?;
        if observation.may_have_skipped(progress, &self.head.borrow()) {
            self.report(task, Loss::Unknown)?;
        }
        Ok(())
    }

    /// Returns the command that reads this consumer's pending entries after an ID, or new entries if it is `>`.
    fn read_group(&self, after: &str) -> Cmd {
        let mut command = cmd("XREADGROUP");
        command.arg("GROUP").arg(&self.options.group).arg(&self.name).arg("COUNT").arg(self.count.get());
        command.arg("STREAMS").arg(&self.options.stream).arg(after);
        command
    }

    /// Waits until the stream has an entry after `id`. Returns `false` if it has none at the deadline.
    async fn wait_for_entry(&self, id: EntryId, deadline: Instant) -> Result<bool, Fault> {
        // The limit 0 would mean none.
        let millis = deadline.saturating_duration_since(Instant::now()).as_millis().max(1) as u64;

        let mut wait = cmd("XREAD");
        wait.arg("COUNT").arg(1).arg("BLOCK").arg(millis).arg("STREAMS").arg(&self.options.stream).arg(id.to_string());
        Ok(!items(query(&self.reading, &wait).await?).is_empty())
    }

    /// Reads new entries, and applies `on_loss` to those that have disappeared since the group had `progress`.
    async fn read_new(&self, task: &Task, progress: Progress) -> Result<Vec<Entry>, Fault> {
        let mark = Mark::Reading(progress).name(self.task);
        let set_mark = marks::command(&self.options, &mark);
        self.unchecked_read.set(Some(progress));
        let ObservedRead { answer, before, after } =
            info::observe_read(&self.reading, &self.options, set_mark, self.read_group(">")).await?;
        let entries = entries_of_read(answer)?;

        let (mut progress, loss) = before.compare(Some(progress), &self.head.borrow());
        if let Some(loss) = loss {
            self.head.borrow_mut().clear();
            if self.options.on_loss == OnLoss::Fail && !entries.is_empty() {
                self.move_back(task, before.group).await;
            }
            self.report(task, loss)?;
        }

        if let Some((last, _)) = entries.last() {
            let last = EntryId::parse(last).ok_or_else(unexpected)?;
            progress = progress.after_read(entries.len() as u64, last, &after);
            task.health.set_doubt(None);
        }
        self.save(task, progress);

        // The entries may be trimmed once they are acknowledged, and the mark would then show a loss.
        marks::clear(&self.reading, &self.options, &mark).await?;
        self.unchecked_read.set(None);
        Ok(entries)
    }

    /// Moves the group back before a gap that a read has skipped, so that the next run can count the loss.
    ///
    /// The entries of that read stay pending, because another task may have them by now.
    async fn move_back(&self, task: &Task, to: Group) {
        let mut command = cmd("XGROUP");
        command.arg("SETID").arg(&self.options.stream).arg(&self.options.group).arg(to.delivered.to_string());
        command.arg("ENTRIESREAD").arg(entries_read(to.read));

        warn_unless_kept(task, query(&self.reading, &command).await);
    }

    /// Leaves out the pending entries that lie after the group's position. The group was moved back before them, so a
    /// read of new entries returns them again. If the position has advanced meanwhile, a later claim finds them.
    fn without_unread(&self, task: &Task, mut entries: Vec<Entry>) -> Vec<Entry> {
        if let Some(progress) = self.progress(task) {
            entries.retain(|(id, _)| EntryId::parse(id).is_none_or(|id| id <= progress.delivered));
        }
        entries
    }

    /// Takes over entries whose lease has ended. Returns `None` if there are none.
    async fn claim(&self, task: &Task) -> Result<Option<Vec<Entry>>, Fault> {
        let idle = self.claim_after().as_millis() as u64;
        // XAUTOCLAIM also reports deleted entries that are still being processed, so it starts at an abandoned one.
        let mut find = self.command("XPENDING");
        find.arg("IDLE").arg(idle).arg("-").arg("+").arg(self.count.get());
        let abandoned: Vec<(String, String, u64, u64)> = query(&self.reading, &find).await?;
        let Some((first, ..)) = abandoned.first() else { return Ok(None) };
        let mut claim = self.command("XAUTOCLAIM");
        claim.arg(&self.name).arg(idle).arg(first).arg("COUNT").arg(abandoned.len());
        let mut answer = items(query(&self.reading, &claim).await?).into_iter().skip(1);
        let claimed = entries::parse_list(answer.next().ok_or_else(unexpected)?)?;

        let deleted: Vec<String> =
            answer.next().and_then(|ids| redis::from_redis_value(ids).ok()).ok_or_else(unexpected)?;
        let is_counted = |id: &str| EntryId::parse(id).is_some_and(|id| task.has_counted(id.into()));
        let deleted = deleted.iter().filter(|id| !is_counted(id)).count();
        if deleted > 0 && self.options.on_loss == OnLoss::Fail {
            // The mark makes the next run find the same loss.
            warn_unless_kept(task, marks::set(&self.reading, &self.options, &Mark::Trimmed.name(self.task)).await);
        }
        count_lost(task, deleted)?;
        Ok(Some(self.without_unread(task, claimed)))
    }

    async fn next_entries(&self, task: &Task) -> Result<(Vec<Entry>, Origin), Fault> {
        if let Some(after) = self.recovered.take() {
            let entries = entries_of_read(query(&self.reading, &self.read_group(&after)).await?)?;
            let entries = self.without_unread(task, entries);
            if let Some((last, _)) = entries.last() {
                self.recovered.replace(Some(last.clone()));
                return Ok((entries, Origin::Pending));
            }
        }
        while self.claim_at.get() <= Instant::now() {
            match self.claim(task).await? {
                Some(entries) if entries.is_empty() => {}
                Some(entries) => return Ok((entries, Origin::Pending)),
                None => self.claim_at.set(Instant::now() + CLAIM_INTERVAL),
            }
        }

        let deadline = Instant::now() + IDLE;
        loop {
            let (progress, has_unread) = self.check_group(task).await?;
            if !has_unread {
                if !self.wait_for_entry(progress.delivered, deadline).await? {
                    return Ok((Vec::new(), Origin::New));
                }
                if turn(progress.delivered, task.tasks) != task.index {
                    sleep(HEAD_START).await;
                }
            }

            // The topology may have been deactivated during the wait.
            if task.is_paused() {
                return Ok((Vec::new(), Origin::New));
            }

            let entries = self.read_new(task, progress).await?;
            if !entries.is_empty() || deadline <= Instant::now() {
                return Ok((entries, Origin::New));
            }
        }
    }

    /// Removes entries from [`deleted`](Self::deleted). Returns `true` if they were the last ones.
    fn forget_deleted(&self, ids: &[String]) -> bool {
        let mut deleted = self.deleted.borrow_mut();
        if deleted.is_empty() {
            return false;
        }

        for id in ids {
            deleted.remove(id);
        }
        deleted.is_empty()
    }
}

impl Session for Consumer {
    type Options = RedisSourceOptions;
    /// The entry's ID.
    type Receipt = String;

    const PULLS: bool = true;
    const POSITION_OPTION: &str = replay::OPTION;

    fn server(options: &RedisSourceOptions) -> String {
        options.client.name()
    }

    fn on_loss(options: &RedisSourceOptions) -> OnLoss {
        options.on_loss
    }

    fn id_scope(options: &RedisSourceOptions) -> Option<String> {
        Some(serde_json::json!(Cursor::name(options)).to_string())
    }

    async fn check_history(options: &RedisSourceOptions, history: &Replay) -> Result<(), Fault> {
        replay::check(&options.client.connect().await?, options, history).await
    }

    async fn replay(options: &RedisSourceOptions, feed: &Feed) -> Result<(), Fault> {
        replay::read(options, feed).await
    }

    async fn connect(options: &RedisSourceOptions, task: &Task) -> Result<Self, Fault> {
        let (reading, acking) = (options.client.connect().await?, options.client.connect().await?);
        create_group(&acking, options, task).await?;

        let consumer = Self {
            options: options.clone(),
            name: format!("squall-{}", task.index),
            reading,
            acking,
            recovered: RefCell::new(Some(BEGINNING.to_owned())),
            claim_at: Cell::new(Instant::now()),
            count: Cell::new(FIRST_COUNT),
            deleted: RefCell::default(),
            unchecked_read: Cell::new(None),
            checked: RefCell::default(),
            head: RefCell::default(),
            task: task.index,
        };

        // Pending entries can lie after a gap, so the checks come before they are read.
        consumer.check_at_start(task).await?;
        Ok(consumer)
    }

    async fn read(&self, task: &Task, chunk: &mut Chunk) -> Result<Vec<String>, Fault> {
        let (entries, origin) = task.watch.answer(self.next_entries(task)).await?;
        chunk.has_append_times = entries.iter().all(|(id, _)| EntryId::parse(id).is_some_and(EntryId::is_time));

        let mut receipts = Vec::with_capacity(entries.len());
        let mut buffer = Vec::new();
        let mut deleted = 0;
        let mut skipped_bytes = 0;
        let mut first = None;
        for (text, fields) in entries {
            let id = MessageId::from(EntryId::parse(&text).ok_or_else(unexpected)?);
            if origin == Origin::New && receipts.is_empty() {
                task.check_order(id);
            }

            match fields {
                _ if origin == Origin::Pending && task.has_counted(id) => skipped_bytes += entry_bytes(fields),
                Value::Array(fields) => {
                    entries::push(&self.options, &text, &fields, &mut buffer, chunk);
                    // Other consumers can have entries between two pending ones.
                    let first = if origin == Origin::New { *first.get_or_insert(id) } else { id };
                    chunk.identify(Span { first, last: id });
                }
                _ => deleted += 1,
            }
            receipts.push(text);
        }

        count_lost(task, deleted)?;
        self.count.set(next_count(self.count.get(), receipts.len() - deleted, chunk.bytes() + skipped_bytes));
        Ok(receipts)
    }

    async fn ack(&self, ids: &[String]) -> Result<(), Fault> {
        if self.forget_deleted(ids) {
            marks::clear(&self.acking, &self.options, &Mark::Trimmed.name(self.task)).await?;
        }
        query(&self.acking, self.command("XACK").arg(ids)).await
    }

    async fn backlog(&self, task: &Task) -> Result<Backlog, Fault> {
        if let Some(ownership) = &task.ownership {
            owners::announce(&self.acking, &self.options, &self.name, ownership).await?;
        }

        // The progress must be older than the observation.
        let before = self.progress(task);
        let observation = info::observe(&self.acking, &self.options).await?;

        // Entries that are delivered after the observation lie above both IDs.
        if task.has_checkpoints {
            let next = MessageId(MessageId::from(observation.group.delivered).0.saturating_add(1));
            let pending = info::first_pending(&self.acking, &self.options).await?;
            task.confirm_acks_before(pending.map_or(next, |pending| next.min(pending.into())));
        }

        self.mark_checked(task).await?;
        Ok(Backlog { unread: observation.unread(before), unacked: observation.group.pending })
    }

    async fn count(&self, task: &Task) -> Result<Backlog, Fault> {
        let observation = info::observe(&self.reading, &self.options).await?;
        Ok(Backlog { unread: observation.unread(self.progress(task)), unacked: observation.group.pending })
    }

    /// Checks a read that the stop has interrupted. The next run could not tell later trims from a loss.
    async fn check_at_stop(&self, task: &Task, _: &[String]) -> Result<(), Fault> {
        if let Some(progress) = self.unchecked_read.get() {
            self.check_unanswered_read(task, progress).await?;
            marks::clear(&self.reading, &self.options, &Mark::Reading(progress).name(self.task)).await?;
        }

        self.mark_checked(task).await
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.claim_after())
    }

    async fn renew(&self, ids: &[String]) -> Result<(), Fault> {
        let renewed: HashSet<String> =
            query(&self.acking, self.command("XCLAIM").arg(&self.name).arg(0).arg(ids).arg("JUSTID")).await?;

        // The others have been deleted. They are lost only if the task ends before they are processed.
        let deleted = Vec::from_iter(ids.iter().filter(|id| !renewed.contains(*id)).cloned());
        if !deleted.is_empty() {
            self.deleted.borrow_mut().extend(deleted);
            marks::set(&self.acking, &self.options, &Mark::Trimmed.name(self.task)).await?;
        }
        Ok(())
    }

    /// Unprocessed entries stay pending, and the next task with this name reads them first.
    async fn close(self, _: &[String]) -> Result<(), Fault> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_task_gets_turns_even_if_ids_have_equal_steps() {
        let turns: HashSet<_> = (0..100).map(|step| turn(EntryId::last_of(step * 1_000), 4)).collect();
        assert_eq!(turns, HashSet::from([0, 1, 2, 3]));
    }
}
