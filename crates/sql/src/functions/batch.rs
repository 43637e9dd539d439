//! Supplies the results of functions that are called in batches.
//!
//! An expression cannot wait for such a function. Its evaluation records the arguments and fails. The bolt then calls the
//! function for all recorded arguments, and evaluates the expression again. Only the calls that an ordinary evaluation
//! would reach are made, so `CASE`, `AND` and `coalesce` guard them as usual.

use std::cell::RefCell;
use std::collections::BTreeMap;

use squall_types::Value;

use crate::EvalError;
use crate::expr::node::Eval;

thread_local! {
    /// The calls of the running [`BatchCalls::evaluate`]. Compiled expressions take only a row, so that ordinary queries
    /// pass no context around.
    static ACTIVE: RefCell<Option<BatchCalls>> = const { RefCell::new(None) };
}

/// The outcome for each row of arguments. It is `None` until the function has been called.
type Outcomes = BTreeMap<Vec<Value>, Option<Result<Value, String>>>;

/// The calls that the rows of one batch make.
#[derive(Default)]
pub struct BatchCalls {
    functions: BTreeMap<String, Outcomes>,
    /// Whether the current evaluation has reached a call without an outcome.
    is_incomplete: bool,
    /// The position in the batch of the row that is being evaluated.
    row: usize,
}

impl BatchCalls {
    /// Like [`evaluate`](Self::evaluate), for the row at a position in the batch. Each row has its own random values.
    pub fn evaluate_row<T>(&mut self, row: usize, evaluate: impl FnOnce() -> T) -> Option<T> {
        self.row = row;
        self.evaluate(evaluate)
    }

    /// Runs `evaluate`, whose expressions can read the known outcomes. Returns `None` if they need another one.
    pub fn evaluate<T>(&mut self, evaluate: impl FnOnce() -> T) -> Option<T> {
        ACTIVE.set(Some(std::mem::take(self)));
        let result = evaluate();
        *self = ACTIVE.take().unwrap_or_default();
        (!std::mem::take(&mut self.is_incomplete)).then_some(result)
    }

    /// Returns the distinct rows of arguments for which a function has yet to be called.
    pub fn waiting(&self, function: &str) -> Vec<Vec<Value>> {
        let outcomes = self.functions.get(function).into_iter().flatten();
        outcomes.filter(|(_, outcome)| outcome.is_none()).map(|(arguments, _)| arguments.clone()).collect()
    }

    /// Records the outcome of a call.
    pub fn answer(&mut self, function: &str, arguments: Vec<Value>, outcome: Result<Value, String>) {
        if let Some(outcomes) = self.functions.get_mut(function) {
            outcomes.insert(arguments, Some(outcome));
        }
    }

    fn outcome(&mut self, function: &str, arguments: &[Value]) -> Eval<Value> {
        // `TRY_CAST` continues after the failure, possibly into a branch that the real result does not take.
        if !self.is_incomplete {
            match self.functions.get(function).and_then(|outcomes| outcomes.get(arguments)) {
                Some(Some(outcome)) => return outcome.clone().map_err(EvalError::new),
                Some(None) => {}
                None => _ = self.functions.entry(function.to_owned()).or_default().insert(arguments.to_vec(), None),
            }
        }
        self.is_incomplete = true;
        Err(EvalError::new("the result is not known yet"))
    }
}

/// Returns the outcome of a call in the current batch.
pub(super) fn outcome(function: &str, arguments: &[Value], is_for_each_row: bool) -> Eval<Value> {
    ACTIVE.with_borrow_mut(|calls| match calls {
        Some(calls) if is_for_each_row => {
            calls.outcome(function, &[arguments, &[Value::Int(calls.row as i64)]].concat())
        }
        Some(calls) => calls.outcome(function, arguments),
        None => Err(EvalError::new("it is called in batches, so it cannot compute a constant")),
    })
}
