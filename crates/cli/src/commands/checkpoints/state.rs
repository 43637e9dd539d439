//! `squall state`: shows one key's state in the newest checkpoint.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall::store::StoreError;
use squall_runtime::checkpoint::format::{Checkpoint, Item, KeyState, Manifest};
use squall_runtime::checkpoint::storage::Hold;
use squall_types::result::Layout;
use squall_types::topology::StateLayout;

use super::source::{Source, no_checkpoint};
use super::{SourceArgs, keys};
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
    /// Name of a bolt or a keyed source
    bolt: String,
    /// A value of the key, as JSON or text; repeat it for each column
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    for_key: Vec<String>,
}

/// Shows a key's values and timers.
pub async fn run(args: &StateArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let source = args.source.open(session).await?;
    let (checkpoint, hold) = hold(&source).await?;
    let read = tokio::time::timeout(READ_TIMEOUT, read(args, &source, checkpoint)).await;
    // Ignore errors, because a hold expires after an hour.
    let _ = hold.release().await;

    let read = read.map_err(|_| no_checkpoint("the checkpoint store does not answer"))?;
    session.show(&read.map_err(|error| source.explain(error))?)
}

/// Reads the state of the first key that the arguments can stand for and that has any.
async fn read(args: &StateArgs, source: &Source, checkpoint: Checkpoint) -> Result<Shown, StoreError> {
    let manifest = Manifest::read(source.store.clone(), &checkpoint).await?;
    let rows = manifest.source_of(&args.bolt).and_then(|it| serde_json::from_value::<Layout>(it.layout.clone()).ok());
    let key_types = |rows: &Layout| rows.key.iter().map_while(|at| Some(rows.columns.get(*at)?.data_type)).collect();
    let types: Vec<_> = rows.as_ref().map_or_default(key_types);

    let candidates = keys::candidates(&args.for_key, &types);
    let mut shown = Shown {
        checkpoint,
        key: candidates[0].clone(),
        tables: Vec::new(),
        layout: manifest.layout_of(&args.bolt).cloned(),
        rows,
    };

    for key in candidates {
        shown.tables = manifest.inspect(&source.store, &args.bolt, &key, LIMIT + 1).await?;
        if !shown.tables.is_empty() {
            shown.key = key;
            break;
        }
    }
    Ok(shown)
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
    /// Set if the bolt stores the rows of a keyed source.
    rows: Option<Layout>,
}

impl Shown {
    /// Returns a source's row as an object, or as an array if its columns are unknown.
    fn row(&self, values: &[squall::Value]) -> Value {
        let Some(rows) = &self.rows else { return json!(values) };

        let mut row = serde_json::Map::new();
        for (column, value) in rows.columns.iter().zip(values) {
            let mut text = Vec::new();
            squall_formats::write_typed_json(value, column.data_type, &mut text);

            // A JSON value would round a wide decimal.
            let is_wide = squall_types::Decimal::from_wide(value).is_some();
            let parsed = serde_json::from_slice(&text).ok().filter(|_| !is_wide);
            row.insert(column.name.clone(), parsed.unwrap_or_else(|| String::from_utf8_lossy(&text).into()));
        }
        row.into()
    }

    /// Returns a table's first entries. A value of an unknown type is described by its size.
    fn entries(&self, table: &KeyState) -> Vec<Value> {
        let show = |item: &Item| match item {
            Item::Value(bytes) => squall_operators::source_row_json(&table.form, bytes, |values| self.row(values))
                .or_else(|| squall_operators::key_state_json(&table.form, bytes, &self.key, self.layout.as_ref()))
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
        lines.extend(self.tables.is_empty().then(|| "no state".to_owned()));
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
