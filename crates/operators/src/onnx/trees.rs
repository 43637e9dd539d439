//! Evaluates tree ensembles in place of tract.
//!
//! tract finds each leaf's weights by stepping over those of all earlier leaves, so its time per row grows with the
//! square of the number of trees. It also mistakes a `BRANCH_GTE` node for a leaf.

use std::hint::select_unpredictable;

use tract_onnx::tract_core::internal::{
    EvalContext, EvalOp, Op, StaticName, TValue, TVec, Tensor, TractError, TractResult, TypedFact, TypedModel, TypedOp,
    tvec,
};
use tract_onnx::tract_core::{as_op, op_as_typed_op, op_out_of_plan};
use tract_onnx_opl::ml::tree_ensemble_classifier::{Cmp, TreeEnsembleClassifier};

/// A node as tract stores it.
///
/// A branch has its feature, its children for true and for false, its threshold, and flags. The lowest byte of the flags
/// is the comparison, or 0 in a leaf. A leaf starts with the range of its weights.
type Node = [u32; 5];

/// The flag of a branch that sends NaN to its child for true.
const NAN_IS_TRUE: u32 = 0x100;
const COMPARISONS: [Cmp; 6] = [Cmp::LessEqual, Cmp::Less, Cmp::GreaterEqual, Cmp::Greater, Cmp::Equal, Cmp::NotEqual];

/// Replaces the model's tree ensembles.
pub(super) fn replace(model: &mut TypedModel) {
    for node in model.nodes_mut() {
        if let Some(original) = node.op_as::<TreeEnsembleClassifier>().cloned() {
            node.op = Box::new(Trees(original));
        }
    }
}

/// Sums the weights of each class over the leaves that a row reaches.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Trees(TreeEnsembleClassifier);

/// Moves each row's position in `positions` down to a leaf. Returns `None` if the tree has a cycle or an index that is
/// out of range.
///
/// The outcome of a comparison is unpredictable. Moving all rows one level at a time, without branching on it, lets the
/// CPU overlap their steps.
fn descend(nodes: &[Node], values: &[f32], width: usize, positions: &mut [u32]) -> Option<()> {
    for _ in 0..nodes.len() {
        let mut has_moved = false;
        for (position, row) in positions.iter_mut().zip(values.chunks_exact(width)) {
            let [feature, if_true, if_false, threshold, flags] = *nodes.get(*position as usize)?;
            if flags as u8 == 0 {
                continue;
            }
            let (value, threshold) = (*row.get(feature as usize)?, f32::from_bits(threshold));
            let holds = match flags as u8 {
                _ if value.is_nan() => flags & NAN_IS_TRUE != 0,
                // scikit-learn exports only this comparison.
                code if code == Cmp::LessEqual as u8 => value <= threshold,
                code => COMPARISONS.into_iter().find(|it| *it as u8 == code)?.compare(value, threshold),
            };
            (*position, has_moved) = (select_unpredictable(holds, if_true, if_false), true);
        }
        if !has_moved {
            return Some(());
        }
    }
    None
}

impl EvalOp for Trees {
    op_out_of_plan!();

    fn eval(&self, _: &EvalContext<'_>, inputs: TVec<TValue>) -> TractResult<TVec<TValue>> {
        let (data, classes) = (&self.0.ensemble.data, self.0.ensemble.n_classes());
        let roots = data.trees.try_as_plain_ram()?.as_slice::<u32>()?;
        let (nodes, _) = data.nodes.try_as_plain_ram()?.as_slice::<u32>()?.as_chunks::<5>();
        let (weights, _) = data.leaves.try_as_plain_ram()?.as_slice::<u32>()?.as_chunks::<2>();
        let damaged = || TractError::msg("a tree is damaged, or reads more features than it gets");
        let input = inputs.first().ok_or_else(damaged)?.cast_to::<f32>()?;
        let (&[rows, width @ (1..)], 1..) = (input.shape(), classes) else { return Err(damaged()) };
        let values = input.try_as_plain_ram()?.as_slice::<f32>()?;
        let (mut scores, mut leaves) = (vec![0.0_f32; rows * classes], vec![0; rows]);
        // Taking one tree at a time keeps its nodes in the cache.
        for root in roots {
            leaves.fill(*root);
            descend(nodes, values, width, &mut leaves).ok_or_else(damaged)?;
            for (leaf, scores) in leaves.iter().zip(scores.chunks_exact_mut(classes)) {
                let [start, end, ..] = nodes[*leaf as usize];
                for [class, weight] in weights.get(start as usize..end as usize).ok_or_else(damaged)? {
                    *scores.get_mut(*class as usize).ok_or_else(damaged)? += f32::from_bits(*weight);
                }
            }
        }
        Ok(tvec![Tensor::from_shape(&[rows, classes], &scores)?.into()])
    }
}

impl Op for Trees {
    op_as_typed_op!();

    fn name(&self) -> StaticName {
        self.0.name()
    }
}

impl TypedOp for Trees {
    as_op!();

    fn output_facts(&self, inputs: &[&TypedFact]) -> TractResult<TVec<TypedFact>> {
        self.0.output_facts(inputs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_branch_compares_and_a_damaged_tree_has_no_leaf() {
        let tree = |feature, if_true| {
            [[feature, if_true, 2, 1.0_f32.to_bits(), Cmp::GreaterEqual as u32], [7, 8, 0, 0, 0], [8, 9, 0, 0, 0]]
        };
        let start = |nodes: [Node; 3], value: f32| {
            let mut leaves = [0];
            descend(&nodes, &[value], 1, &mut leaves).map(|()| nodes[leaves[0] as usize][0])
        };
        assert_eq!([1.0, 0.5, f32::NAN].map(|value| start(tree(0, 1), value)), [Some(7), Some(8), Some(8)]);
        assert_eq!([tree(0, 0), tree(0, 3), tree(1, 1)].map(|nodes| start(nodes, 1.0)), [None; 3]);
    }
}
