//! Turns a query over windows into one that retracts their results.
//!
//! A window that idleness has closed can get more rows. In the converted query, it removes its previous result and adds the
//! new one. The stages keep their names, and those of released queries keep their state versions.

use squall_types::Value;

use super::Query;
use super::stage::{Item, Operator, OverMode, Stage, StageInput, WEIGHT, user_functions};

impl Query {
    /// Returns the same query, in which a window that gets more rows after idleness has closed it replaces its result.
    /// `retracts` tells whether an input stream comes from such a query, although the catalog lists it as append-only.
    ///
    /// A result that only appended now [has changes](super::StreamSchema::has_changes). Returns `None` if results would have
    /// to be removed from another window, a join with a time bound, `OVER` by time or a user-defined function.
    pub fn with_retractions(&self, retracts: impl Fn(&str) -> bool) -> Option<Self> {
        let mut query = self.clone();
        // For each stage, whether its output has removals that it did not have before.
        let mut removes: Vec<bool> = Vec::new();
        for index in 0..query.stages.len() {
            let (earlier, [stage, ..]) = query.stages.split_at_mut(index) else { break };
            let reads_removals = stage.inputs.iter().any(|input| match input {
                StageInput::Stream(name) => retracts(name),
                StageInput::Stage(from) => removes[*from],
            });
            removes.push((reads_removals || stage.closes_windows()) && !stage.is_weighted);
            if reads_removals {
                accept_removals(stage)?;
            }
            if !removes[index] {
                continue;
            }
            user_functions(&stage.transform.steps, &stage.transform.items).is_empty().then_some(())?;
            if let Operator::Map = stage.operator {
                // The other branches of a union need a weight too.
                for input in &stage.inputs {
                    if let StageInput::Stage(from) = *input
                        && !removes[from]
                    {
                        earlier[from].transform.items.push(Item::Constant(Value::Int(1)));
                        earlier[from].fields.push(WEIGHT.to_owned());
                    }
                }
            }
            if !matches!(stage.operator, Operator::Group(_)) {
                make_weighted(stage);
            }
        }
        let output = &mut query.output;
        match removes.last() {
            Some(true) if output.update_key.is_some() => output.has_having = true,
            Some(true) => {
                (output.has_changes, output.keys) = (true, std::mem::take(&mut output.row_keys));
                (output.event_time, output.window) = (None, Vec::new());
            }
            _ => {}
        }
        Some(query)
    }
}

/// Makes a stage accept removals in its input. Returns `None` if it cannot.
fn accept_removals(stage: &mut Stage) -> Option<()> {
    // Without removals, some operators do not store enough to undo a row.
    let had_enough = match &mut stage.operator {
        Operator::Map => true,
        Operator::Pair(join) => {
            join.conditions.iter().all(|it| it.user_functions().next().is_none()).then_some(())?;
            let had_enough = !join.only_appends();
            join.has_removals = true;
            had_enough
        }
        Operator::Group(_) | Operator::TopN(_) => {
            stage.reads_retractions = true;
            true
        }
        Operator::Reduce(reduce) => std::mem::replace(&mut reduce.has_removals, true),
        Operator::Over(over) if over.mode != OverMode::InOrder && !over.by_arrival => {
            std::mem::replace(&mut over.has_removals, true) || over.limit.is_none() || over.mode != OverMode::Updating
        }
        _ => return None,
    };
    if !had_enough {
        stage.layout += " with removals";
    }
    // These store arguments by the position of their call.
    if matches!(stage.operator, Operator::Group(_) | Operator::Reduce(_)) {
        stage.earlier_layouts.clear();
    }
    Some(())
}

/// Makes a stage pass on the weights of its rows, instead of no weight or the constant 1.
fn make_weighted(stage: &mut Stage) {
    stage.is_weighted = true;
    if stage.fields.last().is_some_and(|field| field == WEIGHT) {
        stage.transform.items.pop();
    } else {
        stage.fields.push(WEIGHT.to_owned());
    }
}
