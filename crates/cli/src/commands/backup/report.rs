//! Describes how each topology of a full backup starts, and what each sink writes again.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use squall_control::edit::{Facts, History, PLAN, Repeat, Role, held_after_restore};
use squall_control::{Deployed, State};
use squall_types::cluster::TopologyName;

use super::full::store_of;
use crate::output::{View, utc};

/// The checkpoint of a topology that keeps them on the masters.
pub(super) enum Saved {
    Checkpoint { number: u64, taken_at_ms: u64 },
    NoneYet,
    Missing(String),
}

/// The effects of activating the topologies in a backup.
#[derive(Serialize)]
pub struct Report {
    as_of: String,
    topologies: Vec<TopologyReport>,
}

#[derive(Serialize)]
struct TopologyReport {
    name: String,
    /// The topology's state when the backup was taken.
    was: String,
    start: String,
    /// The time from which output is written again. `None` unless the topology starts from a checkpoint.
    repeats_since: Option<String>,
    /// The reason why `activate --restored` does not start it.
    held_back: Option<String>,
    /// The sources that need attention.
    sources: BTreeMap<String, String>,
    sinks: BTreeMap<String, String>,
}

/// The output that a topology writes again.
enum Repeats {
    Nothing,
    Since(String),
    /// Everything after the source positions in the backup, whose time is unknown.
    SincePositions,
    Everything,
}

/// A source or a sink, with its facts if it belongs to a pipeline.
type Endpoint = (String, Option<Facts>);

impl Report {
    pub(super) fn new(state: &State, checkpoints: &BTreeMap<TopologyName, Saved>) -> Self {
        let topologies = state.topologies().iter().map(|(name, it)| describe(it, checkpoints.get(name)));
        Self { topologies: topologies.collect(), as_of: utc(state.now().get()) }
    }
}

fn describe(topology: &Deployed, saved: Option<&Saved>) -> TopologyReport {
    let (start, repeats) = start(topology, saved);
    let (sources, sinks) = endpoints(topology);

    let sinks = sinks.iter().map(|(name, facts)| (name.clone(), sink_effect(facts.as_ref(), &repeats)));
    let since = match &repeats {
        Repeats::Since(time) => Some(time.clone()),
        Repeats::Nothing | Repeats::SincePositions | Repeats::Everything => None,
    };
    let note = |(name, facts): &Endpoint| Some((name.clone(), source_note(facts.as_ref()?, since.as_deref()?)?));

    let held_back = match &repeats {
        Repeats::Nothing => None,
        _ => held_after_restore(topology.shape().checked().topology(), since.is_some()),
    };

    TopologyReport {
        held_back: held_back.map(|reason| reason.to_string()),
        name: topology.name().to_string(),
        was: if topology.is_restored() { "restored".to_owned() } else { topology.lifecycle().phase().to_string() },
        start,
        sources: sources.iter().filter_map(note).collect(),
        sinks: sinks.collect(),
        repeats_since: since,
    }
}

fn start(topology: &Deployed, saved: Option<&Saved>) -> (String, Repeats) {
    if topology.is_finished() {
        return ("has finished, and does not run again".to_owned(), Repeats::Nothing);
    }

    match (saved, store_of(topology).and_then(|store| store.url())) {
        (Some(Saved::Checkpoint { number, taken_at_ms }), _) => {
            let time = utc(*taken_at_ms);
            (format!("starts from checkpoint {number}, taken at {time}"), Repeats::Since(time))
        }
        (Some(Saved::NoneYet), _) => {
            ("had no checkpoint yet, and starts as it first did".to_owned(), Repeats::Everything)
        }
        (Some(Saved::Missing(cause)), _) => {
            (format!("cannot start, because the backup lacks its checkpoint: {cause}"), Repeats::Nothing)
        }
        (None, Some(url)) => {
            (format!("continues from its newest checkpoint in {url}, as after a crash"), Repeats::Nothing)
        }
        (None, None) => {
            let start = "has no checkpoints, so its sources continue from their saved positions and any state is empty";
            (start.to_owned(), Repeats::SincePositions)
        }
    }
}

/// Returns the sources and the sinks. Without a plan, any component that feeds no other counts as a sink.
fn endpoints(topology: &Deployed) -> (Vec<Endpoint>, Vec<Endpoint>) {
    let description = topology.shape().checked().topology();
    if let Some(plan) = PLAN.get(&description.config) {
        let with_role = |role: Role| {
            let nodes = plan.nodes.iter().filter(|node| node.role == role);
            nodes.map(|node| (node.name.clone(), Some(node.facts.clone()))).collect()
        };
        return (with_role(Role::Source), with_role(Role::Sink));
    }

    let inputs = || description.components.iter().flat_map(|it| &it.inputs);
    let leaves = description.components.iter().filter(|it| inputs().all(|input| input.from != it.id));
    (Vec::new(), leaves.map(|it| (it.id.to_string(), None)).collect())
}

fn sink_effect(facts: Option<&Facts>, repeats: &Repeats) -> String {
    let rows = match repeats {
        Repeats::Nothing => return "the restore repeats no output".to_owned(),
        Repeats::Since(time) => format!("its output since {time}"),
        Repeats::SincePositions => "its output since those positions".to_owned(),
        Repeats::Everything => "all its output".to_owned(),
    };

    let effect = match facts.map(|facts| facts.repeat) {
        Some(Repeat::Replaces) => "; each row replaces the one with its key",
        Some(Repeat::Ignored) => "; each row replaces itself",
        Some(Repeat::Adds) => "; the target gets those rows twice",
        Some(Repeat::Unknown) | None => "",
    };
    format!("writes {rows} again{effect}")
}

fn source_note(facts: &Facts, since: &str) -> Option<String> {
    match facts.history {
        History::Rewinds => None,
        History::Snapshot => Some(
            "stops if the original has read on; then kill the pipeline, empty its targets, and apply it again"
                .to_owned(),
        ),
        History::Acked | History::Live => {
            Some(format!("may not get the messages since {since} again; they are then missing from any state"))
        }
    }
}

impl View for Report {
    fn text(&self, _: bool) -> String {
        let mut lines = vec![format!("the backup is as of {}", self.as_of)];
        for it in &self.topologies {
            let was = if it.was == "active" { String::new() } else { format!(" (was {})", it.was) };
            lines.push(String::new());
            lines.push(format!("{}{was}: {}", it.name, it.start));
            lines.extend(it.held_back.iter().map(|reason| format!("  held back until it is named: {reason}")));
            lines.extend(it.sources.iter().map(|(name, note)| format!("  source {name}: {note}")));
            lines.extend(it.sinks.iter().map(|(name, effect)| format!("  sink {name}: {effect}")));
        }
        lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
    }

    fn json(&self) -> Value {
        json!(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sink_with_keys_replaces_the_rows_that_others_repeat() {
        let effect =
            |repeat| sink_effect(Some(&Facts { repeat, ..Facts::default() }), &Repeats::Since("noon".to_owned()));

        assert!(effect(Repeat::Replaces).ends_with("noon again; each row replaces the one with its key"));
        assert!(effect(Repeat::Adds).ends_with("twice"));
        assert!(effect(Repeat::Unknown).ends_with("noon again"));
    }

    #[test]
    fn only_a_source_that_cannot_rewind_has_a_note() {
        let note = |history| source_note(&Facts { history, ..Facts::default() }, "noon");

        assert_eq!(note(History::Rewinds), None);
        assert!(note(History::Acked).unwrap().contains("since noon"));
        assert!(note(History::Snapshot).unwrap().contains("empty its targets"));
    }
}
