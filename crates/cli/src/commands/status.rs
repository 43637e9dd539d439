//! `squall status`: shows cluster health.

use std::process::ExitCode;

use serde_json::{Value, json};
use squall_api::model;
use squall_api::scaling::Scaling;
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;

use super::views;
use crate::client::Session;
use crate::error::{CliError, Exit};
use crate::output::{View, health};

/// Arguments of `squall status`.
#[derive(clap::Args)]
pub struct StatusArgs {
    /// Exit with 6 if health is amber, or 7 if it is red
    #[arg(long)]
    check: bool,
}

/// The notice for a stale status. It has no recovery steps, because those follow in the list of issues.
const STALE: &str = "stale: the masters have no quorum, so this data may be out of date\n";

/// The most lines of advice on scaling without `-o wide`. More would push the health issues off the screen.
const MAX_SCALING_LINES: usize = 5;

struct Status(v1::StatusResponse);

impl View for Status {
    fn text(&self, wide: bool) -> String {
        let it = &self.0;
        let stale = if it.stale { STALE } else { "" };
        let leader = if it.leader.is_empty() { "no leader".to_owned() } else { format!("led by {}", it.leader) };
        let mut text = format!("{}: cluster {}, {leader}\n{stale}", health(it.health), it.cluster_id);
        text += &format!("masters    {} of {} alive\n", it.masters_alive, it.masters);
        text += &if it.stale {
            format!("workers    {}, health unknown without a leader\n", it.workers)
        } else {
            let is_short = it.workers_wanted > it.workers_alive && it.topologies > 0;
            let wanted = if is_short { format!(", {} wanted", it.workers_wanted) } else { String::new() };
            format!("workers    {} of {} alive{wanted}\n", it.workers_alive, it.workers)
        };
        text +=
            &format!("executors  {} of {} placed, topologies {}\n", it.executors_placed, it.executors, it.topologies);
        if !it.stale {
            text += &format!("slots      {} of {} running\n", it.slots_running, it.slots);
        }
        text += &scaling(&it.scaling, wide);
        for note in &it.notes {
            text += &format!("note       {note}\n");
        }
        if wide {
            text += &format!(
                "revision   {}, term {}, epoch {}, feature level {}\n",
                it.revision, it.term, it.epoch, it.feature_level
            );
            text += &format!("answered   by {}\n", it.answered_by);
        }
        text + &views::concerns(&it.concerns)
    }

    fn json(&self) -> Value {
        let mut status = json!(model::Status::from(&self.0));
        status["workers_wanted"] = self.0.workers_wanted.into();
        status["scaling"] = json!(self.0.scaling.iter().map(Scaling::from).collect::<Vec<_>>());
        status["notes"] = json!(self.0.notes);
        status
    }
}

fn scaling(topologies: &[v1::Scaling], wide: bool) -> String {
    let lines: Vec<_> = topologies.iter().flat_map(|it| Scaling::from(it).lines()).collect();
    let shown = if wide || lines.len() <= MAX_SCALING_LINES { lines.len() } else { MAX_SCALING_LINES - 1 };

    let mut text = String::new();
    for line in &lines[..shown] {
        text += &format!("{}    {line}\n", if line.starts_with(' ') { "       " } else { "scaling" });
    }
    if shown < lines.len() {
        text += &format!("scaling    `squall -o wide status` shows {} more lines\n", lines.len() - shown);
    }
    text
}

/// Asks for the cluster's status and shows it.
pub async fn run(args: &StatusArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let status = ask(session).await?;
    let found = v1::Health::try_from(status.health);
    _ = session.show(&Status(status))?;
    Ok(match found {
        Ok(v1::Health::Amber) if args.check => Exit::Amber.into(),
        Ok(v1::Health::Red) if args.check => Exit::Red.into(),
        _ => ExitCode::SUCCESS,
    })
}

/// Asks for the cluster's status.
pub async fn ask(session: &mut Session) -> Result<v1::StatusResponse, CliError> {
    let call = |link| async move { ClusterClient::new(link).status(v1::StatusRequest {}).await };
    session.client.call_or_stale(call).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_advice_on_scaling_needs_the_wide_output() {
        let topologies = vec![v1::Scaling { imbalance: "uneven".to_owned(), ..Default::default() }; 20];

        assert!(scaling(&topologies, false).ends_with("shows 16 more lines\n"));
        assert_eq!([false, true].map(|wide| scaling(&topologies, wide).lines().count()), [5, 20]);
    }
}
