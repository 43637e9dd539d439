//! A connector that only this folder and one line of the registry know, to show that its facts are enough.
//!
//! A journal is a file of JSON lines below a mount point. The last line with a key replaces the earlier ones.

mod tests;

use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use squall::{BoltDeclarer, Column, OnError, SourceSettings, SpoutDeclarer, TopologyBuilder};
use squall_connectors::facts::{Compares, History, Replay, SinkFacts, SourceFacts, Start, Target, Writes};
use squall_connectors::file::{FileSinkOptions, FileSourceOptions};
use squall_connectors::registry::{OptionError, SinkConnector, SourceConnector, Visitor};
use squall_formats::{Fields, Pushdown};

pub(super) fn register(visitor: &mut impl Visitor) {
    visitor.source::<JournalSource>();
    visitor.sink::<JournalSink>();
}

#[derive(Clone, Deserialize, JsonSchema)]
struct Journal {
    #[schemars(extend("x-role" = "connection"))]
    mount: String,
    #[schemars(extend("x-role" = "target"))]
    journal: String,
}

impl Journal {
    /// Returns the `options` of a file connector, with the journal's path.
    fn file<T: DeserializeOwned>(&self, mut options: serde_json::Value) -> T {
        options["path"] = json!(format!("{}/{}.jsonl", self.mount, self.journal));
        serde_json::from_value(options).unwrap()
    }
}

#[derive(Clone, Deserialize, JsonSchema)]
struct JournalSource {
    #[serde(flatten)]
    journal: Journal,
    #[schemars(extend("x-role" = "shape"))]
    fields: Fields,
    /// Says that the writer removes each line once it is read.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    is_queue: bool,
}

impl JournalSource {
    fn file(&self) -> FileSourceOptions {
        self.journal.file(json!({ "fields": self.fields, "follow": true }))
    }
}

impl SourceConnector for JournalSource {
    const TYPE: &'static str = "journal";

    fn facts(&self) -> SourceFacts {
        let mut facts = SourceFacts::new(History::Rewinds);
        facts.target = Some(Target::new(&self.journal.journal));
        if self.is_queue {
            facts.history = History::Acked;
            facts.start = Start::Latest;
        } else {
            facts.replay = Replay::Whole;
        }
        facts
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        self.file().check()
    }

    fn is_bounded(&self) -> bool {
        false
    }

    fn is_replayable(&self) -> bool {
        true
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
        self.file().add(topology, id, settings, pushdown)
    }
}

#[derive(Clone, Deserialize, JsonSchema)]
struct JournalSink {
    #[serde(flatten)]
    journal: Journal,
    /// It has no role, and so gets the cautious one.
    key: Vec<String>,
}

impl JournalSink {
    fn file(&self) -> FileSinkOptions {
        self.journal.file(json!({}))
    }
}

impl SinkConnector for JournalSink {
    const TYPE: &'static str = "journal";

    fn facts(&self) -> SinkFacts {
        let mut facts = SinkFacts::new(Writes::Upserts(self.key.clone()));
        facts.target = Some(Target::new(&self.journal.journal));
        facts.compares = Compares::Keys;
        facts
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        self.file().check(input)
    }

    fn key(&self) -> &[String] {
        &self.key
    }

    fn is_idempotent(&self) -> bool {
        true
    }

    fn can_delete(&self) -> bool {
        true
    }

    fn is_single_task(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        self.file().add(topology, id, on_error, input)
    }
}
