//! Pulls messages from a durable JetStream consumer.
//!
//! Each read is one pull, which ends before the read returns. No message therefore waits in the client, where its lease
//! would not be renewed, and no pull outlives its connection.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use async_nats::jetstream::consumer::pull::{BatchConfig, Config};
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, Info, PullConsumer};
use async_nats::jetstream::stream::{self, ConsumerErrorKind, DiscardPolicy, RetentionPolicy, Stream};
use async_nats::{Message, StatusCode, Subject, jetstream};
use bytes::Bytes;
use futures_util::StreamExt;
use serde_json::Value as Json;
use squall::Timestamp;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::cursor::{Cursor, Predecessors};
use super::delivery::{Delivery, check_status, selection};
use super::link::{Link, closed, failed};
use super::note::Note;
use super::owners::Owners;
use super::replay::{self, Archive};
use super::retention::{Limits, Lost, Observation, Progress, Repeats, StreamState};
use super::unacked::{Acks, Settled, Unacked};
use super::{NatsSourceOptions, Start, permission};
use crate::OnLoss;
use crate::broker::{Backlog, Chunk, Feed, IDLE, MessageId, Replay, Session, Task};
use crate::outage::Fault;

const DEFAULT_ACK_WAIT: Duration = Duration::from_secs(10);
/// A pull is over if the server sends nothing for this long. It does not always report the end.
const PULL_SILENCE: Duration = Duration::from_secs(2);
/// The pause after a pull that the server ended at once, because other pulls wait for the same messages.
const BUSY_PAUSE: Duration = Duration::from_millis(10);
/// [`Watch`](crate::broker::Watch) gives up on a request before the client does.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which a task lets the others connect. They could not tell its messages from a dead task's.
const START_PAUSE: Duration = Duration::from_secs(1);
/// The time for which a stopping task waits for each request that only serves its note.
const NOTE_TIMEOUT: Duration = Duration::from_secs(1);
/// JetStream's error code for a consumer that its stream does not have.
const CONSUMER_NOT_FOUND: u64 = 10_014;

/// The state of the server at one check.
struct Snapshot {
    observation: Observation,
    acks: Acks,
    /// The time at which the consumer was created.
    created: u64,
    /// See [`Limits::oldest`].
    oldest: Option<u64>,
    note: Option<Note>,
    /// Whether the stream can be purged, and also removes acknowledged messages. The two leave the same traces.
    hides_purges: bool,
}

pub(super) struct Puller {
    link: Link,
    context: jetstream::Context,
    stream: Stream<()>,
    consumer: PullConsumer,
    /// See [`Cursor::name`].
    name: String,
    is_filtered: bool,
    on_loss: OnLoss,
    inbox: Subject,
    messages: Mutex<async_nats::Subscriber>,
    /// The time before which nothing is pulled.
    hold: Cell<Option<Instant>>,
    /// `None` outside a cluster.
    owners: Option<Owners>,
    /// `None` until the first check.
    unacked: RefCell<Option<Unacked>>,
    repeats: RefCell<Repeats>,
    last_delivery: Cell<Option<Delivery>>,
    last_acked: Cell<Option<Subject>>,
    /// Whether the session has skipped a loss.
    has_lost: Cell<bool>,
    /// The note to store when the session closes.
    note: Cell<Option<Note>>,
}

/// Returns the start of a new consumer. One that replaces a deleted consumer continues after the messages already read.
fn deliver_policy(options: &NatsSourceOptions, deleted: Option<&Cursor>) -> Result<DeliverPolicy, Fault> {
    let is_latest = options.start == Some(Start::Latest);
    let resumed = deleted.and_then(|it| it.newest.map(|newest| newest + 1).or(is_latest.then_some(it.created)));

    // An age counts from the creation of the first consumer.
    let now = deleted
        .map_or_else(|| squall::Clock::system().now(), |it| Timestamp::from_micros((it.created / 1_000).cast_signed()));
    let since = crate::start::time(options.start_at, now);

    Ok(match resumed.or(since.map(|time| time.micros().unsigned_abs() * 1_000)) {
        Some(nanos) => {
            let start_time = async_nats::datetime::from_nanos(nanos.into());
            DeliverPolicy::ByStartTime { start_time: start_time.map_err(|error| Fault::outage(error.to_string()))? }
        }
        None if is_latest => DeliverPolicy::New,
        None => DeliverPolicy::All,
    })
}

async fn get_or_create_consumer(
    handle: &Stream<()>,
    options: &NatsSourceOptions,
    deliver_policy: DeliverPolicy,
    removed: u64,
) -> Result<PullConsumer, Fault> {
    let (stream, name) =
        (options.stream.as_deref().unwrap_or_default(), options.consumer.as_deref().unwrap_or_default());
    let config = Config {
        durable_name: Some(name.to_owned()),
        description: Some(Note::first_description(removed)),
        filter_subject: options.subject.clone().unwrap_or_default(),
        deliver_policy,
        ack_policy: AckPolicy::Explicit,
        ack_wait: options.ack_wait.unwrap_or(DEFAULT_ACK_WAIT),
        // Each task limits its own messages. The server's default of 1,000 would throttle it.
        max_ack_pending: -1,
        ..Config::default()
    };
    let consumer = Box::pin(handle.get_or_create_consumer(name, config)).await.map_err(|error| {
        let is_setup = match error.kind() {
            ConsumerErrorKind::JetStream(error) => error.code() == 400,
            kind => kind == ConsumerErrorKind::InvalidConsumerType,
        };
        Fault {
            is_setup,
            ..Fault::outage(format!("cannot use the consumer `{name}` of the stream `{stream}`: {error}"))
        }
    })?;
    let found = &consumer.cached_info().config;
    let flaw = if found.ack_policy != AckPolicy::Explicit {
        "does not use explicit acks"
    } else if options.subject.as_ref().is_some_and(|subject| *subject != found.filter_subject) {
        "has a filter other than `subject`"
    } else {
        return Ok(consumer);
    };
    Err(Fault::setup(format!("the consumer `{name}` {flaw}; change it, or choose a new name for `consumer`")))
}

/// Returns `None` if the user may not see the stream.
async fn stream_info(link: &Link, stream: &Stream<()>) -> Result<Option<stream::Info>, Fault> {
    let info = link.if_permitted(Box::pin(stream.get_info()));
    link.guard(async { info.await.transpose().map_err(failed) }).await
}

/// Returns the sequence up to which the stream has removed all messages.
const fn removed_from(stream: &stream::Info) -> u64 {
    stream.state.first_sequence.saturating_sub(1)
}

fn nanos(time: impl Into<SystemTime>) -> u64 {
    time.into().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}

/// Returns `None` for a stream that keeps acknowledged messages. It removes a message only by discarding it.
fn limits_of(stream: &stream::Info) -> Option<Limits> {
    let stream::Info { config, state, .. } = stream;
    if config.retention == RetentionPolicy::Limits {
        return None;
    }

    let exceeds_half = |used: u64, limit: i64| limit > 0 && used > limit.cast_unsigned() / 2;
    let is_half_full = exceeds_half(state.messages, config.max_messages) || exceeds_half(state.bytes, config.max_bytes);
    Some(Limits {
        is_crowded: is_half_full && config.discard == DiscardPolicy::Old,
        max_age: (!config.max_age.is_zero()).then_some(config.max_age.as_nanos() as u64),
        first_stored_at: (state.messages > 0).then(|| nanos(state.first_timestamp)),
    })
}

fn progress_of(info: &Info) -> Progress {
    let delivered = &info.delivered;
    Progress { sequence: delivered.stream_sequence, deliveries: delivered.consumer_sequence, pending: info.num_pending }
}

/// Returns `true` if only this task acknowledges messages, and only once a position after them is durable.
const fn saves_before_acks(task: &Task) -> bool {
    task.has_checkpoints && task.tasks == 1
}

/// Returns `STREAM.CONSUMER`.
fn full_name(options: &NatsSourceOptions) -> String {
    format!("{}.{}", options.stream.as_deref().unwrap_or_default(), options.consumer.as_deref().unwrap_or_default())
}

fn replaced(name: &str) -> String {
    format!("the consumer {name} or its stream was deleted, so its unread messages may be lost")
}

impl Puller {
    async fn info(&self) -> Result<Info, Fault> {
        self.link.guard(async { Box::pin(self.consumer.get_info()).await.map_err(failed) }).await
    }

    /// Returns the saved cursor, unless it belongs to another stream or consumer.
    fn cursor(&self, task: &Task) -> Option<Cursor> {
        task.cursor::<Cursor>().filter(|cursor| cursor.name == self.name)
    }

    /// Returns the tasks that the first check of a session accounts for. After a reconnect, that is the task itself.
    fn predecessors(&self, task: &Task) -> Predecessors {
        let Some(mut saved) = task.saved_cursors::<Cursor>() else {
            return Predecessors { cursors: vec![self.cursor(task)], were_several: task.tasks > 1 };
        };

        for cursor in &mut saved {
            cursor.take_if(|cursor| cursor.name != self.name);
        }
        Predecessors::select(saved, task.index, task.tasks)
    }

    async fn observe(&self, task: &Task) -> Result<Snapshot, Fault> {
        // A removal moves the floor. A recovery must not see that floor without the removal.
        let may_recover = self.unacked.borrow().as_ref().is_none_or(Unacked::is_recovering);
        let earlier = if may_recover { Some(self.info().await?) } else { None };

        let stream = stream_info(&self.link, &self.stream).await?;
        let info = self.info().await?;
        let predecessors = self.predecessors(task);

        let now = task.clock.now().micros().unsigned_abs() * 1_000;
        let limits = stream.as_ref().and_then(limits_of);
        let oldest = limits.and_then(|limits| limits.oldest(now));
        let unsettled_since = predecessors.oldest().or(oldest).unwrap_or_default();
        let may_discard = limits.is_none_or(|limits| limits.may_discard(unsettled_since, now));
        let hides_purges = limits.is_some() && stream.as_ref().is_some_and(|stream| !stream.config.deny_purge);

        let state = stream.map(|stream| StreamState {
            removed: removed_from(&stream),
            last: stream.state.last_sequence,
            may_discard,
        });
        let is_filtered = self.is_filtered;
        let observation =
            Observation { stream: state, consumer: progress_of(&info), is_filtered, is_shared: task.tasks > 1 };

        // A single task counts the messages that return in a recovery, so only the first check relies on the position.
        let is_first_check = self.unacked.borrow().is_none();
        let knows_acks =
            if is_first_check { saves_before_acks(task) && predecessors.cover_acks() } else { task.tasks == 1 };

        let earlier = earlier.as_ref().unwrap_or(&info);
        let acks = Acks {
            consumer: progress_of(earlier),
            floor: earlier.ack_floor.stream_sequence,
            unacked: earlier.num_ack_pending as u64,
            is_filtered,
            removed: state.map(|state| state.removed),
            may_discard: may_discard || knows_acks,
            max_deliveries: u64::try_from(info.config.max_deliver).ok().filter(|it| *it > 0),
        };

        // The configuration, and the note with it, may have been copied from another consumer.
        let note = info.config.description.as_deref().and_then(Note::parse);
        let note = note.filter(|note| observation.progress().follows(note.progress));
        Ok(Snapshot { observation, acks, created: nanos(info.created), oldest, note, hides_purges })
    }

    async fn check_at_start(&self, options: &NatsSourceOptions, task: &Task) -> Result<(), Fault> {
        let predecessors = self.predecessors(task);
        let snapshot = self.check_losses(task).await?;
        let Snapshot { observation, note, .. } = snapshot;

        if task.index == 0 && !task.has_connected.load(Relaxed) {
            self.warn_of_blind_spots(task, &snapshot, &predecessors);
        }

        let is_first = note.is_some_and(|note| note.progress.deliveries == observation.consumer.deliveries);
        let follows_stop = is_first && observation.consumer.deliveries > 0;
        let is_new_task = predecessors.cursors.is_empty();
        if observation.is_shared && (follows_stop || is_new_task) {
            self.hold.set(self.hold.get().max(Some(Instant::now() + START_PAUSE)));
        }

        if observation.stream.is_none() {
            permission::check_without(task, options.on_loss, self.is_filtered)?;
        }
        Ok(())
    }

    /// Warns of the losses that the source cannot detect.
    fn warn_of_blind_spots(&self, task: &Task, snapshot: &Snapshot, predecessors: &Predecessors) {
        let Snapshot { acks, note, hides_purges, .. } = snapshot;
        let name = &self.name;
        let may_have_crashed = acks.consumer.deliveries > note.map_or(0, |note| note.progress.deliveries);

        let sees_purges = saves_before_acks(task) && (predecessors.cover_acks() || !may_have_crashed);
        if *hides_purges && !sees_purges {
            task.logger.warn(&format!(
                "the stream of the consumer {name} removes acknowledged messages, so a purge of a dead task's \
                 messages can look like their acknowledgement, and `on_loss` then does not apply; set the stream's \
                 `deny_purge`"
            ));
        }

        let lacks_position = predecessors.settled().any(|settled| settled.is_none());
        let discarded = acks.discarded(note.map_or(0, |note| note.settled), acks.consumer.sequence);
        if lacks_position && may_have_crashed && discarded > 0 && !self.has_lost.get() {
            task.logger.warn(&format!(
                "the source has no saved position, so it cannot tell whether the messages that the consumer {name} \
                 has delivered were processed before the stream removed them; if an earlier run crashed, check for \
                 missing rows"
            ));
        }
    }

    /// Looks for a loss since the last call, and updates the cursor.
    async fn check_losses(&self, task: &Task) -> Result<Snapshot, Fault> {
        let snapshot = Box::pin(self.observe(task)).await?;
        let Snapshot { observation, created, .. } = snapshot;

        let mut known = self.cursor(task);
        let newest = known.as_ref().and_then(|known| known.newest);
        if known.take_if(|known| !observation.consumer.continues(known.progress, known.created == created)).is_some() {
            task.lose(&replaced(&self.name), 0)?;
            task.forget_counted();
            self.unacked.replace(None);
        }

        let unread = self.lost_unread(&snapshot, known.as_ref());
        let unacked = self.lost_unacked(task, &snapshot);
        Box::pin(self.report(task, unread, unacked)).await?;

        let unacked = self.unacked.borrow();
        let is_recovering = unacked.as_ref().is_some_and(Unacked::is_recovering);
        let earlier = known.and_then(|known| known.oldest).filter(|_| is_recovering);
        task.set_cursor(&Cursor {
            name: self.name.clone(),
            created,
            progress: observation.progress(),
            newest,
            settled: unacked.as_ref().map(Unacked::settled),
            oldest: earlier.or(snapshot.oldest),
            repeats: self.repeats.borrow().unchecked(),
            covers_acks: saves_before_acks(task) && !is_recovering,
            tasks: task.tasks,
        });
        Ok(snapshot)
    }

    /// Counts the messages that were removed before their first delivery.
    fn lost_unread(&self, snapshot: &Snapshot, known: Option<&Cursor>) -> Lost {
        let mut before = known.map_or(snapshot.observation.consumer, |known| known.progress);

        let is_first_check = self.unacked.borrow().is_none();
        if is_first_check {
            let mut inherited = known.map_or(0, |known| known.repeats);
            if let Some(note) = snapshot.note.filter(|note| note.progress.follows(before) && note.progress != before) {
                before = note.progress;
                inherited = 0;
            }
            self.repeats.replace(Repeats::inheriting(inherited));
        }

        self.repeats.borrow_mut().check(snapshot.observation, before)
    }

    /// Counts the messages that were removed after a delivery to an earlier session.
    fn lost_unacked(&self, task: &Task, snapshot: &Snapshot) -> Lost {
        let Snapshot { observation, acks, created, note, .. } = snapshot;
        let mut unacked = self.unacked.borrow_mut();
        let at_most = match &mut *unacked {
            Some(unacked) => unacked.check(acks, Instant::now()),
            None => {
                let mut predecessors = self.predecessors(task);
                for cursor in &mut predecessors.cursors {
                    cursor.take_if(|it| !observation.consumer.continues(it.progress, it.created == *created));
                }

                let inherited = Settled::inherited(&predecessors, *note, acks);
                let (started, lost) = Unacked::start(inherited, *note, observation.is_shared, acks);
                *unacked = Some(started);
                lost
            }
        };

        // They may have been processed after the position was saved, so none is certain to be lost.
        Lost { at_least: 0, at_most }
    }

    /// Applies `on_loss` to the messages that were removed before their first delivery, and to those removed after it.
    async fn report(&self, task: &Task, unread: Lost, unacked: Lost) -> Result<(), Fault> {
        if unread.at_most == 0 && unacked.at_most == 0 {
            return Ok(());
        }
        self.has_lost.set(true);

        // The error stops the other tasks, so this must come before it.
        if self.on_loss == OnLoss::Fail && task.tasks > 1 {
            // A pull that ends meanwhile must not save a position that settles the lost messages.
            self.unacked.replace(None);
            self.update_note(Note::forbid(&self.context, &self.name)).await;
        }

        let removed = |lost: Lost| {
            let bound = if lost.at_least < lost.at_most { "up to " } else { "" };
            format!("{bound}{} messages were removed before the consumer {}", lost.at_most, self.name)
        };
        if unread.at_most > 0 {
            task.lose(&format!("{} read them", removed(unread)), unread.at_least)?;
        }
        if unacked.at_most > 0 {
            task.lose_own(&format!("{} acknowledged them", removed(unacked)), unacked.at_least)?;
        }
        Ok(())
    }

    /// Awaits an update of the note. The user may lack the permission, and the source works without it.
    async fn update_note(&self, update: impl Future<Output = Result<(), Fault>>) {
        if let Ok(Err(fault)) = timeout(NOTE_TIMEOUT, self.link.guard(Box::pin(update))).await {
            tracing::debug!("cannot update the description of the consumer {}: {}", self.name, fault.message);
        }
    }

    /// Records a message of the current pull.
    fn receive(&self, delivery: Delivery) {
        if delivery.is_repeat {
            self.repeats.borrow_mut().add(delivery.number);
        }
        if let Some(unacked) = &mut *self.unacked.borrow_mut() {
            unacked.receive(delivery);
        }
    }

    /// Updates the cursor, which is saved with the messages of the pull.
    fn end_pull(&self, task: &Task, newest: Option<u64>) {
        let Some(mut cursor) = self.cursor(task) else { return };

        if let Some(unacked) = &mut *self.unacked.borrow_mut() {
            unacked.end_pull();
            cursor.settled = Some(unacked.settled());
            cursor.covers_acks = saves_before_acks(task) && !unacked.is_recovering();
        }
        cursor.newest = cursor.newest.max(newest);
        cursor.repeats = self.repeats.borrow().unchecked();
        task.set_cursor(&cursor);
    }

    /// Waits until the server has applied the acknowledgements, which it queues apart from other requests.
    async fn await_acks(&self) {
        let Some(reply) = self.last_acked.take() else { return };

        // After a failure, the note only settles fewer messages.
        let _ = timeout(NOTE_TIMEOUT, Box::pin(self.link.client.request(reply, Bytes::new()))).await;
    }

    async fn pull(&self, task: &Task, chunk: &mut Chunk) -> Result<Vec<Subject>, Fault> {
        let limits = &self.consumer.cached_info().config;
        let limit =
            |own: usize, theirs: i64| usize::try_from(theirs).ok().filter(|it| *it > 0).map_or(own, |it| it.min(own));
        let request = BatchConfig {
            batch: limit(Chunk::MESSAGES, limits.max_batch),
            // The largest message must fit.
            max_bytes: limit(Chunk::BYTES + self.link.client.max_payload(), limits.max_bytes),
            // With both, the server waits for a first message, and ends the pull when it has no more.
            no_wait: true,
            expires: Some(IDLE),
            ..BatchConfig::default()
        };
        let (mut messages, mut replies, count) = (self.messages.lock().await, Vec::new(), request.batch);
        let mut newest = self.cursor(task).and_then(|cursor| cursor.newest);
        chunk.has_append_times = true;
        if let Some(unacked) = &mut *self.unacked.borrow_mut() {
            unacked.begin_pull();
        }
        self.consumer.request_batch(request, self.inbox.clone()).await.map_err(failed)?;
        while replies.len() < count {
            let Ok(message) = timeout(PULL_SILENCE, messages.next()).await else {
                // This tells a lost pull from a server that has stopped answering.
                task.watch.answer(self.info()).await?;
                break;
            };
            match message.ok_or_else(closed)? {
                Message { reply: Some(reply), subject, payload, .. } => {
                    let delivery = Delivery::parse(&reply);
                    if let Some(delivery) = delivery {
                        self.receive(delivery);
                    }

                    let previous = self.last_delivery.replace(delivery);
                    replies.push(reply);

                    // A server that crashes can forget a delivery, and then does not mark the next one as a repeat. While
                    // it repeats others, version 2.9 can do that to its newest message, even within one pull.
                    let may_repeat = |it: &Delivery| it.is_repeat || Some(it.stored_at) <= newest;
                    let repeated = delivery.filter(may_repeat).map(Delivery::id);
                    newest = newest.max(delivery.map(|delivery| delivery.stored_at));
                    if repeated.is_some_and(|id| task.has_counted(id) || chunk.contains(id)) {
                        continue;
                    }

                    chunk.push(&payload, &subject, delivery.map_or_else(|| task.clock.now(), Delivery::time));
                    if let Some(delivery) = delivery {
                        chunk.identify(delivery.span(previous));
                    }
                }
                Message { status, description, .. } => {
                    check_status(status.unwrap_or(StatusCode::OK), &description.unwrap_or_default())?;
                    break;
                }
            }
        }
        self.end_pull(task, newest);
        Ok(replies)
    }

    /// Sends `kind` to the reply subject of each message.
    async fn reply(&self, replies: &[Subject], kind: &'static [u8]) -> Result<(), Fault> {
        let send = async {
            for reply in replies {
                self.link.client.publish(reply.clone(), Bytes::from_static(kind)).await.map_err(failed)?;
            }
            Ok(())
        };
        self.link.guard(send).await
    }
}

impl Session for Puller {
    type Options = NatsSourceOptions;
    /// The message's reply subject.
    type Receipt = Subject;

    const PULLS: bool = true;
    const NEEDS_SAVED_CURSORS: bool = true;
    const POSITION_OPTION: &str = replay::OPTION;

    fn server(options: &NatsSourceOptions) -> String {
        options.client.server()
    }

    fn on_loss(options: &NatsSourceOptions) -> OnLoss {
        options.on_loss
    }

    fn id_scope(options: &NatsSourceOptions) -> Option<String> {
        Some(full_name(options))
    }

    async fn check_history(options: &NatsSourceOptions, history: &Replay) -> Result<(), Fault> {
        Archive::connect(options).await?.check(history).await.map(drop)
    }

    async fn replay(options: &NatsSourceOptions, feed: &Feed) -> Result<(), Fault> {
        replay::read(options, feed).await
    }

    async fn connect(options: &NatsSourceOptions, task: &Task) -> Result<Self, Fault> {
        let link = Link::connect(&options.client).await?;
        let mut context = jetstream::new(link.client.clone());
        context.set_timeout(REQUEST_TIMEOUT);
        let stream = options.stream.as_deref().unwrap_or_default();
        let name = full_name(options);
        let stream = context.get_stream_no_info(stream).await.map_err(failed)?;
        // The client's types leave out `filter_subjects`.
        let request = async {
            Box::pin(context.request(format!("CONSUMER.INFO.{name}"), &Json::Object(Default::default())))
                .await
                .map_err(failed)
        };
        let found: Json = link.guard(request).await?;
        let is_missing = found["error"]["err_code"] == CONSUMER_NOT_FOUND;
        let deleted = task.cursor::<Cursor>().filter(|it| is_missing && it.name == name);
        if deleted.is_some() {
            task.lose(&replaced(&name), 0)?;
            task.forget_counted();
        }
        let policy = deliver_policy(options, deleted.as_ref())?;
        let before = if is_missing { stream_info(&link, &stream).await? } else { None };
        let removed = before.as_ref().map_or(0, removed_from);
        let consumer = link.guard(get_or_create_consumer(&stream, options, policy, removed)).await?;
        if let Some(cursor) = deleted {
            // The new consumer is no further loss.
            task.set_cursor(&Cursor {
                progress: progress_of(consumer.cached_info()),
                settled: None,
                repeats: 0,
                covers_acks: false,
                ..cursor
            });
        }
        let mut subjects = selection(&found["config"]);
        if subjects.is_empty() {
            subjects.clone_from(&consumer.cached_info().config.filter_subject);
        }
        task.set_selection(&subjects);
        let is_filtered = !subjects.is_empty();
        let inbox = Subject::from(link.client.new_inbox());
        let messages = Mutex::new(link.client.subscribe(inbox.clone()).await.map_err(failed)?);
        // Newer messages would overtake those of a task that has died, and make them late.
        let info = consumer.cached_info();
        let must_wait = task.has_event_time && info.num_ack_pending > 0;
        let hold = Cell::new(must_wait.then(|| Instant::now() + info.config.ack_wait + IDLE));
        let owners = match &task.ownership {
            Some(ownership) => Some(Owners::subscribe(&link.client, ownership, &name).await?),
            None => None,
        };
        let puller = Self {
            link,
            context,
            stream,
            consumer,
            name,
            is_filtered,
            on_loss: options.on_loss,
            inbox,
            messages,
            hold,
            owners,
            unacked: RefCell::default(),
            repeats: RefCell::default(),
            last_delivery: Cell::default(),
            last_acked: Cell::default(),
            has_lost: Cell::default(),
            note: Cell::default(),
        };
        Box::pin(puller.check_at_start(options, task)).await?;
        Ok(puller)
    }

    async fn read(&self, task: &Task, chunk: &mut Chunk) -> Result<Vec<Subject>, Fault> {
        if let Some(until) = self.hold.take() {
            sleep_until(until).await;
        }
        let replies = self.link.guard(self.pull(task, chunk)).await?;
        if replies.is_empty() {
            sleep(BUSY_PAUSE).await;
        }
        Ok(replies)
    }

    async fn ack(&self, replies: &[Subject]) -> Result<(), Fault> {
        self.last_acked.set(replies.last().cloned());
        self.reply(replies, b"").await
    }

    async fn backlog(&self, task: &Task) -> Result<Backlog, Fault> {
        if let Some((owners, ownership)) = self.owners.as_ref().zip(task.ownership.as_ref()) {
            self.link.guard(owners.announce(&self.link.client, ownership)).await?;
        }

        let Snapshot { observation, acks, .. } = Box::pin(self.check_losses(task)).await?;
        permission::report(task, observation.stream.is_some(), self.is_filtered);
        task.confirm_acks_before(MessageId(u128::from(acks.floor) + 1));
        Ok(Backlog { unread: acks.consumer.pending, unacked: acks.unacked })
    }

    async fn count(&self, _: &Task) -> Result<Backlog, Fault> {
        let info = self.info().await?;
        Ok(Backlog { unread: info.num_pending, unacked: info.num_ack_pending as u64 })
    }

    fn max_unacked(&self) -> Option<u64> {
        u64::try_from(self.consumer.cached_info().config.max_ack_pending).ok().filter(|limit| *limit > 0)
    }

    async fn check_at_stop(&self, task: &Task, unprocessed: &[Subject]) -> Result<(), Fault> {
        self.await_acks().await;
        let Snapshot { observation, acks, .. } = Box::pin(self.check_losses(task)).await?;

        // The floor passes an unacknowledged message only if that was removed. A message may have arrived twice.
        let gone = acks.removed.unwrap_or(acks.floor);
        let deliveries = unprocessed.iter().filter_map(|reply| Delivery::parse(reply));
        let sequences: BTreeSet<u64> = deliveries.map(|delivery| delivery.sequence).collect();
        let count = sequences.range(..=gone).count() as u64;

        // In a work queue, another task may have acknowledged a message whose lease had ended.
        let lost = Lost { at_least: if acks.may_discard { count } else { 0 }, at_most: count };
        Box::pin(self.report(task, Lost::default(), lost)).await?;

        // The next run may have no position, and would then take the note of an earlier one for the sign of a crash.
        if let Some(unacked) = &*self.unacked.borrow() {
            let reported = gone + 1;
            let handed_back = sequences.range(reported..).next().map_or(u64::MAX, |first| first.saturating_sub(1));
            let settled = unacked.settled_at_stop(&acks).min(handed_back);
            self.note.set(Some(Note { progress: observation.progress(), settled }));
        }
        Ok(())
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.consumer.cached_info().config.ack_wait.max(IDLE))
    }

    async fn renew(&self, replies: &[Subject]) -> Result<(), Fault> {
        self.reply(replies, b"+WPI").await
    }

    async fn close(self, unprocessed: &[Subject]) -> Result<(), Fault> {
        // An open pull would receive the messages that are handed back.
        self.messages.lock().await.unsubscribe().await.map_err(failed)?;
        self.reply(unprocessed, b"-NAK").await?;
        self.info().await?;

        // This comes last, because a refused permission ends the connection.
        if let Some(note) = self.note.get() {
            self.update_note(note.store(&self.context, &self.name, self.has_lost.get())).await;
        }
        Ok(())
    }
}
