//! A physical node that is under construction.

use squall_types::Value;
use squall_types::topology::StateLayout;

use super::{Operator, Origin};
use crate::Expr;
use crate::plan::changelog::Changelog;
use crate::plan::transform::{Item, Step};

/// A physical node whose output columns are not known yet.
pub(super) struct Flow {
    pub role: &'static str,
    pub inputs: Vec<Origin>,
    pub keys: usize,
    pub operator: Operator,
    pub layout: Option<StateLayout>,
    /// The names of the columns that the steps start with, followed by those that the steps append.
    pub names: Vec<String>,
    pub input_width: usize,
    pub steps: Vec<Step>,
    /// The value of each column of the tree's node. A computed one becomes a step only if an expression reads it.
    pub columns: Vec<Item>,
    pub input: Changelog,
    pub output: Changelog,
    /// Describes how earlier nodes compute the rows, if they update.
    pub lineage: String,
}

impl Flow {
    /// Starts a flow over rows that only append.
    pub fn stateless(role: &'static str, inputs: Vec<Origin>, names: Vec<String>) -> Self {
        Self {
            role,
            inputs,
            keys: 0,
            operator: Operator::Map,
            layout: None,
            input_width: names.len(),
            columns: (0..names.len()).map(Item::Column).collect(),
            names,
            steps: Vec::new(),
            input: Changelog::Append,
            output: Changelog::Append,
            lineage: String::new(),
        }
    }

    /// Starts a flow that reads earlier nodes.
    pub fn reading(role: &'static str, nodes: &[usize], names: Vec<String>) -> Self {
        Self::stateless(role, nodes.iter().copied().map(Origin::Node).collect(), names)
    }

    /// Sets an operator that keeps state by the first `keys` fields of its input.
    pub fn keyed(self, keys: usize, operator: Operator, layout: StateLayout) -> Self {
        Self { keys, operator, layout: Some(layout), ..self }
    }

    /// Sets whether rows can be removed from the input and from the output.
    pub fn updating(self, input: bool, output: bool) -> Self {
        Self { input: Changelog::of(input), output: Changelog::of(output), ..self }
    }

    /// Records that the node has `width` columns, and that the row holds the columns `kept` from position `first` on.
    pub fn holding(mut self, width: usize, first: usize, kept: impl IntoIterator<Item = usize>) -> Self {
        self.columns = vec![Item::Constant(Value::Null); width];
        kept.into_iter().zip(first..).for_each(|(column, position)| self.columns[column] = Item::Column(position));
        self
    }

    /// Returns the position of a node's column in the row.
    pub fn position(&mut self, column: usize) -> usize {
        self.columns[column].as_column().unwrap_or_else(|| {
            let item = std::mem::replace(&mut self.columns[column], Item::Column(self.names.len()));
            self.names.push(item.describe(&self.names));
            self.steps.push(Step::Compute(item));
            self.names.len() - 1
        })
    }

    /// Translates an expression over the node's columns to one over the row.
    pub fn expr(&mut self, expr: &Expr) -> Expr {
        expr.columns().iter().for_each(|column| _ = self.position(*column));
        expr.remap(&|column| self.columns[column].as_column().unwrap_or(column))
    }

    /// Translates an item over the node's columns to one over the row.
    pub fn item(&mut self, item: &Item) -> Item {
        item.rewrite(&mut |leaf| match leaf {
            Item::Column(column) => self.columns[*column].clone(),
            Item::Expr(expr) => Item::Expr(self.expr(expr)),
            other => other.clone(),
        })
    }

    /// Adds a step that appends columns to both the node and the row.
    pub fn extend(&mut self, step: Step, names: impl IntoIterator<Item = String>) {
        self.steps.push(step);
        for name in names {
            self.columns.push(Item::Column(self.names.len()));
            self.names.push(name);
        }
    }
}
