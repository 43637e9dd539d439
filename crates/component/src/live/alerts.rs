//! Shares the currently firing alerts (open episodes) of an alert bolt's tasks with readers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use squall_proto::live::{MAX_ALERTS, alert_list_name};
use squall_proto::v1;
use squall_types::Value;

use super::cell::{row_json, shortened};

/// Longer values are truncated.
const MAX_VALUE_BYTES: usize = 4 << 10;
/// The size limit of the rows in one task's list.
const MAX_LIST_BYTES: usize = 1 << 20;

/// The lists of one component's tasks in one slot, by task ID.
///
/// A list outlives its task, so that a finished local run still shows it. The leader ignores tasks that have moved.
#[derive(Debug, Default)]
pub(crate) struct SharedAlerts(Mutex<BTreeMap<u32, AlertList>>);

impl SharedAlerts {
    /// Replaces a task's list with an empty one, and returns it.
    pub fn replace(&self, task: u32, columns: Vec<String>) -> AlertList {
        let list = AlertList(Arc::new(Mutex::new(Content { columns, ..Content::default() })));
        self.0.lock().insert(task, list.clone());
        list
    }

    /// Renders the complete lists whose tasks are not in `sent`, and adds those tasks to it.
    pub fn unsent(&self, sent: &mut BTreeSet<u32>) -> Vec<v1::ViewUpdate> {
        let lists = self.0.lock().clone();
        let mut updates = Vec::new();
        for (task, list) in lists {
            if !sent.contains(&task)
                && let Some(update) = list.render(task)
            {
                sent.insert(task);
                updates.push(update);
            }
        }
        updates
    }
}

#[derive(Debug, Default)]
struct Content {
    columns: Vec<String>,
    /// The rows by start time and ID.
    rows: BTreeMap<(i64, Value), Vec<Value>>,
    is_complete: bool,
}

/// The open episodes of one task.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct AlertList(Arc<Mutex<Content>>);

impl AlertList {
    /// Adds an episode.
    pub fn insert(&self, started_at: i64, id: Value, row: Vec<Value>) {
        self.0.lock().rows.insert((started_at, id), row);
    }

    /// Removes an episode.
    pub fn remove(&self, started_at: i64, id: Value) {
        self.0.lock().rows.remove(&(started_at, id));
    }

    /// Records that the list has all of the task's open episodes.
    pub fn complete(&self) {
        self.0.lock().is_complete = true;
    }

    /// Renders the oldest episodes, or returns `None` if the list is incomplete. `received` counts all episodes.
    fn render(&self, task: u32) -> Option<v1::ViewUpdate> {
        let content = self.0.lock();
        if !content.is_complete {
            return None;
        }
        let copy = |row: &Vec<Value>| row.iter().map(|value| shortened(value, MAX_VALUE_BYTES)).collect::<Vec<_>>();
        let oldest: Vec<_> = content.rows.values().take(MAX_ALERTS).map(copy).collect();
        let (columns, received) = (content.columns.clone(), content.rows.len() as u64);
        drop(content);
        let mut bytes = 0;
        let rows = oldest.iter().map(|row| row_json(row)).take_while(|row| {
            bytes += row.len();
            bytes <= MAX_LIST_BYTES
        });
        let (view, rows) = (alert_list_name(task), rows.collect());
        Some(v1::ViewUpdate { view, columns, rows, received, ..v1::ViewUpdate::default() })
    }
}
