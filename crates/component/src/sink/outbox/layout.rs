//! Finds the key, the key group and the hash of a sink's rows.

use std::ops::Range;
use std::sync::Arc;

use squall_engine::groups::KeyGroups;
use squall_engine::hash::key_hash;
use squall_types::topology::rebuild::{DELETED, SinkOutput};
use squall_types::topology::{Checked, Grouping, key_groups_of_task};
use squall_types::{KeyGroup, Schema, Value};
use xxhash_rust::xxh3::xxh3_64;

/// The shape of one task's input.
pub(super) struct Layout {
    /// The task's key groups.
    pub groups: Range<u16>,
    /// A hash of everything that must stay the same while rows are kept.
    pub form: u64,
    all_groups: KeyGroups,
    inputs: Vec<Input>,
    key: Vec<usize>,
    deleted: Option<usize>,
    /// All columns of the first input.
    columns: Vec<u16>,
    /// Makes all rows differ from those of another target, or with other names.
    seed: u64,
}

struct Input {
    width: usize,
    /// The columns that select a row's key group. Without any, it is the task's first.
    placing: Vec<u16>,
}

impl Layout {
    /// `output` is set if the rows have a key.
    pub fn new(
        topology: &Checked,
        component: usize,
        index: u16,
        schemas: &[Arc<Schema>],
        output: Option<&SinkOutput>,
    ) -> Self {
        let tasks = topology.tasks_of(component).count();
        let key = output.map_or_default(|it| it.key.clone());
        let mut inputs = Vec::new();
        let mut form = String::new();

        for (declared, schema) in topology.component(component).inputs.iter().zip(schemas) {
            let fields = schema.fields();
            let placing = match &declared.grouping {
                Grouping::Fields(by) => Vec::from_iter(by.iter().filter_map(|name| fields.position(name))),
                // These are the groups that the keys have after a rescale.
                _ if tasks == 1 => key.clone(),
                _ => Vec::new(),
            };

            form += &serde_json::json!([Vec::from_iter(fields.iter()), key, placing]).to_string();
            inputs.push(Input { width: fields.len(), placing: placing.into_iter().map(|at| at as u16).collect() });
        }

        let first = schemas[0].fields();
        let names = Vec::from_iter(first.iter().filter(|name| *name != DELETED));
        let seed = serde_json::json!([names, output.and_then(|it| it.remembers.as_ref())]);
        let groups = topology.topology().key_groups;
        let deleted = first.position(DELETED);

        Self {
            groups: key_groups_of_task(groups, tasks, index),
            form: xxh3_64(form.as_bytes()),
            all_groups: KeyGroups::new(groups, tasks),
            inputs,
            key,
            deleted,
            columns: (0..first.len()).filter(|at| Some(*at) != deleted).map(|at| at as u16).collect(),
            seed: xxh3_64(seed.to_string().as_bytes()),
        }
    }

    pub fn width(&self, input: u16) -> usize {
        self.inputs[usize::from(input)].width.max(1)
    }

    pub fn group_of(&self, input: u16, row: &[Value]) -> KeyGroup {
        let placing = &self.inputs[usize::from(input)].placing;
        if placing.is_empty() {
            return KeyGroup::new(self.groups.start);
        }
        self.all_groups.group_of(key_hash(row, placing))
    }

    pub fn key_of(&self, row: &[Value]) -> Vec<Value> {
        self.key.iter().map(|column| row[*column].clone()).collect()
    }

    /// Returns a row's hash, which is never 0.
    pub fn hash_of(&self, row: &[Value]) -> u64 {
        (key_hash(row, &self.columns) ^ self.seed).max(1)
    }

    pub fn is_deletion(&self, row: &[Value]) -> bool {
        self.deleted.is_some_and(|column| row[column] == Value::Bool(true))
    }

    /// Returns the row that deletes a key, if the sink takes deletions. Its other columns are null.
    pub fn deletion_of(&self, key: &[Value]) -> Option<Vec<Value>> {
        let mut row = vec![Value::Null; self.width(0)];
        row[self.deleted?] = Value::Bool(true);

        for (column, value) in self.key.iter().zip(key) {
            row[*column] = value.clone();
        }
        Some(row)
    }
}
