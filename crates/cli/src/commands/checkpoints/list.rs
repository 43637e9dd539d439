//! `squall checkpoints`: lists the checkpoints that a topology retains.

use std::process::ExitCode;

use serde_json::{Value, json};
use squall_runtime::checkpoint::format::{Checkpoint, Head};
use squall_types::cluster::UnixMillis;

use super::source::committed;
use super::{SourceArgs, killed};
use crate::client::{Session, now};
use crate::error::CliError;
use crate::output::{Table, View, ago, size, utc};

/// Arguments of `squall checkpoints`.
#[derive(clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// With --killed: delete that checkpoint; without an ID, all of that name
    #[arg(long, requires = "killed")]
    delete: bool,
}

/// Prints the retained checkpoints, newest first, or handles those of killed topologies.
pub async fn run(ListArgs { source: args, delete }: &ListArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    match &args.killed {
        Some(id) if *delete => return killed::delete(session, args.name()?, id).await,
        Some(_) => return killed::list(session, args.name.as_deref()).await,
        None => {}
    }

    let source = args.open(session).await?;
    let head = source.head().await?;
    let stats = if head.is_some() { args.stats(session).await? } else { None };
    let (pause_ms, committed) = (stats.as_ref().map(|stats| stats.pause_ms), stats.as_ref().and_then(committed));
    session.show(&Listing { head, pause_ms, committed, store: source.location, now: now() })
}

struct Listing {
    head: Option<Head>,
    pause_ms: Option<u64>,
    committed: Option<u64>,
    store: String,
    now: UnixMillis,
}

impl Listing {
    /// Returns each checkpoint with the reason why it is retained, and whether sinks have committed its output.
    fn rows(&self) -> Vec<(&Checkpoint, &'static str, bool)> {
        let Some(head) = &self.head else { return Vec::new() };
        let reason = |checkpoint: &Checkpoint| match Some(checkpoint) {
            it if it == head.latest.as_ref() => "latest",
            it if it == head.pinned.as_ref() => "pre-upgrade",
            _ => "previous",
        };
        let is_complete = |it: &Checkpoint| head.is_complete(it) || self.committed == Some(it.id.number);
        head.retained().map(|checkpoint| (checkpoint, reason(checkpoint), is_complete(checkpoint))).collect()
    }
}

impl View for Listing {
    fn text(&self, wide: bool) -> String {
        let extra = ["TAKEN", "GENERATION", "LINEAGE", "STORE"].into_iter().filter(|_| wide);
        let mut table = Table::new(
            ["CHECKPOINT", "KEPT-AS", "AGE", "SIZE", "DURATION", "PAUSE", "VERSION"].into_iter().chain(extra),
        );
        for (checkpoint, reason, _) in self.rows() {
            let Checkpoint { id, topology_version: version, taken_at_ms, duration_ms, bytes, .. } = *checkpoint;
            let version = if version == 0 { "-".to_owned() } else { version.to_string() };
            let (age, duration) = (ago(taken_at_ms, self.now), format!("{duration_ms}ms"));
            let pause = self.pause_ms.filter(|_| reason == "latest").map_or_default(|ms| format!("{ms}ms"));
            let cells = [id.number.to_string(), reason.to_owned(), age, size(bytes), duration, pause, version];
            let extra = [utc(taken_at_ms), id.generation.to_string(), id.lineage.to_string(), self.store.clone()];
            table.row(cells.into_iter().chain(extra.into_iter().filter(|_| wide)));
        }
        table.text("no checkpoints yet")
    }

    fn json(&self) -> Value {
        let row = |(it, reason, is_complete): (&Checkpoint, &str, bool)| {
            json!({
                "number": it.id.number, "kept_as": reason, "taken_at_ms": it.taken_at_ms, "bytes": it.bytes,
                "duration_ms": it.duration_ms, "version": it.topology_version, "generation": it.id.generation,
                "output_committed": is_complete,
            })
        };
        json!({
            "store": self.store,
            "lineage": self.head.as_ref().map(|head| head.lineage.to_string()),
            "generation": self.head.as_ref().map(|head| head.generation),
            "pause_ms": self.pause_ms,
            "checkpoints": self.rows().into_iter().map(row).collect::<Vec<_>>(),
        })
    }
}
