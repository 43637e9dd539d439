//! `squall state`: shows one key's state in the newest checkpoint.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall::store::StoreError;
use squall_runtime::checkpoint::format::{Checkpoint, Item, KeyState, Manifest};
use squall_runtime::checkpoint::storage::Hold;
use squall_types::topology::StateLayout;

use super::SourceArgs;
use super::source::{Source, no_checkpoint};
use crate::client::Session;
use crate::error::CliError;
use crate::output::{View, utc};

/// The most entries that are shown of one table.
const LIMIT: usize = 100;
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Arguments of `squall state`.
#[derive(clap::Args)]
#[command(allow_missing_positional = true)]
pub struct StateArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Bolt name
    bolt: String,
    /// A value of the key, as JSON or text; repeat it for each column
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    for_key: Vec<String>,
}

/// Shows a key's values and timers.
pub async fn run(args: &StateArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let source = args.source.open(session).await?;
    let parse = |text: &String| serde_json::from_str(text).unwrap_or_else(|_| squall::Value::from(text.as_str()));
    let key: Vec<_> = args.for_key.iter().map(parse).collect();
    let (checkpoint, hold) = hold(&source).await?;
    let read = async {
        let manifest = Manifest::read(source.store.clone(), &checkpoint).await?;
        let tables = manifest.inspect(&source.store, &args.bolt, &key, LIMIT + 1).await?;
        Ok::<_, StoreError>((tables, manifest.layout_of(&args.bolt).cloned()))
    };
    let read = tokio::time::timeout(READ_TIMEOUT, read).await;
    // Ignore errors, because a hold expires after an hour.
    let _ = hold.release().await;

    let read = read.map_err(|_| no_checkpoint("the checkpoint store does not answer"))?;
    let (tables, layout) = read.map_err(|error| source.explain(error))?;
    session.show(&Shown { checkpoint, key, tables, layout })
}

/// Protects the newest checkpoint from deletion.
async fn hold(source: &Source) -> Result<(Checkpoint, Hold), CliError> {
    for _ in 0..10 {
        let latest = source.head().await?.and_then(|head| head.latest);
        let latest = latest.ok_or_else(|| no_checkpoint("no checkpoint has been committed yet"))?;
        if let Some(hold) = Hold::take(source.store.clone(), &latest).await.map_err(|error| source.explain(error))? {
            return Ok((latest, hold));
        }
    }
    Err(no_checkpoint("checkpoints are replaced faster than this command can reach their store"))
}

struct Shown {
    checkpoint: Checkpoint,
    key: Vec<squall::Value>,
    tables: Vec<KeyState>,
    layout: Option<StateLayout>,
}

impl Shown {
    /// Returns a table's first entries. A value of an unknown type is described by its size.
    fn entries(&self, table: &KeyState) -> Vec<Value> {
        let show = |item: &Item| match item {
            Item::Value(bytes) => squall_operators::key_state_json(&table.form, bytes, &self.key, self.layout.as_ref())
                .unwrap_or_else(|| json!({ "encoded_bytes": bytes.len() })),
            Item::Timer(at) => json!(at.to_string()),
        };
        table.items.iter().take(LIMIT).map(show).collect()
    }
}

impl View for Shown {
    fn text(&self, _: bool) -> String {
        let (number, taken) = (self.checkpoint.id.number, utc(self.checkpoint.taken_at_ms));
        let mut lines = vec![format!("key {} in checkpoint {number}, taken at {taken}", json!(self.key))];
        for table in &self.tables {
            lines.push(format!("{}:", table.table));
            lines.extend(self.entries(table).iter().map(|entry| format!("  {entry}")));
            lines.extend((table.items.len() > LIMIT).then(|| "  and more".to_owned()));
        }
        lines.extend(self.tables.is_empty().then(|| "no state; a value must have the type of its column".to_owned()));
        lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
    }

    fn json(&self) -> Value {
        let table = |it: &KeyState| {
            let has_more = it.items.len() > LIMIT;
            json!({ "name": &*it.table, "entries": self.entries(it), "has_more": has_more })
        };
        json!({
            "checkpoint": self.checkpoint.id.number, "taken_at_ms": self.checkpoint.taken_at_ms, "key": self.key,
            "tables": self.tables.iter().map(table).collect::<Vec<_>>(),
        })
    }
}
