//! Finds the keyed nodes whose rows already have their key, and so need no shuffle.
//!
//! Such a node still groups its input by key, which sends each row to the task with its sender's index. Placing those
//! two tasks together keeps the row in its process. Results and state do not depend on that placement.

use crate::plan::nodes::{Input, PhysicalNode, PhysicalPlan, Shuffle};
use crate::plan::transform::Item;

/// For each part of the key by which rows are partitioned, the positions of the columns that hold it.
type Key = Vec<Vec<usize>>;

/// Marks the first input of each keyed node that has its key as [`Shuffle::SameKey`].
pub(in crate::plan) fn skip_shuffles(plan: &mut PhysicalPlan) {
    // The key of each earlier node's output. It is empty if the rows have none.
    let mut outputs: Vec<Key> = Vec::new();

    for index in 0..plan.nodes.len() {
        let node = &plan.nodes[index];
        let has_key = |from: usize| {
            let key = &outputs[from];
            key.len() == node.keys && key.iter().enumerate().all(|(field, holders)| holders.contains(&field))
        };
        let same_key = node.inputs.iter().position(|input| node.keys > 0 && input.node().is_some_and(has_key));

        let inputs: Vec<usize> = node.inputs.iter().filter_map(Input::node).collect();
        let key = match inputs.as_slice() {
            [only] if node.keys == 0 => outputs[*only].clone(),
            _ => (0..node.keys).map(|part| result_columns(plan, node, &inputs, part)).collect(),
        };
        outputs.push(key.iter().map(|columns| copies(node, columns).collect()).collect());

        if let Some(input) = same_key {
            plan.nodes[index].inputs[input].shuffle = Shuffle::SameKey;
        }
    }
}

/// Returns the output fields of a node that copy one of these columns of its transform's input.
fn copies(node: &PhysicalNode, columns: &[usize]) -> impl Iterator<Item = usize> {
    let items = &node.transform.items;
    (0..items.len()).filter(move |field| items[*field].as_column().is_some_and(|column| columns.contains(&column)))
}

/// Returns the columns in the result of a keyed operator that hold one part of its key.
fn result_columns(plan: &PhysicalPlan, node: &PhysicalNode, inputs: &[usize], part: usize) -> Vec<usize> {
    let passed = |input: usize, skipped: usize, first: usize| -> Vec<usize> {
        let sender = &plan.nodes[inputs[input]];
        let column = Vec::from_iter(sender.transform.items.get(part).and_then(Item::as_column));
        let fields = copies(sender, &column).filter_map(|field| field.checked_sub(node.keys + skipped));
        fields.map(|column| first + column).collect()
    };

    node.operator.physical().key_columns(part, &passed)
}
