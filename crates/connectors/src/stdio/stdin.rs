//! The standard input source.

use std::fs::File;
use std::path::PathBuf;
use std::{io, thread};

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{
    Column, Discovery, Next, ProblemKind, Rewind, Source, SourceCollector, SourceSettings, Split, SplitHandle,
    SpoutContext, SpoutDeclarer, TopologyBuilder,
};
use squall_formats::{DecodeOptions, Decoder, Pushdown, Reader, Step};

use crate::connector::{OptionError, SourceConnector};
use crate::facts::{History, SourceFacts};
use crate::file::feed::{Event, Feed, Sender};
use crate::file::option_error;

/// Reads records from standard input until it ends.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StdinOptions {
    /// The format of the input.
    #[serde(flatten)]
    pub decode: DecodeOptions,
    /// A named pipe to read in place of standard input. Only Rust code can set it.
    #[serde(skip)]
    pub pipe: Option<PathBuf>,
}

impl StdinOptions {
    /// Creates options.
    pub fn new(decode: DecodeOptions) -> Self {
        Self { decode, pipe: None }
    }

    /// Creates the source of one task, for code that wraps it.
    ///
    /// # Errors
    /// Returns the first invalid option.
    pub fn source(&self, pushdown: &Pushdown) -> Result<impl Source + use<>, OptionError> {
        self.factory(pushdown).map(|make| make())
    }

    fn factory(&self, pushdown: &Pushdown) -> Result<impl Fn() -> Stdin + use<>, OptionError> {
        let columns = self.check().map_err(|mut errors| errors.swap_remove(0))?;
        let (decoder, pipe) = (Decoder::new(&self.decode, pushdown).map_err(option_error)?, self.pipe.clone());
        Ok(move || Stdin {
            fields: columns.iter().map(|column| column.name.clone()).collect(),
            decoder: decoder.clone(),
            pipe: pipe.clone(),
            sender: None,
            feed: None,
            split: None,
        })
    }
}

impl SourceConnector for StdinOptions {
    const TYPE: &'static str = "stdin";

    fn facts(&self) -> SourceFacts {
        SourceFacts { is_stdio: true, side_read: Some(&[]), ..SourceFacts::new(History::Live) }
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        self.decode.check().map_err(|errors| errors.into_iter().map(option_error).collect())
    }

    fn is_bounded(&self) -> bool {
        true
    }

    fn is_replayable(&self) -> bool {
        false
    }

    fn is_single_task(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        Ok(topology.source(id, settings.rewind(Rewind::Never), self.factory(pushdown)?))
    }
}

struct Stdin {
    fields: Vec<String>,
    decoder: Decoder,
    pipe: Option<PathBuf>,
    sender: Option<Sender<()>>,
    feed: Option<Feed<()>>,
    split: Option<SplitHandle>,
}

impl Source for Stdin {
    type Position = ();

    fn fields(&self) -> Vec<String> {
        self.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> squall::Result {
        let (sender, feed) = Feed::open(&self.decoder, true, context)?;
        (self.sender, self.feed) = (Some(sender), Some(feed));
        Ok(())
    }

    fn discover(&mut self) -> squall::Result<Discovery<()>> {
        Ok(Discovery::complete(vec![Split::new("stdin", ()).ordinal(0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, (): ()) -> squall::Result {
        let (Some(sender), Some(feed)) = (self.sender.take(), &mut self.feed) else {
            return Err(io::Error::other("cannot start a thread to read standard input").into());
        };
        let pipe = self.pipe.clone();
        // A blocked read cannot be interrupted, so the thread is not joined. It stops after its next read.
        thread::Builder::new().name("squall-stdin".to_owned()).spawn(move || read(pipe, split, &sender))?;
        (feed.unfinished, self.split) = (1, Some(split));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, ()>) -> squall::Result<Next> {
        let (Some(feed), Some(split)) = (&mut self.feed, self.split) else { return Ok(Next::Wait) };
        let next = feed.poll(out);
        if feed.unfinished > 0 && feed.is_empty() {
            out.caught_up(split);
        }
        Ok(next)
    }

    fn close(&mut self) {
        self.feed = None;
    }
}

fn read(pipe: Option<PathBuf>, split: SplitHandle, sender: &Sender<()>) {
    let mut reader = match pipe.map(|path| (File::open(&path), path.display().to_string())) {
        None => Reader::new(io::stdin(), "stdin", &sender.decoder),
        // The number of a descriptor would mean nothing in a record's position.
        Some((Ok(file), name)) if name.starts_with("/dev/fd/") => Reader::new(file, "stdin", &sender.decoder),
        Some((Ok(file), name)) => Reader::new(file, &name, &sender.decoder),
        Some((Err(error), name)) => {
            sender.send(Event::Fatal(ProblemKind::Local, format!("cannot read {name}: {error}")));
            return;
        }
    };
    let last = loop {
        match reader.next(false) {
            Ok(Step::Chunk(chunk)) => {
                if !sender.chunk(split, (), chunk) {
                    return;
                }
            }
            Ok(Step::End) => break Event::Finished(split),
            Err(error) => break Event::Fatal(ProblemKind::Local, error.to_string()),
        }
    };
    sender.send(last);
}
