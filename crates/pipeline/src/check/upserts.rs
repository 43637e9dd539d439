//! Checks the spouts that follow a table.

use squall_sql::StreamSchema;

use crate::document::{Item, Node};
use crate::model::{Component, Kind};
use crate::problem::Problems;

/// Returns the schema of the spout in `node`, whose rows are identified by the columns `key`.
pub(super) fn schema(rows: StreamSchema, key: &[String], node: &Node, problems: &mut Problems) -> StreamSchema {
    for option in ["event_time", "arrival_column"].into_iter().filter(|option| node.get(option).is_some()) {
        let message = format!("a spout that updates its rows cannot have `{option}`");
        problems.at(&node.span_of([option]), message).help("remove it; to group by time, use date_trunc in GROUP BY");
    }
    let (names, mut positions) = (|| rows.columns.iter().map(|column| column.name.as_str()), Vec::new());
    for name in key {
        match names().position(|known| known == name) {
            Some(position) if positions.contains(&position) => {
                problems.at(&node.span_of(["key"]), format!("the key lists `{name}` twice"));
            }
            Some(position) => positions.push(position),
            None => {
                problems.at(&node.span_of(["key"]), format!("unknown field `{name}`")).suggest(name, names());
            }
        }
    }
    rows.with_changes(Some(positions).filter(|key| !key.is_empty()))
}

/// Refuses to turn checkpoints off, because a position would then outlive the stored rows.
pub(super) fn check(components: &[Component], root: &Node, problems: &mut Problems) {
    let enabled = root.get("checkpoints").and_then(|section| section.get("enabled"));
    let is_updating =
        |it: &&Component| matches!(&it.kind, Kind::Source { connector, .. } if connector.change_key().is_some());
    if let Some((node, spout)) =
        enabled.filter(|it| it.item == Item::Bool(false)).zip(components.iter().find(is_updating))
    {
        let message = format!("`{}` stores the rows of a table, which needs checkpoints", spout.id);
        problems.at(&node.span, message).help("remove `enabled = false`");
    }
}
