//! A topology that records what its slot is given: a start position, attachments and secrets.
//!
//! Each time the source starts, it appends a JSON line to the file in the setting `log`. The settings `attachments`
//! and `secrets` list what to read.

use std::io::Write as _;
use std::process::ExitCode;

use serde_json::{Value, json};
use squall::{
    Bolt, Collector, Discovery, Next, RecordBatch, Result, Secret, Source, SourceCollector, SourceSettings, Split,
    SplitHandle, SpoutContext, TopologyBuilder, Tuple,
};

/// Reads one record from a split that never ends.
#[derive(Default)]
struct Recorder {
    log: String,
    record: Value,
    unread: Option<SplitHandle>,
}

impl Source for Recorder {
    type Position = String;

    fn fields(&self) -> Vec<String> {
        vec!["number".to_owned()]
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.log = context.setting("log")?.unwrap_or_default();
        let names: Vec<String> = context.setting("attachments")?.unwrap_or_default();
        let secrets: Vec<Secret> = context.setting("secrets")?.unwrap_or_default();
        let read = |name: &String| std::fs::read_to_string(squall::attachment(name)?).ok();
        let resolve = |secret: &Secret| secret.resolve().unwrap_or_else(|error| error.to_string());
        self.record = json!({
            "attachments": names.iter().map(read).collect::<Vec<_>>(),
            "secrets": secrets.iter().map(resolve).collect::<Vec<_>>(),
        });
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<String>> {
        Ok(Discovery::complete(vec![Split::new("only", "beginning".to_owned()).ordinal(0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: String) -> Result {
        self.unread = (from == "beginning").then_some(split);
        self.record["from"] = from.into();
        let mut log = std::fs::File::options().create(true).append(true).open(&self.log)?;
        log.write_all(format!("{}\n", self.record).as_bytes())?;
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, String>) -> Result<Next> {
        if let Some(split) = self.unread.take() {
            let mut batch = RecordBatch::new(1);
            batch.push([squall::Value::from(1_i64)]);
            out.batch(split, "after-first-record".to_owned(), batch);
        }
        Ok(Next::Wait)
    }
}

struct Discard;

impl Bolt for Discard {
    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        Ok(())
    }
}

fn main() -> ExitCode {
    let mut topology = TopologyBuilder::new("recorder");
    topology.source("source", SourceSettings::default(), Recorder::default);
    topology.bolt("discard", || Discard).shuffle("source");
    squall::main(topology)
}
