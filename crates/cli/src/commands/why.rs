//! `squall why`: explains a topology's health, placement and parallelism.

use std::process::ExitCode;

use serde_json::{Value, json};
use squall_api::scaling::Scaling;
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;

use super::placement::{executor, executors, place};
use super::views;
use crate::client::Session;
use crate::error::CliError;
use crate::output::{Table, View, slot};

/// The most candidate slots, and the most unsuitable workers, that are shown without `-o wide`.
const SHOWN: usize = 10;

/// Arguments of `squall why`.
#[derive(clap::Args)]
pub struct WhyArgs {
    /// Topology, component or executor: `word-count`, `word-count/count` or `'word-count/count[3 5]'`. For an executor,
    /// also lists the candidate slots
    #[arg(value_name = "TOPOLOGY[/EXECUTOR]")]
    what: String,
}

struct Why(v1::WhyResponse);

impl View for Why {
    fn text(&self, wide: bool) -> String {
        let it = &self.0;
        let scaling = it.scaling.as_ref().map_or_default(|it| Scaling::from(it).lines());
        let lines: String = it.lines.iter().chain(&scaling).map(|line| format!("{line}\n")).collect();
        // The explanation of a single executor already names its slot.
        if !it.considered.is_empty() {
            return format!("{lines}{}", format_candidates(&it.considered, if wide { usize::MAX } else { SHOWN }));
        }
        format!("{lines}{}", executors(&it.executors, false))
    }

    fn json(&self) -> Value {
        let executors: Vec<_> = self.0.executors.iter().map(executor).collect();
        let considered = self.0.considered.iter().map(|it| {
            json!({
                "worker": it.worker, "slot": it.slot.as_ref().map(place), "opens": it.opens, "here": it.here, "reason": it.reason,
            })
        });
        json!({
            "executors": executors, "lines": self.0.lines, "considered": considered.collect::<Vec<_>>(), "stale": self.0.stale,
            "scaling": self.0.scaling.as_ref().map(Scaling::from),
        })
    }

    fn notice(&self) -> &'static str {
        views::stale(self.0.stale)
    }
}

/// Lists the candidate slots, best first, and then the unsuitable workers, at most `most` of each.
fn format_candidates(all: &[v1::Considered], most: usize) -> String {
    let (places, refused): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.slot.is_some());
    let mut table = Table::new(["RANK", "SLOT", "NOTE", "REASON"]);
    let note = |it: &v1::Considered| {
        let note = if it.here {
            "here"
        } else if it.opens {
            "new slot"
        } else {
            ""
        };
        note.to_owned()
    };
    for (rank, it) in places.iter().enumerate().take(most) {
        let decides = if it.reason.is_empty() { "best candidate" } else { &it.reason };
        table.row([(rank + 1).to_string(), slot(it.slot.as_ref()), note(it), decides.to_owned()]);
    }
    for it in refused.iter().take(most) {
        table.row(["no".to_owned(), it.worker.clone(), note(it), it.reason.clone()]);
    }
    let more = places.len().saturating_sub(most) + refused.len().saturating_sub(most);
    let more = if more > 0 { format!("and {more} more; `-o wide` shows all\n") } else { String::new() };
    table.text("no workers") + &more
}

/// Runs `squall why`.
pub async fn run(args: &WhyArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let (topology, executor) = args.what.split_once('/').unwrap_or((&args.what, ""));
    let call = |link| {
        let request = v1::WhyRequest { topology: topology.to_owned(), executor: executor.to_owned() };
        async move { ClusterClient::new(link).why(request).await }
    };
    let answer = session.client.call_or_stale(call).await?;
    session.show(&Why(answer))
}
