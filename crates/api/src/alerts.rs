//! Merges the lists of firing alerts that the tasks of `alert` bolts send on the views stream.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use squall_proto::live::{ALERT_LIST_PREFIX, IS_ALERT, MAX_ALERTS};
use squall_proto::v1;
use squall_types::topology::Topology;

/// The time for which a reader waits for a topology's lists.
pub const WAIT: Duration = Duration::from_secs(3);

/// An alert that is firing.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Alert {
    /// The topology's name.
    pub topology: String,
    /// The bolt's name.
    pub rule: String,
    /// The key's columns, as text.
    pub key: BTreeMap<String, String>,
    /// The rule's labels when the alert fired.
    pub labels: BTreeMap<String, String>,
    /// The message when the alert fired.
    pub message: String,
    /// `condition` or `no_data`.
    pub reason: String,
    /// The time at which the alert fired, in Unix milliseconds.
    pub started_at_ms: i64,
    /// The ID in the episode's `firing` and `resolved` rows.
    pub alert_id: String,
}

/// The alerts that are firing.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct Alerts {
    /// At most 1,000 alerts, oldest first.
    pub alerts: Vec<Alert>,
    /// The number of firing alerts, including those that are not listed.
    pub total: u64,
    /// Whether a limit has cut the list.
    pub truncated: bool,
    /// Topologies with tasks that did not answer. Their alerts may be missing from the list and the total.
    pub incomplete: Vec<String>,
}

impl Alerts {
    /// Adds the alerts of one topology.
    pub fn add(&mut self, lists: TaskLists) {
        if !lists.is_complete() {
            self.incomplete.push(lists.topology.clone());
        }
        for list in lists.received.into_values() {
            self.total = self.total.saturating_add(list.received);
            self.alerts.extend(list.rows.iter().filter_map(|row| parse(&lists.topology, &list.columns, row)));
            self.alerts.sort_by(|a, b| (a.started_at_ms, &a.alert_id).cmp(&(b.started_at_ms, &b.alert_id)));
            self.alerts.truncate(MAX_ALERTS);
        }
        self.truncated = self.total > self.alerts.len() as u64;
    }
}

/// The lists that a topology's tasks have sent so far.
#[derive(Debug)]
pub struct TaskLists {
    topology: String,
    /// The number of tasks of `alert` bolts. `None` if the description cannot be read.
    expected: Option<usize>,
    received: BTreeMap<String, v1::ViewUpdate>,
}

impl TaskLists {
    /// Starts with no lists.
    pub fn new(topology: &v1::Topology) -> Self {
        let expected = serde_json::from_str::<Topology>(&topology.description).ok().map(|described| {
            let rules = described.components.iter().filter(|it| IS_ALERT.is_set(&it.config));
            let tasks = rules.map(|rule| {
                // Count tasks from the executors, because a rebalance does not change the description. A local run has
                // no executors.
                let own = topology.executors.iter().filter(|it| it.component == rule.id.as_str());
                let counted = own.map(|it| it.last_task.saturating_sub(it.first_task) + 1).reduce(|a, b| a + b);
                counted.unwrap_or(rule.tasks) as usize
            });
            tasks.sum::<usize>()
        });
        let name = topology.summary.as_ref().map_or_default(|it| it.name.clone());
        Self { topology: name, expected, received: BTreeMap::new() }
    }

    /// Keeps an update if it is a task's list.
    pub fn offer(&mut self, update: v1::ViewUpdate) {
        if update.view.starts_with(ALERT_LIST_PREFIX) {
            self.received.insert(update.view.clone(), update);
        }
    }

    /// Returns `true` if every task has sent its list, or the topology has no `alert` bolt.
    pub fn is_complete(&self) -> bool {
        self.expected.is_some_and(|expected| self.received.len() >= expected)
    }
}

/// Parses a row, which has the columns of the bolt's output, with `started_at` in milliseconds.
fn parse(topology: &str, columns: &[String], row: &str) -> Option<Alert> {
    let values: Vec<Value> = serde_json::from_str(row).ok()?;
    let [rule, key @ .., _state, started_at, _at, id, reason, message, labels] = values.as_slice() else { return None };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Some(Alert {
        topology: topology.to_owned(),
        rule: text(rule),
        key: columns.iter().skip(1).cloned().zip(key.iter().map(text)).collect(),
        labels: labels.as_object().into_iter().flatten().map(|(name, value)| (name.clone(), text(value))).collect(),
        message: text(message),
        reason: text(reason),
        started_at_ms: started_at.as_i64()?,
        alert_id: text(id),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_proto::live::alert_list_name;

    use super::*;

    fn list(task: u32, times: std::ops::Range<i64>) -> v1::ViewUpdate {
        let row = |at: i64| json!(["hot", at, "firing", at, null, "id", "condition", "text", { "a": "b" }]).to_string();
        let rows: Vec<_> = times.map(row).collect();
        let (view, columns) = (alert_list_name(task), vec!["rule".to_owned(), "device".to_owned()]);
        v1::ViewUpdate { view, columns, received: rows.len() as u64, rows, ..v1::ViewUpdate::default() }
    }

    #[test]
    fn the_oldest_alerts_are_kept_and_gaps_are_reported() {
        let mut lists = TaskLists { topology: "plant".to_owned(), expected: Some(3), received: BTreeMap::new() };
        lists.offer(list(1, 600..1_200));
        lists.offer(list(2, 0..600));
        lists.offer(list(2, 0..600));
        lists.offer(v1::ViewUpdate { view: "chart".to_owned(), ..list(3, 0..1) });
        let mut all = Alerts::default();
        all.add(lists);
        assert_eq!((all.alerts.len(), all.total, all.truncated), (MAX_ALERTS, 1_200, true));
        assert_eq!(all.incomplete, ["plant"]);
        let last = &all.alerts[MAX_ALERTS - 1];
        assert_eq!((last.started_at_ms, last.key["device"].as_str(), last.labels["a"].as_str()), (999, "999", "b"));
    }
}
