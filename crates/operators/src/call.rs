//! SQL functions that are called in batches, and the blocking bolt that calls them.

use std::fmt;
use std::sync::Arc;

use squall::{
    BoltContext, Collector, DataType, Declarer, KeyGroup, OnError, Result, StreamHandle, Token, Tuple, Value,
    ValueState,
};
use squall_component::api::BoltContextExt as _;
use squall_sql::Functions;
use squall_sql::physical::BatchCalls;
use squall_types::Behind;

use crate::builtin::Builtin;
use crate::changes::{CHANGES, with_weight};
use crate::setup::Planned;
use crate::transform::{Row, Transformer};
use crate::values::Values;

/// The bolt calls its functions when it holds this many rows, or about this many bytes.
const MAX_ROWS: usize = 1_000;
const MAX_BYTES: usize = 4 << 20;
/// A row makes one call in each round, so only arguments that change between evaluations reach this limit.
const MAX_ROUNDS: usize = 1_000;

/// One executor's instance of a [`BatchFunction`]. Closures implement it.
pub trait BatchCaller: Send + 'static {
    /// Returns one outcome for each row of arguments. An `Err` outcome rejects the input rows that have those arguments.
    ///
    /// There are 1 to 1,000 distinct rows, and no argument is null. The call may block.
    ///
    /// # Errors
    /// An error fails all input rows of the batch. They are replayed, or the topology returns to its last checkpoint.
    fn call(&mut self, rows: &[Vec<Value>]) -> Result<Vec<Result<Value, String>>>;

    /// Returns the number of rows on which a call works at once, for example as concurrent requests. While rows are waiting,
    /// a call gets several times as many.
    fn rows_at_once(&self) -> usize {
        1
    }
}

/// Lowers a limit on the rows of a batch to a multiple of `rows_at_once`, so that the last calls leave no worker idle.
pub fn whole_waves(limit: usize, rows_at_once: usize) -> usize {
    if limit > rows_at_once { limit - limit % rows_at_once.max(1) } else { limit }
}

impl<F> BatchCaller for F
where
    F: FnMut(&[Vec<Value>]) -> Result<Vec<Result<Value, String>>> + Send + 'static,
{
    fn call(&mut self, rows: &[Vec<Value>]) -> Result<Vec<Result<Value, String>>> {
        self(rows)
    }
}

type Open = dyn Fn(&mut BoltContext<'_>) -> Result<Box<dyn BatchCaller>> + Send + Sync;

/// A SQL function that gets the arguments of many rows at once, and may block.
///
/// The planner moves its calls into bolts that have their own threads. As for other functions, a null argument gives a
/// null result, and a branch of `CASE` that is not taken makes no call. Rows of one batch with equal arguments share a call.
///
/// ```
/// use squall::{DataType, Value};
/// use squall_operators::{BatchFunction, QueryOptions};
///
/// let length = BatchFunction::new("byte_count", &[DataType::Text], DataType::Int, |_| {
///     Ok(|rows: &[Vec<Value>]| {
///         let count = |row: &Vec<Value>| row[0].as_str().map(|text| Value::Int(text.len() as i64));
///         Ok(rows.iter().map(|row| count(row).ok_or_else(|| "expected text".to_owned())).collect())
///     })
/// });
/// let (mut catalog, mut options) = (squall_sql::Catalog::default(), QueryOptions::default());
/// length.declare(&mut catalog.env.functions);
/// options.functions.push(length);
/// ```
#[derive(Clone)]
pub struct BatchFunction {
    name: String,
    args: Vec<DataType>,
    result: DataType,
    open: Arc<Open>,
    pub(crate) divides_batches: bool,
}

impl BatchFunction {
    /// Creates a function. Its name ignores case.
    ///
    /// `open` runs in each executor that calls the function, before any row is read. If it fails, the topology does not start.
    pub fn new<C: BatchCaller>(
        name: &str,
        args: &[DataType],
        result: DataType,
        open: impl Fn(&mut BoltContext<'_>) -> Result<C> + Send + Sync + 'static,
    ) -> Self {
        let open: Arc<Open> = Arc::new(move |context| Ok(Box::new(open(context)?)));
        Self { name: name.to_lowercase(), args: args.to_vec(), result, open, divides_batches: false }
    }

    /// Declares that one executor uses the query's whole parallelism, by dividing each batch among workers of its own. Rows
    /// are then never [spread](crate::QueryOptions::spreads_rows), and keep their order.
    #[must_use]
    pub fn dividing_batches(self) -> Self {
        Self { divides_batches: true, ..self }
    }

    /// Returns the name in lower case.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Makes the function known to the planner. Add it to [`QueryOptions::functions`](crate::QueryOptions::functions) too.
    pub fn declare(&self, functions: &mut Functions) {
        functions.declare_batched(&self.name, &self.args, self.result);
    }
}

impl fmt::Debug for BatchFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchFunction").field("name", &self.name).finish_non_exhaustive()
    }
}

/// An input row that waits for its batch.
struct Waiting {
    values: Vec<Value>,
    token: Token,
    behind: Option<Behind>,
    group: KeyGroup,
}

pub(crate) struct CallBolt {
    transformer: Transformer,
    functions: Vec<BatchFunction>,
    callers: Vec<Box<dyn BatchCaller>>,
    /// After a `GROUP BY` whose changes are read: their stream, and each key's last result.
    changes: Option<(StreamHandle, ValueState<Vec<Value>>)>,
    waiting: Vec<Waiting>,
    max_rows: usize,
    bytes: usize,
}

impl CallBolt {
    /// Calls the functions until all rows can be evaluated. Each round takes every row one call further.
    fn make_calls(&mut self, rows: &[Waiting]) -> Result<BatchCalls> {
        let mut calls = BatchCalls::default();
        let mut open = Vec::from_iter(rows.iter().enumerate());
        for _ in 0..MAX_ROUNDS {
            open.retain(|(number, row)| {
                calls.evaluate_row(*number, || self.transformer.run(&row.values, |_| Ok(()))).is_none()
            });
            if open.is_empty() {
                return Ok(calls);
            }
            for (BatchFunction { name, .. }, caller) in self.functions.iter().zip(&mut self.callers) {
                let arguments = calls.waiting(name);
                if arguments.is_empty() {
                    continue;
                }
                let outcomes = caller.call(&arguments)?;
                if outcomes.len() != arguments.len() {
                    return Err(
                        format!("{name} returned {} results for {} rows", outcomes.len(), arguments.len()).into()
                    );
                }
                arguments.into_iter().zip(outcomes).for_each(|(row, outcome)| calls.answer(name, row, outcome));
                rows.iter().for_each(|row| row.token.extend());
            }
        }
        Err("the arguments of a batch function differ between evaluations; compute them in an earlier query".into())
    }

    /// Emits the results of a row whose calls have all been made, or rejects it.
    fn emit(&mut self, number: usize, row: &Waiting, calls: &mut BatchCalls, out: &mut Collector<'_>) -> Result {
        let (mut result, keeps_result) = (None, self.changes.is_some());
        let emit = |output: Row<'_>| {
            out.emit_kept(StreamHandle::DEFAULT, &row.token, output);
            row.behind.into_iter().for_each(|behind| out.mark_behind(StreamHandle::DEFAULT, behind));
            result = keeps_result.then(|| output.values().collect());
            Ok(())
        };
        match calls.evaluate_row(number, || self.transformer.run(&row.values, emit)).ok_or("a call has no result")? {
            Ok(()) => self.transformer.reject_pairs(out),
            Err(reason) => {
                self.transformer.reject(&row.values, &reason, out);
                if self.transformer.setup().on_error == OnError::Fail {
                    return Err(reason.into());
                }
            }
        }
        self.replace(row, result, out)
    }

    /// Emits the change from a key's last result to its new one. The last is stored, because a call may not repeat it.
    fn replace(&self, row: &Waiting, new: Option<Vec<Value>>, out: &mut Collector<'_>) -> Result {
        let Some((stream, results)) = self.changes else { return Ok(()) };
        let node = &self.transformer.setup().node;
        out.set_key_group(row.group);
        let key = &row.values[..node.keys];
        // An update may have changed the columns.
        let old = results.remove(out, key)?.filter(|old| old.len() == node.fields.len());
        for (result, weight) in [(&old, -1), (&new, 1)].into_iter().filter(|_| old != new) {
            if let Some(result) = result {
                out.emit_kept(stream, &row.token, Values(result.iter().cloned().chain([Value::Int(weight)])));
            }
        }
        Ok(new.map_or(Ok(()), |new| results.insert(out, key, new))?)
    }
}

impl Builtin for CallBolt {
    type Spec = Planned<Vec<BatchFunction>>;

    fn declare(Planned { setup, .. }: &Self::Spec, streams: &mut Declarer) {
        setup.declare(streams);
        if setup.node.has_change_stream {
            streams.stream(CHANGES, with_weight(&setup.node.fields));
            streams.value_state::<Vec<Value>>("results");
        }
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let transformer = Transformer::open(&spec.setup, context)?;
        let functions = spec.shape.clone();
        let callers = functions.iter().map(|function| (function.open)(context)).collect::<Result<Vec<_>>>()?;

        let rows_at_once = callers.iter().map(|caller| caller.rows_at_once()).max().unwrap_or(1);
        context.hints().rows_at_once = Some(rows_at_once);
        let max_rows = whole_waves(MAX_ROWS, rows_at_once);

        let mut changes = None;
        if spec.setup.node.has_change_stream {
            changes = Some((context.stream(CHANGES)?, context.value_state("results")?.compact()));
        }

        Ok(Self { transformer, functions, callers, changes, waiting: Vec::new(), max_rows, bytes: 0 })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let values = tuple.values()[..self.transformer.input().len()].to_vec();
        self.bytes += size_of_val(values.as_slice()) + values.iter().map(Value::payload_bytes).sum::<usize>();
        self.waiting.push(Waiting { values, token: out.keep(), behind: out.take_behind(), group: out.key_group() });
        if self.waiting.len() < self.max_rows && self.bytes < MAX_BYTES { Ok(()) } else { self.flush(out) }
    }

    /// After an error, the rows' tokens are dropped, which fails them.
    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        let rows = std::mem::take(&mut self.waiting);
        self.bytes = 0;
        let mut calls = self.make_calls(&rows)?;
        for (number, row) in rows.iter().enumerate() {
            self.emit(number, row, &mut calls, out)?;
        }
        rows.into_iter().for_each(|row| row.token.ack());
        Ok(())
    }
}
