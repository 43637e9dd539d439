//! Orders inner joins so that each has a key, and so that a long chain drops rows early. It keeps the order of `FROM`
//! as far as possible, and needs no statistics.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::push_filters::join;
use crate::plan::nodes::{Join, JoinKind, Kind, Node, Plan, Strategy, select};
use crate::plan::predicate::Predicate;

/// The order of fewer inputs does not depend on their filters, so that an edit of a filter keeps their state.
const MIN_LONG_CHAIN: usize = 5;

/// Returns the plan with its joins in a better order, if there is one.
pub(in crate::plan) fn order_joins(plan: &Plan) -> Option<Plan> {
    if let Some(ordered) = Chain::of(plan).ordered() {
        return Some(ordered);
    }

    let kind = match &plan.kind {
        Kind::Filter(input, conditions) => Kind::Filter(order_joins(input)?, conditions.clone()),
        Kind::Project(input, items) => Kind::Project(order_joins(input)?, items.clone()),
        Kind::Extend(input, step, columns) => Kind::Extend(order_joins(input)?, step.clone(), columns.clone()),
        Kind::Join(left, right, join) => Kind::Join(order_joins(left)?, right.clone(), join.clone()),
        _ => return None,
    };
    Some(kind.plan())
}

/// Returns `true` if a plan pairs all rows of two inputs that can both be large.
pub(in crate::plan) fn has_cross_join(plan: &Plan) -> bool {
    let mut seen = BTreeSet::new();
    let mut queue = vec![plan];

    while let Some(plan) = queue.pop() {
        if let Kind::Join(left, right, join @ Join { strategy: Strategy::Regular, .. }) = &plan.kind
            && join.keys.is_empty()
            && join.kind != JoinKind::Mark
            && (join.kind.has_pairs() || !join.predicates.is_empty())
            && !is_small(left)
            && !is_small(right)
        {
            return true;
        }
        queue.extend(plan.kind.inputs().into_iter().filter(|input| seen.insert(Rc::as_ptr(input))));
    }
    false
}

fn is_small(plan: &Node) -> bool {
    match &plan.kind {
        _ if plan.is_identified_by(&[]) => true,
        Kind::Values(..) => true,
        Kind::Filter(input, _) | Kind::Project(input, _) | Kind::Extend(input, ..) => is_small(input),
        _ => false,
    }
}

fn is_filtered(plan: &Node) -> bool {
    match &plan.kind {
        Kind::Filter(..) => true,
        Kind::Project(input, _) => is_filtered(input),
        _ => false,
    }
}

/// Consecutive inner joins without a time bound.
#[derive(Default)]
struct Chain {
    inputs: Vec<Plan>,
    /// The input that each column comes from.
    owners: Vec<usize>,
    predicates: Vec<Predicate>,
    /// The number of joins without a key.
    crosses: usize,
}

impl Chain {
    fn of(plan: &Plan) -> Self {
        let (mut chain, last) = match &plan.kind {
            Kind::Join(
                left,
                right,
                join @ Join { kind: JoinKind::Inner, strategy: Strategy::Regular | Strategy::Lookup, .. },
            ) => {
                let mut chain = Self::of(left);
                chain.predicates.extend(join.predicates.iter().cloned());
                chain.crosses += usize::from(join.keys.is_empty());
                (chain, right)
            }
            _ => (Self::default(), plan),
        };

        chain.owners.resize(plan.width(), chain.inputs.len());
        chain.inputs.push(last.clone());
        chain
    }

    /// Returns `true` if an equality connects the input `next` with those that are `joined`.
    fn has_key(&self, joined: &[usize], next: usize) -> bool {
        let reads = |columns: &BTreeSet<usize>, inputs: &[usize]| {
            !columns.is_empty() && columns.iter().all(|column| inputs.contains(&self.owners[*column]))
        };

        let mut operands = self.predicates.iter().flat_map(|it| &it.equality).flat_map(|[a, b]| [(a, b), (b, a)]);
        operands.any(|(a, b)| reads(a.0.columns(), joined) && reads(b.0.columns(), &[next]))
    }

    /// Returns `true` if an input should be joined as soon as it has a key.
    fn is_preferred(&self, input: usize) -> bool {
        let input = &self.inputs[input];

        // The joins after an updating input cannot expire, and an interval join would drop late rows.
        let may_be_interval = input.times.iter().any(|time| time.event || time.window.is_some())
            && self.predicates.iter().any(|it| it.bounds.iter().any(Option::is_some));
        self.inputs.len() >= MIN_LONG_CHAIN && is_filtered(input) && !input.updates && !may_be_interval
    }

    /// Returns the positions of the inputs in a better order, if there is one.
    fn better_order(&self) -> Option<Vec<usize>> {
        let mut order = vec![0];
        let mut rest = Vec::from_iter(1..self.inputs.len());
        let mut crosses = 0;

        while !rest.is_empty() {
            let keyed = (0..rest.len()).filter(|next| self.has_key(&order, rest[*next]));
            let next = keyed.min_by_key(|next| !self.is_preferred(rest[*next]));
            crosses += usize::from(next.is_none());
            order.push(rest.remove(next.unwrap_or(0)));
        }

        (!order.is_sorted() && (crosses == 0 || crosses < self.crosses)).then_some(order)
    }

    fn ordered(mut self) -> Option<Plan> {
        let order = self.better_order()?;

        let mut columns = Vec::from_iter(0..self.owners.len());
        columns.sort_by_key(|column| order.iter().position(|input| *input == self.owners[*column]));
        let mut positions = vec![0; columns.len()];
        columns.into_iter().enumerate().for_each(|(position, column)| positions[column] = position);

        let mut plan = self.inputs[0].clone();
        for input in order[1..].iter().map(|input| &self.inputs[*input]) {
            let width = plan.width() + input.width();
            let ready = self.predicates.extract_if(.., |it| it.columns().all(|column| positions[column] < width));
            plan = join(
                plan,
                input.clone(),
                JoinKind::Inner,
                ready.map(|it| it.remap(&|column| positions[column])).collect(),
            );
        }
        Some(select(plan, positions))
    }
}
