//! Reads whole objects. Each version of an object is a split.
//!
//! A task has one thread that lists objects and one that reads them, so that back-pressure does not hide an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use squall::{
    Column, Discovery, HealthReporter, Next, Source, SourceCollector, SourceSettings, Split, SplitHandle, SpoutContext,
    SpoutDeclarer, SpoutWaker, TopologyBuilder,
};
use squall_formats::{Cursor, DecodeOptions, Decoder, Format, Pushdown};
use squall_types::Backoff;
use tokio::sync::{mpsc, watch};
use xxhash_rust::xxh3::xxh3_64;

use super::copies::Fingerprint;
use super::prefetch::{self, Prefetch};
use super::reading::{Command, Reading};
use super::{Object, Origin};
use crate::backoff::jittered;
use crate::connector::OptionError;
use crate::file::feed::Feed;
use crate::file::lag::Lag;
use crate::file::lane::Listed;
use crate::file::losses::{FileLosses, LossOption};
use crate::file::option_error;
use crate::file::pool::{self, FileSet, Pool, PoolSettings};
use crate::outage::Fault;

/// Returns the delays before a failed request is repeated.
pub(super) fn backoff() -> Backoff {
    jittered(Duration::from_millis(500), Duration::from_secs(2))
}

/// A place in an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Position {
    Start,
    /// A place in a text format, as release 0.2.0 saved it.
    Cursor(Cursor),
    Text(Text),
    /// The number of rows of a Parquet file that were read.
    Row(u64),
    End,
}

/// A place in an object that has a text format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Text {
    pub content: Fingerprint,
    /// The number of first bytes whose records belong to an earlier version.
    pub inherited: u64,
    /// `None` at the end.
    pub cursor: Option<Cursor>,
}

impl Position {
    pub(super) fn is_end(self) -> bool {
        matches!(self, Self::End | Self::Text(Text { cursor: None, .. }))
    }
}

/// The latest list of objects.
#[derive(Clone, Default)]
pub(super) struct Listing {
    /// By split ID.
    objects: Arc<Mutex<BTreeMap<String, Object>>>,
    splits: pool::Listing,
}

impl Listing {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Object>> {
        self.objects.lock()
    }

    fn set(&self, objects: Vec<Object>, lag: &Lag) {
        let objects: BTreeMap<_, _> = objects.into_iter().map(|object| (split_id(&object), object)).collect();
        // The ID changes with the content.
        let split =
            |(id, it): (&String, &Object)| Listed { id: id.clone(), size: it.size, arrived: it.arrived, stamp: 0 };
        let splits = objects.iter().map(split).collect();
        *self.lock() = objects;
        self.splits.set(splits, lag);
    }

    pub(super) fn get(&self, id: &str) -> Option<Object> {
        self.lock().get(id).cloned()
    }

    /// Returns the listed version of the object `name`.
    pub(super) fn named(&self, name: &str) -> Option<Object> {
        self.lock().range(format!("{name}@")..format!("{name}A")).map(|(_, it)| it).find(|it| it.name == name).cloned()
    }

    pub(super) fn len(&self) -> usize {
        self.lock().len()
    }
}

/// A replaced object gets a new ID, and so a position of its own.
fn split_id(object: &Object) -> String {
    let version = format!("{}/{}", object.size, object.version.as_deref().unwrap_or_default());
    format!("{}@{:016x}", object.name, xxh3_64(version.as_bytes()))
}

/// Returns the object name in a split ID.
pub(super) fn name_of(id: &str) -> &str {
    id.rsplit_once('@').map_or(id, |(name, _)| name)
}

/// Validates decoding options, whose format may be Parquet, and returns the columns.
pub(crate) fn check_decoding(options: &DecodeOptions) -> Result<Vec<Column>, Vec<OptionError>> {
    let columns = match options.format {
        Some(Format::Parquet) => Decoder::typed(options, &Pushdown::default()).map(|_| options.fields.columns()),
        _ => options.check(),
    };
    columns.map_err(|errors| errors.into_iter().map(option_error).collect())
}

/// Creates the tasks of a source.
#[derive(Clone)]
pub(crate) struct SourceFactory<O> {
    origin: O,
    /// The time between listings, or `None` to list once.
    follow: Option<Duration>,
    on_loss: LossOption,
    fields: Vec<String>,
    decoder: Decoder,
    is_parquet: bool,
}

impl<O: Origin> SourceFactory<O> {
    pub(crate) fn new(
        origin: O,
        follow: Option<Duration>,
        on_loss: LossOption,
        options: &DecodeOptions,
        pushdown: &Pushdown,
    ) -> Result<Self, OptionError> {
        let columns = check_decoding(options).map_err(|mut errors| errors.swap_remove(0))?;
        let is_parquet = options.format == Some(Format::Parquet);
        let decoder = match is_parquet {
            true => Decoder::typed(options, pushdown).map_err(|mut errors| errors.swap_remove(0)),
            false => Decoder::new(options, pushdown),
        };
        let fields = columns.into_iter().map(|column| column.name).chain(pushdown.precomputed_fields()).collect();
        Ok(Self { origin, follow, on_loss, fields, decoder: decoder.map_err(option_error)?, is_parquet })
    }

    pub(crate) fn add<'a>(
        self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
    ) -> SpoutDeclarer<'a> {
        let (follow, has_event_time) = (self.follow.is_some(), settings.event_time.is_some());
        let pool = PoolSettings { follow, has_event_time, on_loss: self.on_loss };
        let settings = settings.redecoder(self.decoder.redecoder());
        let source = move || ObjectSource { settings: self.clone(), listing: Listing::default(), running: None };
        topology.source(id, settings, move || Pool::new(source(), pool))
    }
}

struct ObjectSource<O> {
    settings: SourceFactory<O>,
    listing: Listing,
    running: Option<Running>,
}

/// Dropping this stops the threads. They are not joined, because a read from a lost mount can block without end.
struct Running {
    feed: Feed<Position>,
    commands: mpsc::UnboundedSender<Command>,
    _stop: watch::Sender<()>,
}

/// Runs `work` on a new thread, until it ends or the sender of `stop` is dropped.
fn spawn<F: Future<Output = ()>>(
    name: &str,
    mut stop: watch::Receiver<()>,
    health: HealthReporter,
    work: impl FnOnce() -> F + Send + 'static,
) -> io::Result<()> {
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(async {
            tokio::select! {
                () = work() => {}
                _ = stop.changed() => {}
            }
        }),
        Err(error) => Fault::invalid(format!("cannot create the source's async runtime: {error}")).report(&health),
    };
    thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

/// Reports a failed request, and waits for `delay`. A wrong setup ends a local run.
pub(super) async fn report(health: &HealthReporter, fault: &Fault, delay: Duration) {
    fault.report(health);
    tokio::time::sleep(delay).await;
}

async fn keep_listing<O: Origin>(
    origin: O,
    follow: Option<Duration>,
    (listing, lag): (Listing, Lag),
    health: HealthReporter,
    waker: SpoutWaker,
) {
    let mut backoff = backoff();
    loop {
        let began = Instant::now();
        let fault = match origin.list().await {
            Ok(objects) if objects.is_empty() && follow.is_none() => {
                Fault { kind: O::INPUT_PROBLEM, ..Fault::setup(origin.no_match()) }
            }
            Ok(objects) => {
                listing.set(objects, &lag);
                backoff.reset();
                health.clear();
                waker.wake();
                let Some(interval) = follow else { return };
                // A long listing is repeated less often, but one that an outage has delayed is no reason to wait.
                let per_object = Duration::from_micros(100) * u32::try_from(listing.len()).unwrap_or(u32::MAX);
                tokio::time::sleep(interval.max(per_object.min(began.elapsed() * 4))).await;
                continue;
            }
            Err(fault) => fault,
        };
        // Listings are billed, so a source that follows keeps to its interval.
        report(&health, &fault, backoff.delay().max(follow.unwrap_or_default())).await;
    }
}

impl<O: Origin> ObjectSource<O> {
    fn command(&self, command: Command) {
        if let Some(running) = &self.running {
            // The thread has gone only after a fatal error, which is already reported.
            let _ = running.commands.send(command);
        }
    }
}

impl<O: Origin> FileSet for ObjectSource<O> {
    const POSITION_BYTES: usize = 180;

    fn listing(&self) -> &pool::Listing {
        &self.listing.splits
    }

    fn lag(&self) -> Option<&Lag> {
        self.running.as_ref().map(|running| &running.feed.lag)
    }

    fn name(id: &str) -> &str {
        name_of(id)
    }

    fn recall(&mut self, id: &str, position: &Position) {
        if let Position::Text(text) = position {
            self.command(Command::Recall(name_of(id).to_owned(), text.content));
        }
    }

    fn start(&self, _: bool) -> Position {
        Position::Start
    }

    fn selects(&self, id: &str) -> bool {
        self.settings.origin.would_list(name_of(id))
    }

    fn find_changed<'a>(&mut self, files: &[(&'a str, &Position)]) -> squall::Result<Option<&'a str>> {
        self.settings.follow = None;

        // The caller's thread has a runtime, on which it cannot wait.
        let origin = &self.settings.origin;
        let list = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(|error| error.to_string())?.block_on(origin.list()).map_err(|fault| fault.message)
        };
        let objects = thread::scope(|scope| scope.spawn(list).join()).map_err(|_| "the listing panicked")??;

        let ids: BTreeSet<_> = objects.iter().map(split_id).collect();
        Ok(files.iter().map(|(id, _)| *id).find(|id| !ids.contains(*id)))
    }

    /// The split of an object finishes by itself.
    fn release(&mut self, _: SplitHandle) {}
}

impl<O: Origin> Source for ObjectSource<O> {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        self.settings.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> squall::Result {
        let SourceFactory { origin, follow, on_loss, decoder, is_parquet, .. } = self.settings.clone();
        let (sender, feed) = Feed::open(&decoder, follow.is_some(), context)?;
        // Commands follow from splits and batches, whose numbers are bounded.
        let (commands, receiver) = mpsc::unbounded_channel();
        let (stop, stopped) = watch::channel(());

        let (lister, listing) = (origin.reporting_to(context.health()), (self.listing.clone(), feed.lag.clone()));
        let (health, waker) = (context.health(), context.waker());
        let list = move || keep_listing(lister, follow, listing, health, waker);
        spawn("squall-list", stopped.clone(), context.health(), list)?;
        let (prefetch, requests) = Prefetch::new();
        if O::DOWNLOADS {
            let health = context.health();
            let origin = origin.reporting_to(health.clone());
            let serve = move || prefetch::serve(origin, requests, health);
            spawn("squall-fetch", stopped.clone(), context.health(), serve)?;
        }
        let reading = Reading {
            prefetch,
            origin: origin.reporting_to(context.health()),
            follow: follow.is_some(),
            losses: FileLosses::new(on_loss, context),
            is_parquet,
            listing: self.listing.clone(),
            sender,
            commands: receiver,
            health: context.health(),
            logger: context.logger(),
            versions: Default::default(),
            backoff: backoff(),
        };
        spawn("squall-read", stopped, context.health(), move || reading.run())?;
        self.running = Some(Running { feed, commands, _stop: stop });
        Ok(())
    }

    fn discover(&mut self) -> squall::Result<Discovery<Position>> {
        let Some(objects) = self.listing.splits.get() else { return Ok(Discovery::pending()) };
        let splits = objects.iter().map(|object| Split::new(&object.id, Position::Start)).collect();
        Ok(if self.settings.follow.is_some() { Discovery::open(splits) } else { Discovery::complete(splits) })
    }

    fn assign(&mut self, split: SplitHandle, id: &str, from: Position) -> squall::Result {
        self.command(Command::Assign(split, id.to_owned(), from));
        if let Some(running) = &mut self.running {
            running.feed.unfinished += 1;
        }
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> squall::Result<Next> {
        Ok(self.running.as_mut().map_or(Next::Wait, |running| running.feed.poll(out)))
    }

    fn pause(&mut self, split: SplitHandle, paused: bool) {
        self.command(Command::Pause(split, paused));
    }

    fn needs_unlisted(&self, id: &str, position: &Position) -> bool {
        // An update may have changed the selection to leave the object out.
        !position.is_end() && self.settings.origin.would_list(name_of(id))
    }

    fn extends_history(&self, _: &str, before: Option<&Position>, after: &Position) -> bool {
        let continues_other_version = matches!(after, Position::Text(text) if text.inherited > 0);
        *after == Position::Start || before.is_some() && !continues_other_version
    }

    fn close(&mut self) {
        self.running = None;
    }
}
