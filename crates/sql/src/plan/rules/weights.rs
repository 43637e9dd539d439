//! Adds a weight to the rows of each node that removes rows, or whose reader expects one. It is the last rule.

use squall_types::Value;

use crate::plan::changelog::WEIGHT;
use crate::plan::nodes::{Operator, PhysicalNode, PhysicalPlan};
use crate::plan::transform::Item;

pub(in crate::plan) fn add_weights(plan: &mut PhysicalPlan) {
    let expects_weight =
        |reader: &PhysicalNode| reader.input.is_retract() || reader.operator.physical().takes_weights(reader);

    for index in 0..plan.nodes.len() {
        let is_expected = plan.readers(index).any(|(_, reader)| expects_weight(reader));
        let node = &mut plan.nodes[index];

        match node.operator {
            // Its operator passes the weights around the transform.
            _ if node.output.is_retract() => node.fields.push(WEIGHT.to_owned()),
            // Only an aggregate without keys reads such a source directly, and that row has its own weight.
            Operator::Values(_) => {}
            _ if is_expected || matches!(node.operator, Operator::Partial(_)) => {
                node.transform.items.push(Item::Constant(Value::Int(1)));
                node.fields.push(WEIGHT.to_owned());
            }
            _ => {}
        }
    }
}
