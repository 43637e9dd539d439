//! Tests of the model as a whole.

mod checked;
mod combined;
mod describe;
mod local;
mod overrides;
mod problems;
mod random;
mod settings;
mod tables;
mod valid;

use super::*;

/// A spout with one stream `default` of one field `word`.
pub(super) fn spout(id: &str) -> Component {
    emitting(Component::new(id.into(), Kind::Spout))
}

/// Returns a bolt that subscribes to the `default` streams of `from` with shuffle grouping, and emits its own.
pub(super) fn bolt(id: &str, from: &[&str]) -> Component {
    let mut bolt = emitting(Component::new(id.into(), Kind::Bolt));
    bolt.inputs = from.iter().map(|from| input(from, Grouping::Shuffle)).collect();
    bolt
}

fn emitting(mut component: Component) -> Component {
    component.streams = vec![StreamDecl::new("default".into(), Fields::new(["word"]))];
    component
}

/// An input from a `default` stream.
pub(super) fn input(from: &str, grouping: Grouping) -> Input {
    Input::new(from.into(), "default".into(), grouping)
}

/// Returns a fields grouping.
pub(super) fn by<const N: usize>(fields: [&str; N]) -> Grouping {
    Grouping::Fields(Fields::new(fields))
}

pub(super) fn topology(components: impl IntoIterator<Item = Component>) -> Topology {
    Topology { components: components.into_iter().collect(), ..Topology::new("test") }
}

/// Returns a small, valid word count.
pub(super) fn word_count() -> Topology {
    let mut count = bolt("count", &[]);
    count.inputs = vec![input("split", by(["word"]))];
    topology([spout("sentences"), bolt("split", &["sentences"]), count])
}

/// Returns the word count with one component changed.
pub(super) fn with(index: usize, change: impl FnOnce(&mut Component)) -> Topology {
    let mut topology = word_count();
    change(&mut topology.components[index]);
    topology
}

#[test]
fn a_component_reads_only_the_earlier_state_versions_that_it_lists() {
    let mut component = bolt("totals", &["words"]);
    assert_eq!(component.additions_since(7), None);

    let listed = serde_json::json!({ "7": "sum(n)", "4000000000": "sum(n), max(n)", "9": 1 });
    component.config.insert(EARLIER_STATE_SETTING.to_owned(), listed);
    assert_eq!(component.additions_since(7), Some("sum(n)"));
    assert_eq!(component.additions_since(4_000_000_000), Some("sum(n), max(n)"));
    assert_eq!(component.additions_since(8), None, "the version is not listed");
    assert_eq!(component.additions_since(9), None, "the entry is not text");

    for malformed in [serde_json::json!([7]), serde_json::json!("7"), serde_json::Value::Null] {
        component.config.insert(EARLIER_STATE_SETTING.to_owned(), malformed);
        assert_eq!(component.additions_since(7), None);
    }
}
