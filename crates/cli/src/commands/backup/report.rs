//! Describes how each topology of a full backup starts, and what each sink writes again.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use squall_control::{Deployed, State};
use squall_types::cluster::TopologyName;
use squall_types::topology::settings::PIPELINE;

use super::full::store_of;
use crate::output::{View, utc};

/// The sources that read from a position of their own choice.
const REWINDABLE: [&str; 4] = ["file", "generator", "kafka", "s3"];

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

/// A source or a sink, with its options if it belongs to a pipeline.
type Endpoint = (String, toml::Table);

impl Report {
    pub(super) fn new(state: &State, checkpoints: &BTreeMap<TopologyName, Saved>) -> Self {
        let topologies = state.topologies().iter().map(|(name, it)| describe(it, checkpoints.get(name)));
        Self { topologies: topologies.collect(), as_of: utc(state.now().get()) }
    }
}

fn describe(topology: &Deployed, saved: Option<&Saved>) -> TopologyReport {
    let (start, repeats) = start(topology, saved);
    let (sources, sinks) = endpoints(topology);

    let sinks = sinks.iter().map(|(name, options)| (name.clone(), sink_effect(options, &repeats)));
    let since = match &repeats {
        Repeats::Since(time) => Some(time.clone()),
        Repeats::Nothing | Repeats::SincePositions | Repeats::Everything => None,
    };
    let note = |(name, options): &Endpoint| Some((name.clone(), source_note(options, since.as_deref()?)?));

    TopologyReport {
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

/// Returns the sources and the sinks. In a program, any component that feeds no other counts as a sink.
fn endpoints(topology: &Deployed) -> (Vec<Endpoint>, Vec<Endpoint>) {
    let description = topology.shape().checked().topology();
    let file = PIPELINE.get(&description.config).and_then(|it| it.file.parse::<toml::Table>().ok());

    if let Some(file) = file {
        let section = |name: &str| {
            let entries = file.get(name).and_then(toml::Value::as_table).into_iter().flatten();
            entries.filter_map(|(name, options)| Some((name.clone(), options.as_table()?.clone()))).collect()
        };
        return (section("spout"), section("sink"));
    }

    let inputs = || description.components.iter().flat_map(|it| &it.inputs);
    let leaves = description.components.iter().filter(|it| inputs().all(|input| input.from != it.id));
    (Vec::new(), leaves.map(|it| (it.id.to_string(), toml::Table::new())).collect())
}

fn type_of(options: &toml::Table) -> Option<&str> {
    options.get("type")?.as_str()
}

fn sink_effect(options: &toml::Table, repeats: &Repeats) -> String {
    let rows = match repeats {
        Repeats::Nothing => return "the restore repeats no output".to_owned(),
        Repeats::Since(time) => format!("its output since {time}"),
        Repeats::SincePositions => "its output since those positions".to_owned(),
        Repeats::Everything => "all its output".to_owned(),
    };

    let effect = match type_of(options) {
        Some("postgres") if options.contains_key("key") => "; each row replaces the one with its key",
        Some("redis") if !options.contains_key("stream") => "; each row replaces the one with its key",
        Some("alertmanager") => "; each alert replaces itself",
        Some(_) => "; the target gets those rows twice",
        None => "",
    };
    format!("writes {rows} again{effect}")
}

fn source_note(options: &toml::Table, since: &str) -> Option<String> {
    match type_of(options)? {
        kind if REWINDABLE.contains(&kind) => None,
        "postgres-cdc" => Some(
            "stops if the original has read on; then kill the pipeline, empty its targets, and apply it again"
                .to_owned(),
        ),
        _ => Some(format!("may not get the messages since {since} again; they are then missing from any state")),
    }
}

impl View for Report {
    fn text(&self, _: bool) -> String {
        let mut lines = vec![format!("the backup is as of {}", self.as_of)];
        for it in &self.topologies {
            let was = if it.was == "active" { String::new() } else { format!(" (was {})", it.was) };
            lines.push(String::new());
            lines.push(format!("{}{was}: {}", it.name, it.start));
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

    fn options(text: &str) -> toml::Table {
        text.parse().unwrap()
    }

    #[test]
    fn a_sink_with_keys_replaces_the_rows_that_others_repeat() {
        let effect = |text| sink_effect(&options(text), &Repeats::Since("noon".to_owned()));

        assert!(
            effect("type = 'postgres'\nkey = ['id']").ends_with("noon again; each row replaces the one with its key")
        );
        for text in ["type = 'postgres'", "type = 'redis'\nstream = 's'", "type = 'kafka'\nkey = 'id'"] {
            assert!(effect(text).ends_with("twice"), "{text}");
        }
    }

    #[test]
    fn only_a_source_that_cannot_rewind_has_a_note() {
        let note = |kind| source_note(&options(&format!("type = '{kind}'")), "noon");

        assert_eq!(note("kafka"), None);
        assert!(note("mqtt").unwrap().contains("since noon"));
        assert!(note("postgres-cdc").unwrap().contains("empty its targets"));
    }
}
