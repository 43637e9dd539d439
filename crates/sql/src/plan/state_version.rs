//! Computes state versions, which are hashes of a text that describes a layout.
//!
//! The checkpoints of releases 0.2 and 0.3 know state only by these hashes. No text here may change.

use squall_types::topology::{LayoutPart, LayoutValue, StateLayout};

/// The most earlier versions of a node. Those with the fewest additions come first.
const MAX_VERSIONS: usize = 64;

/// Hashes a description of keyed state to a non-zero state version.
pub fn layout_version(layout: &str) -> u32 {
    // FNV-1a, because the hash must be the same in every release.
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    layout.bytes().fold(0x811c_9dc5, step).max(1)
}

/// Returns the version that a node with this layout writes. A new format has a new version, so that a release which
/// cannot read it refuses it.
pub(super) fn version(layout: &StateLayout) -> u32 {
    hash(&text(layout), layout.format)
}

fn hash(text: &str, format: u32) -> u32 {
    if format == 1 { layout_version(text) } else { layout_version(&format!("{text} in format {format}")) }
}

/// Returns the other versions that a node with this layout reads, each with the labels of the parts that it lacks.
pub(super) fn earlier_versions(layout: &StateLayout) -> Vec<(u32, String)> {
    let converted = (1..layout.format).map(|format| (hash(&text(layout), format), String::new()));
    converted.chain((1..=layout.format).flat_map(|format| versions_before_additions(layout, format))).collect()
}

/// Returns the versions in one format of the layout without some of its parts, each with the labels of those.
fn versions_before_additions(layout: &StateLayout, format: u32) -> Vec<(u32, String)> {
    let without = |added: Vec<usize>| {
        let kept = layout.parts.iter().enumerate().filter(|(at, _)| !added.contains(at));
        let kept: Vec<_> = kept.map(|(_, part)| part.id.as_str()).collect();
        let labels: Vec<_> = added.iter().map(|at| layout.parts[*at].label.as_str()).collect();

        (hash(&text_with(layout, &kept), format), labels.join(", "))
    };

    added_sets(&layout.parts).into_iter().map(without).collect()
}

/// Returns the sets of positions of parts that an update may have added.
fn added_sets(parts: &[LayoutPart]) -> Vec<Vec<usize>> {
    let mut sets = vec![Vec::new()];
    let mut next = 0;

    while next < sets.len() && sets.len() <= MAX_VERSIONS {
        let set: Vec<usize> = sets[next].clone();
        let fits = |new: &usize| {
            let mut later = *new + 1..parts.len();
            parts[*new].can_be_added && later.all(|old| set.contains(&old) || parts[old].kind != parts[*new].kind)
        };

        let earlier = (0..set.first().copied().unwrap_or(parts.len())).rev().filter(fits);
        sets.extend(earlier.map(|new| [&[new], set.as_slice()].concat()));
        next += 1;
    }

    sets.into_iter().skip(1).take(MAX_VERSIONS).collect()
}

/// Returns the text that a release hashed for this layout.
pub(super) fn text(layout: &StateLayout) -> String {
    text_with(layout, &Vec::from_iter(layout.parts.iter().map(|part| part.id.as_str())))
}

fn text_with(layout: &StateLayout, parts: &[&str]) -> String {
    let field = |name: &str| match layout.fields.get(name) {
        Some(LayoutValue::Text(text) | LayoutValue::Opaque(text)) => text.clone(),
        Some(LayoutValue::Micros(micros)) => micros.to_string(),
        _ => String::new(),
    };
    let has = |name: &str| layout.fields.contains_key(name);

    let groups = || {
        let key = field("key");
        let operands: Vec<_> = [key.as_str()].into_iter().filter(|key| !key.is_empty()).chain(parts.to_vec()).collect();
        format!("{} keys of {}", field("key width"), operands.join(", "))
    };
    let from = if has("input query") { format!(" from {}", field("input query")) } else { String::new() };
    let removals = if has("handling of removals") { " with removals" } else { "" };
    let ending = format!("{from}{}{removals}", field("constant rows"));

    match layout.operator.as_str() {
        "aggregate" if field("output") == "upserts" => groups(),
        "aggregate" => format!("reduce {}{ending}", groups()),
        "window" if has("session gap") => format!("session {} with {}", field("session gap"), groups()),
        "window" => format!("window {} {} with {}", field("window size"), field("window slide"), groups()),
        "call" => format!("results by {} keys", field("key width")),
        "window top N" => {
            let [last, call, offset] = ["last rank", "call", "window column"].map(field);
            format!("top {last} by {call} offset {offset} of {}", parts.join(", "))
        }
        role @ ("rank" | "over") => {
            let [calls, ranks, results, columns] = ["call", "rank range", "result positions", "column list"].map(field);
            format!("{role} {calls} {ranks} {results} of {columns}{ending}")
        }
        "interval join" => {
            let [key, times, lower, upper, columns] =
                ["key", "time columns", "lower bound", "upper bound", "column list"].map(field);
            let outer = field("join type") == "left";
            let used = used_columns(field("number of streams").parse().unwrap_or(0), parts);
            format!("join on {key} at {times} within {lower} {upper} outer {outer} of {columns} using {used}")
        }
        "join" => {
            let [mut kind, key, conditions, times, columns] =
                ["join type", "key", "condition", "time columns", "column list"].map(field);
            kind[..1].make_ascii_uppercase();
            let strategy = if has("strategy") { format!("{} ", field("strategy")) } else { String::new() };
            format!("join {strategy}{kind} on {key} if {conditions} at {times} of {columns}{ending}")
        }
        // No release has this operator.
        operator => {
            let fields: Vec<_> = layout.fields.keys().map(|name| format!("{name}={}", field(name))).collect();
            format!("{operator} {} of {}", fields.join("; "), parts.join(", "))
        }
    }
}

/// Lists the columns of each stream, as in `[{0, 2}, {}]`. Each part has the form `STREAM.COLUMN`, by position.
fn used_columns(streams: usize, parts: &[&str]) -> String {
    let of_stream = |stream: usize| {
        let prefix = format!("{stream}.");
        let columns: Vec<_> = parts.iter().filter_map(|part| part.strip_prefix(&prefix)).collect();
        format!("{{{}}}", columns.join(", "))
    };

    format!("[{}]", Vec::from_iter((0..streams).map(of_stream)).join(", "))
}
