//! Finds the features for which a model imputes a missing value.

use std::collections::BTreeSet;

use tract_onnx::pb::{GraphProto, NodeProto};

use super::translate::replaced_value;

/// The operators that keep each NaN in its place.
const ELEMENTWISE: [&str; 2] = ["Identity", "Scaler"];

/// Returns, for each feature in `input`, whether every path from it to an output passes an `Imputer` of NaN first.
///
/// A NaN that reached any other operator could give a plausible but arbitrary result, as it does in a tree.
pub(super) fn imputed_features(graph: &GraphProto, input: &str, features: usize) -> Vec<bool> {
    let is_imputer = |node: &NodeProto| node.op_type == "Imputer" && replaced_value(node).is_nan();
    let mut imputed = vec![graph.node.iter().any(is_imputer); features];

    // The values in which a NaN would not be replaced. A node's readers come after it, so they are visited first.
    let mut exposed = BTreeSet::from_iter(graph.output.iter().map(|output| output.name.as_str()));
    for node in graph.node.iter().rev() {
        let is_exposed = node.output.iter().any(|output| exposed.contains(output.as_str()));
        if is_imputer(node) || (ELEMENTWISE.contains(&node.op_type.as_str()) && !is_exposed) {
            continue;
        }

        match selected_features(graph, node, input) {
            Some(selected) if is_exposed => {
                for (feature, is_imputed) in (0..).zip(&mut imputed) {
                    *is_imputed &= !selected.contains(&feature);
                }
            }
            Some(_) => {}
            None => exposed.extend(node.input.iter().map(String::as_str)),
        }
    }

    if exposed.contains(input) {
        imputed.fill(false);
    }
    imputed
}

/// Returns the features that a node takes from `input`, if it is the selection with which a `ColumnTransformer` begins.
fn selected_features<'a>(graph: &'a GraphProto, node: &NodeProto, input: &str) -> Option<&'a [i64]> {
    let [from, indices] = node.input.as_slice() else { return None };
    if node.op_type != "ArrayFeatureExtractor" || from != input {
        return None;
    }

    let indices = &graph.initializer.iter().find(|constant| constant.name == *indices)?.int64_data;
    let is_plain = !indices.is_empty() && indices.iter().all(|index| *index >= 0);
    is_plain.then_some(indices)
}
