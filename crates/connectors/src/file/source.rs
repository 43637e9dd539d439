//! The file source and its options.

use std::collections::VecDeque;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{mem, thread};

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use squall::{
    Column, Discovery, Next, OnError, Source, SourceCollector, SourceSettings, Split, SplitHandle, SpoutContext,
    SpoutDeclarer, TopologyBuilder,
};

use squall_formats::{Audit, DecodeOptions, Decoder, Pushdown, SourceOptions};

use super::archive::Originals;
use super::feed::Feed;
use super::identity::{Locator, Position};
use super::lag::Lag;
use super::lister::Lister;
use super::losses::{FileLosses, LossOption};
use super::pool::{FileSet, Listing, Pool, PoolSettings};
use super::reading::{Command, Reading};
use super::rotation::Watcher;
use super::tail::Shared;
use super::{listing, option_error};
use crate::OnLoss;
use crate::connector::{OptionError, SourceConnector, field_names, first_error};
use crate::facts::SourceFacts;

/// Reads records from local files.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(remote = "Self")]
#[schemars(!remote)]
#[non_exhaustive]
pub struct FileSourceOptions {
    /// A file, a folder, or a pattern such as `logs/**/*.jsonl`.
    #[schemars(extend("x-role" = "target"))]
    pub path: PathBuf,
    /// Whether to keep reading as files grow, rotate and appear.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub follow: bool,
    /// The action when a file is lost before it is read to its end. Unless a pipeline file sets it, `Fail` applies only
    /// to some losses.
    #[serde(skip)]
    pub on_loss: OnLoss,
    /// The action when a file is lost before it is read to its end. The default depends on the kind of loss.
    #[serde(default, rename = "on_loss")]
    #[schemars(extend("x-role" = "tuning"))]
    chosen_on_loss: Option<OnLoss>,
    /// With `debezium-json`: the columns that identify a row of the table.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// Whether Debezium's events are those of a table without a `key`. They must then have the whole old row.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub keyless: bool,
    /// The format of the files.
    #[serde(flatten)]
    pub decode: DecodeOptions,
    /// Checks fields that were inferred from a sample. Once it has failed, the source emits no more rows.
    #[doc(hidden)]
    #[serde(skip)]
    pub audit: Option<Arc<Audit>>,
}

impl<'de> Deserialize<'de> for FileSourceOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // This calls the derived function.
        Self::deserialize(deserializer)
            .map(|options| Self { on_loss: options.chosen_on_loss.unwrap_or_default(), ..options })
    }
}

impl FileSourceOptions {
    /// Creates options that read `path` once.
    pub fn new(path: impl Into<PathBuf>, decode: DecodeOptions) -> Self {
        Self {
            path: path.into(),
            follow: false,
            on_loss: OnLoss::Fail,
            chosen_on_loss: None,
            key: Vec::new(),
            keyless: false,
            decode,
            audit: None,
        }
    }

    pub(crate) fn loss_option(&self) -> LossOption {
        LossOption { action: self.on_loss, is_set: self.chosen_on_loss.is_some() }
    }

    /// Creates the source of one task, for code that wraps it.
    ///
    /// # Errors
    /// Returns the first invalid option.
    pub fn source(&self, pushdown: &Pushdown) -> Result<impl Source + use<>, OptionError> {
        self.factory(None, pushdown).map(|make| make())
    }

    fn source_options(&self) -> SourceOptions<'_> {
        let source = SourceOptions::stream().keyed_by(&self.key);
        if self.keyless { source.keyless() } else { source }
    }

    fn factory(
        &self,
        on_error: Option<OnError>,
        pushdown: &Pushdown,
    ) -> Result<impl Fn() -> FileSource + use<>, OptionError> {
        let columns = self.check().map_err(|mut errors| errors.swap_remove(0))?;
        let mut fields = field_names(columns, &self.key);
        fields.extend(self.keyless.then(|| squall::CHANGE.to_owned()));

        let source = self.source_options().on_error(on_error);
        let options = self.decode.for_path(&self.path);
        let decoder = match &self.audit {
            Some(audit) => audit.decoder(&options, pushdown).map_err(first_error)?,
            None => Decoder::for_source(&options, source, pushdown).map_err(first_error)?,
        };
        fields.extend(pushdown.precomputed_fields());

        let (path, follow, on_loss) = (self.path.to_string_lossy().into_owned(), self.follow, self.loss_option());
        Ok(move || FileSource {
            path: path.clone(),
            follow,
            on_loss,
            fields: fields.clone(),
            decoder: decoder.clone(),
            listing: Listing::default(),
            assigned: Vec::new(),
            running: None,
        })
    }
}

impl SourceConnector for FileSourceOptions {
    const TYPE: &'static str = "file";

    fn facts(&self) -> SourceFacts {
        super::facts::source(&self.path.to_string_lossy())
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let columns = self.decode.for_path(&self.path).check_for(self.source_options());
        let columns = columns.map_err(|errors| errors.into_iter().map(option_error).collect::<Vec<_>>());
        #[cfg(feature = "s3")]
        let columns = if self.is_parquet() && self.change_key().is_none() { self.check_parquet() } else { columns };
        let problem = match self.path.to_str() {
            None => "`path` is not UTF-8; rename the file",
            Some("") => "`path` is empty; name a file, a folder or a pattern",
            Some(_) => return columns,
        };
        Err([OptionError::new("path", problem)].into_iter().chain(columns.err().unwrap_or_default()).collect())
    }

    fn is_bounded(&self) -> bool {
        !self.follow
    }

    fn is_replayable(&self) -> bool {
        true
    }

    fn is_single_task(&self) -> bool {
        // One task must see all names of a rotated file, or all changes of a key.
        let path = self.path.to_string_lossy();
        self.follow || self.change_key().is_some() || !(listing::is_pattern(&path) || path.ends_with('/'))
    }

    fn local_path(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn change_key(&self) -> Option<&[String]> {
        (self.keyless || !self.key.is_empty()).then_some(&self.key[..])
    }

    fn precomputes(&self) -> bool {
        self.change_key().is_none()
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        #[cfg(feature = "s3")]
        if self.is_parquet() {
            return self.add_parquet(topology, id, settings, pushdown);
        }
        let (make, has_event_time) =
            (self.factory(settings.explicit_on_error(), pushdown)?, settings.event_time.is_some());
        let pool = PoolSettings { follow: self.follow, has_event_time, on_loss: self.loss_option() };
        let settings = settings.redecoder(make().decoder.redecoder());
        Ok(topology.source(id, settings, move || Pool::new(make(), pool)))
    }
}

struct FileSource {
    path: String,
    follow: bool,
    on_loss: LossOption,
    fields: Vec<String>,
    decoder: Decoder,
    listing: Listing,
    /// The splits that the thread does not know yet. It gets them together, because rotated files move among them.
    assigned: Vec<(SplitHandle, String, Position)>,
    /// Dropping this stops the threads. They are not joined, because a read from a lost mount can block without end.
    running: Option<(Feed<Position>, crossbeam_channel::Sender<Command>, crossbeam_channel::Sender<()>)>,
}

impl FileSource {
    fn command(&self, command: Command) {
        if let Some((_, commands, _)) = &self.running {
            // The thread has gone only after a fatal error, which is already reported.
            let _ = commands.send(command);
        }
    }
}

impl FileSet for FileSource {
    const POSITION_BYTES: usize = 240;

    fn listing(&self) -> &Listing {
        &self.listing
    }

    fn lag(&self) -> Option<&Lag> {
        self.running.as_ref().map(|(feed, ..)| &feed.lag)
    }

    fn recall(&mut self, _: &str, position: &Position) {
        self.command(Command::Recall(*position));
    }

    fn start(&self, has_content: bool) -> Position {
        Position::unopened(has_content)
    }

    fn selects(&self, id: &str) -> bool {
        listing::selects(&self.path, id)
    }

    fn find_changed<'a>(&mut self, files: &[(&'a str, &Position)]) -> squall::Result<Option<&'a str>> {
        self.follow = false;
        Ok(files.iter().find(|(id, end)| !end.is_in(Path::new(id))).map(|(id, _)| *id))
    }

    fn release(&mut self, split: SplitHandle) {
        self.command(Command::Release(split));
    }
}

impl Source for FileSource {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        self.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> squall::Result {
        if self.follow && context.tasks() > 1 {
            return Err(std::io::Error::other("a file source with `follow` needs one task; set `tasks = 1`").into());
        }
        let (sender, feed) = Feed::open(&self.decoder, self.follow, context)?;
        // Commands follow from splits and batches, whose numbers are bounded.
        let (commands, receiver) = crossbeam_channel::unbounded();
        let (decoder, logger) = (self.decoder.clone(), context.logger());
        let reading = Reading {
            shared: Shared {
                decoder,
                logger,
                follow: self.follow,
                losses: FileLosses::new(self.on_loss, context),
                locator: Locator::default(),
                drained: VecDeque::new(),
                originals: Originals::default(),
            },
            watcher: self.follow.then(Watcher::start).transpose()?,
            sender,
            commands: receiver,
            health: context.health(),
        };
        let (stop, stopped) = crossbeam_channel::bounded(0);
        let lister = Lister {
            path: self.path.clone(),
            follow: self.follow,
            listing: self.listing.clone(),
            lag: feed.lag.clone(),
            health: context.health(),
            waker: context.waker(),
        };
        thread::Builder::new().name("squall-list".to_owned()).spawn(move || lister.run(&stopped))?;
        thread::Builder::new().name("squall-file".to_owned()).spawn(move || reading.run())?;
        self.running = Some((feed, commands, stop));
        Ok(())
    }

    fn discover(&mut self) -> squall::Result<Discovery<Position>> {
        let Some(files) = self.listing.get() else { return Ok(Discovery::pending()) };
        let splits = files.iter().map(|file| Split::new(&file.id, Position::default())).collect();
        Ok(if self.follow { Discovery::open(splits) } else { Discovery::complete(splits) })
    }

    fn assign(&mut self, split: SplitHandle, id: &str, from: Position) -> squall::Result {
        self.assigned.push((split, id.to_owned(), from));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> squall::Result<Next> {
        let assigned = mem::take(&mut self.assigned);
        let count = assigned.len();
        if count > 0 {
            self.command(Command::Assign(assigned));
        }
        let Some((feed, ..)) = &mut self.running else { return Ok(Next::Wait) };
        feed.unfinished += count;
        Ok(feed.poll(out))
    }

    fn pause(&mut self, split: SplitHandle, paused: bool) {
        self.command(Command::Pause(split, paused));
    }

    fn needs_unlisted(&self, id: &str, position: &Position) -> bool {
        // An update may have changed `path` to leave the file out.
        position.has_unread && listing::selects(&self.path, id)
    }

    fn extends_history(&self, _: &str, before: Option<&Position>, after: &Position) -> bool {
        match before {
            None => after.inode.is_none(),
            // A last record without a line ending is read a second time if it grows.
            Some(before) if before.unterminated.is_some() => before.cursor == after.cursor,
            // A rotation or a truncation moves back to the start of a file.
            Some(before) => before.cursor.offset <= after.cursor.offset,
        }
    }

    fn close(&mut self) {
        self.running = None;
    }
}
