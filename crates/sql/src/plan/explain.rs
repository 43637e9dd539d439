//! Describes a relational tree, and the state that each of its operators keeps.

use std::fmt::Write;
use std::rc::Rc;

use super::stage::{Edge, Item, JoinKind, OverMode, Stage};
use super::tree::{Aggregation, Grouping, Join, Kind, Node, Over, Plan, Strategy, unique_names};
use super::window::length;

const UNBOUNDED: &str = "grows with the input";

/// Returns one line for each node, with its inputs indented below it. One line for each skipped shuffle follows.
pub(super) fn explain(root: &Plan, stages: &[Stage]) -> String {
    let mut text = String::new();
    write_node(root, 0, &mut Vec::new(), &mut text);
    for stage in stages.iter().filter(|stage| stage.same_key_input.is_some()) {
        let _ = writeln!(text, "no shuffle before the {} step: its rows already have the key", stage.role);
    }
    text
}

fn write_node(plan: &Plan, depth: usize, seen: &mut Vec<*const Node>, text: &mut String) {
    let (indent, inputs) = ("  ".repeat(depth), plan.kind.inputs());
    let (line, state) = describe(plan);
    if seen.contains(&Rc::as_ptr(plan)) && !inputs.is_empty() {
        let _ = writeln!(text, "{indent}{line} (as above)");
        return;
    }
    seen.push(Rc::as_ptr(plan));
    let starts_updates = plan.updates && inputs.iter().all(|input| !input.updates);
    let _ = writeln!(text, "{indent}{line}{}", if starts_updates { " (updates rows)" } else { "" });
    if let Some(state) = state {
        let _ = writeln!(text, "{indent}  keeps {state}");
    }
    inputs.into_iter().for_each(|input| write_node(input, depth + 1, seen, text));
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

/// Returns the work of a node, and its state if it has any.
fn describe(plan: &Node) -> (String, Option<String>) {
    let line = match &plan.kind {
        Kind::Scan(stream, _) => format!("scan {stream}"),
        Kind::Table(table, _) => format!("table {table}"),
        Kind::Values(_, rows) => format!("values: {} row(s)", rows.len()),
        Kind::Filter(_, conditions) => format!("filter {}", list(conditions)),
        Kind::Project(..) => format!("select {}", list(plan.columns.iter().map(|column| &column.name))),
        Kind::Extend(input, step, _) => step.describe(&unique_names(&input.columns)),
        Kind::Watermark(_) => "read the watermark".to_owned(),
        Kind::Union(_) => "union all".to_owned(),
        Kind::Aggregate(input, aggregation) => return aggregate(input, aggregation),
        Kind::Join(.., spec) => return join(spec),
        Kind::Over(input, spec) => return over(input, spec),
    };
    (line, None)
}

fn aggregate(input: &Node, Aggregation { keys, calls, grouping }: &Aggregation) -> (String, Option<String>) {
    let mut line = format!("aggregate [{}]", list(calls.iter().map(|(_, call)| &call.label)));
    let _ = write!(line, " by [{}]", list(keys.iter().map(|key| &key.label)));
    let has_values = calls.iter().any(|(call, _)| call.is_distinct() || (input.updates && !call.is_invertible()));
    let values = if has_values { ", with its distinct arguments" } else { "" };
    let state = match grouping {
        Grouping::Window(window, _) => {
            let _ = write!(line, " in {window}");
            format!("one entry for each key and open window{values}, until the watermark closes it")
        }
        Grouping::WindowKey(..) => format!("one entry for each group{values}, until the watermark closes its window"),
        _ if keys.is_empty() => format!("one entry{values}"),
        _ if input.updates => format!("one entry for each group{values}, until its last row is removed"),
        Grouping::Running | Grouping::All => format!("one entry for each group{values}; {UNBOUNDED}"),
    };
    (line, Some(state))
}

fn join(join: &Join) -> (String, Option<String>) {
    let kind = match join.kind {
        JoinKind::Inner => "join",
        JoinKind::Left => "left join",
        JoinKind::Full => "full join",
        JoinKind::Semi => "semi-join",
        JoinKind::Anti => "anti-join",
        JoinKind::Mark => "test for a match",
    };
    let (strategy, mut state) = match join.strategy {
        Strategy::Lookup => ("table", "the table, in each process".to_owned()),
        Strategy::Interval { lower, upper, .. } => (
            "interval",
            format!("the rows of both sides, until the watermark is {} past them", length(upper.max(-lower).max(0))),
        ),
        Strategy::Temporal { .. } => {
            ("temporal", "the newest version of each key, and all rows until the watermark passes them".to_owned())
        }
        Strategy::Current => {
            ("lookup", "the current rows of the right side, and the left rows until the next checkpoint".to_owned())
        }
        Strategy::Regular => ("regular", format!("the rows of both sides; {UNBOUNDED}")),
    };
    if join.keys.is_empty() && !matches!(join.strategy, Strategy::Lookup) {
        state += "; without a key, one task holds them all";
    }
    let mut line = format!("{strategy} {kind} on [{}]", list(join.predicates.iter().map(|it| &it.test)));
    line.truncate(line.strip_suffix(" on []").map_or(line.len(), str::len));
    (line, Some(state))
}

fn over(input: &Node, over: &Over) -> (String, Option<String>) {
    let names = unique_names(&input.columns);
    let show = |item: &Item| item.describe(&names);
    let what = match over.limit {
        Some(limit) => format!("top {}", limit.last),
        None if over.calls.is_empty() => "sort".to_owned(),
        None => format!("over [{}]", list(over.calls.iter().map(|(_, column)| &column.name))),
    };
    let order = over.order.iter().map(|(item, order)| show(item) + if order.descending { " DESC" } else { "" });
    let line = format!("{what} by [{}] in the order of [{}]", list(over.partition.iter().map(show)), list(order));
    let looks_at_range =
        over.calls.iter().all(|(call, _)| call.frame().is_some_and(|it| matches!(it.start, Edge::Range(_))));
    let state = match (over.mode, over.limit) {
        (OverMode::Window { .. }, _) => "the rows of each open window, until the watermark closes it".to_owned(),
        (OverMode::InOrder, _) if looks_at_range => "each row until the watermark has passed its frames".to_owned(),
        (OverMode::InOrder, _) => {
            "running results and the last frame of each partition; grows with the keys".to_owned()
        }
        (OverMode::Updating, Some(_)) if !input.updates => {
            "the top rows of each partition; grows with the keys".to_owned()
        }
        (OverMode::Updating, _) => format!("all rows; {UNBOUNDED}"),
    };
    (line, Some(state))
}
