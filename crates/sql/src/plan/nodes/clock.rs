//! The filter that follows the clock.

use squall_types::Value;
use squall_types::topology::{LayoutValue, StateLayout};

use super::logical::{UNBOUNDED, describe_columns, list};
use super::lowering::numbered;
use super::physical::{layout, storing_removable_rows, text};
use super::{Derived, Flow, Logical, Lowering, Needed, Operator, Physical, PhysicalNode, Plan};
use crate::Expr;
use crate::plan::transform::Item;

/// The effect of one of a row's times. Each variant has the microseconds from that time to the effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockBound {
    /// The row is not in the result before then.
    Enters(i64),
    /// The row is not in the result from then on.
    Leaves(i64),
}

/// The time for which a row is in the result, in microseconds. It is never empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stay {
    /// The first instant.
    pub enters: i64,
    /// The first instant after it, if the row ever leaves.
    pub leaves: Option<i64>,
}

impl Stay {
    /// Returns `true` if the row has left at the time `now`.
    pub fn is_over(self, now: i64) -> bool {
        self.leaves.is_some_and(|leaves| leaves <= now)
    }
}

/// The shape of a filter that follows the clock.
#[derive(Clone, Debug)]
pub struct ClockFilter {
    /// The meaning of each of a row's first columns.
    pub bounds: Vec<ClockBound>,
}

impl ClockFilter {
    /// Returns `None` if the row passes the filter at no time.
    pub fn stay(&self, row: &[Value]) -> Option<Stay> {
        let mut stay = Stay { enters: i64::MIN, leaves: None };

        for (bound, time) in self.bounds.iter().zip(row) {
            let time = time.as_timestamp()?.micros();
            match *bound {
                ClockBound::Enters(after) => stay.enters = stay.enters.max(time.saturating_add(after)),
                ClockBound::Leaves(after) => {
                    let leaves = time.saturating_add(after);
                    stay.leaves = Some(stay.leaves.map_or(leaves, |other| other.min(leaves)));
                }
            }
        }

        (!stay.is_over(stay.enters)).then_some(stay)
    }

    /// Returns `true` if rows leave the result as time passes.
    pub fn removes_rows(&self) -> bool {
        self.bounds.iter().any(|bound| matches!(bound, ClockBound::Leaves(_)))
    }
}

impl Physical for ClockFilter {
    fn accepts_retractions(&self) -> bool {
        true
    }

    fn layout_with_retractions(&self, node: &PhysicalNode, layout: StateLayout) -> StateLayout {
        if node.output.is_append() { storing_removable_rows(layout) } else { layout }
    }
}

pub(super) struct ClockNode<'a> {
    pub input: &'a Plan,
    pub bounds: &'a [(Expr, ClockBound)],
}

impl ClockNode<'_> {
    fn shape(&self) -> ClockFilter {
        ClockFilter { bounds: self.bounds.iter().map(|(_, bound)| *bound).collect() }
    }
}

impl<'a> Logical<'a> for ClockNode<'a> {
    fn inputs(&self) -> Vec<&'a Plan> {
        vec![self.input]
    }

    fn derive(&self, derived: &mut Derived) {
        derived.delay();
        derived.updates |= self.shape().removes_rows();
    }

    fn explain(&self) -> String {
        format!("compare [{}] with the clock", list(self.bounds.iter().map(|(time, _)| time)))
    }

    fn explain_state(&self) -> Option<String> {
        Some(if self.shape().removes_rows() {
            "each row until it leaves".to_owned()
        } else if self.input.updates {
            format!("all rows; {UNBOUNDED}")
        } else {
            "each row until it is due".to_owned()
        })
    }

    fn lower(&self, lowering: &mut Lowering<'_>, plan: &Plan, needed: &Needed) -> Flow {
        let input = self.input;
        let shape = self.shape();

        let mut items = Vec::from_iter(self.bounds.iter().map(|(time, _)| Item::from(time.clone())));
        items.extend(needed.iter().copied().map(Item::Column));
        let mut names = Vec::from_iter(numbered("time", self.bounds.len()));
        names.extend(needed.iter().map(|column| input.columns[*column].name.clone()));
        let fields = Vec::from_iter(numbered("field", items.len()));

        let flow = lowering.flow_for(input, &items);
        let mut node = lowering.feed(flow, &items, fields.clone());

        let mut layout = lowering
            .with_input(layout("clock filter", 1), &[node])
            .with("bounds", LayoutValue::Opaque(describe(&shape.bounds)))
            .with("column list", text(list(describe_columns(plan, needed.iter().copied()))));
        if input.updates {
            layout = storing_removable_rows(layout);
        }

        if shape.removes_rows() {
            let flow = Flow::reading("recent", &[node], names.clone()).updating(input.updates, input.updates);
            let all = flow.columns.clone();
            node = lowering.add_node(Flow { operator: Operator::DropPast(shape.clone()), ..flow }, all, fields);
        }

        // Equal rows enter and leave together, so the whole row is the key.
        let flow = Flow::reading("clock", &[node], names).holding(plan.width(), self.bounds.len(), needed.clone());
        flow.keyed(items.len(), Operator::Clock(shape), layout).updating(input.updates, plan.updates)
    }
}

/// Checkpoints store this text, so it must not change.
fn describe(bounds: &[ClockBound]) -> String {
    list(bounds.iter().map(|bound| match bound {
        ClockBound::Enters(after) => format!("enters {after}"),
        ClockBound::Leaves(after) => format!("leaves {after}"),
    }))
}
