//! The `python` bolt: collects rows into batches, keeps the state of their keys, and emits the results in order.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use squall::{
    Bolt, BoltContext, Collector, Column, Declarer, KeyGroup, OnError, Result, StoredTimers, StreamHandle, TimeDomain,
    Timer, Timestamp, Token, Tuple, Value, ValueState,
};
use squall_component::api::BoltContextExt as _;
use squall_operators::whole_waves;
use squall_types::Behind;

use super::batch::{Outcome, Parts, Reply, Request, next_limit};
use super::child::Spec;
use super::dispatch::{Batch, Dispatcher};
use super::pool::SharedPool;

const STATE: &str = "state";
const TIMERS: &str = "timers";
/// The size of the first batch. It is small because rows may expand, but a held first row needs others to compare with.
const FIRST_LIMIT: usize = 8;

/// Each key's pickled state, and the timers.
type Stored = (ValueState<Vec<u8>>, StoredTimers);

/// The parts of a bolt that its tasks share.
pub(super) struct Plan {
    pub spec: Arc<Spec>,
    /// The positions of the key columns in the input.
    pub key: Vec<usize>,
    pub key_columns: Vec<Column>,
    pub domain: TimeDomain,
    pub ttl: Option<Duration>,
    pub pool: SharedPool,
}

pub(super) struct PythonBolt {
    plan: Arc<Plan>,
    on_error: OnError,
    task: Option<Task>,
    waiting: Rows,
    /// The number of waiting rows that causes a flush.
    limit: usize,
    /// Whether a batch has filled since the last `flush`. The waiting rows are then younger than that flush.
    has_filled: bool,
}

struct Task {
    dispatcher: Dispatcher,
    stored: Option<Stored>,
}

/// Rows for the function, or the key of one timer.
#[derive(Default)]
struct Rows {
    /// The values of all rows, one row after another.
    values: Vec<Value>,
    groups: Vec<KeyGroup>,
    /// These delay the rows' acks until their results are emitted. A timer has none.
    tokens: Vec<Token>,
    /// For each token, the state of its split if the row was behind that split's watermark.
    behind: Vec<Option<Behind>>,
    timer: Option<Timestamp>,
}

/// Rows that are being processed, with access to the state of their keys.
struct Call<'a, 'b> {
    plan: &'a Plan,
    stored: Option<&'a Stored>,
    rows: &'a Rows,
    out: &'a mut Collector<'b>,
}

impl Rows {
    fn columns<'a>(&self, plan: &'a Plan) -> &'a [Column] {
        if self.timer.is_some() { &plan.key_columns } else { &plan.spec.input }
    }

    fn get(&self, row: usize) -> &[Value] {
        let width = self.values.len() / self.groups.len();
        &self.values[row * width..][..width]
    }

    /// Emits one output row of the input row at `row`.
    fn emit(&self, row: usize, values: &[Value], out: &mut Collector<'_>) {
        let Some(token) = self.tokens.get(row) else { return out.emit(values) };
        out.emit_kept(StreamHandle::DEFAULT, token, values);
        if let Some(behind) = self.behind[row] {
            out.mark_behind(StreamHandle::DEFAULT, behind);
        }
    }
}

impl Batch for Call<'_, '_> {
    fn len(&self) -> usize {
        self.rows.groups.len()
    }

    fn is_timer(&self) -> bool {
        self.rows.timer.is_some()
    }

    fn request(&mut self, positions: &[usize], holds: bool) -> Result<Request> {
        let Self { plan, stored, rows, out } = self;
        let now = if plan.domain == TimeDomain::Event { out.current_watermark() } else { Some(out.now()) };
        let mut parts = Parts { now, timer: rows.timer, ..Parts::default() };
        let mut numbers = HashMap::<Box<[Value]>, usize>::new();
        let mut key = Vec::new();

        for &position in positions {
            if parts.is_full() {
                break;
            }
            let row = rows.get(position);
            parts.values.row(rows.columns(plan), row);
            parts.rows += 1;

            let Some((state, _)) = stored else { continue };
            key.clear();
            match rows.timer {
                Some(_) => key.extend_from_slice(row),
                None => key.extend(plan.key.iter().map(|column| row[*column].clone())),
            }
            let number = numbers.get(key.as_slice()).copied().unwrap_or(parts.keys.len());
            if number == parts.keys.len() {
                let group = rows.groups[position];
                out.set_key_group(group);
                parts.states.blob(state.get(*out, &key)?.map_or(&[], Vec::as_slice));
                numbers.insert(key.as_slice().into(), number);
                parts.keys.push((group, key.as_slice().into()));
            }
            parts.slots.int(number as i128);
        }
        Ok(Request::new(parts, holds))
    }

    fn apply(&mut self, request: &Request, reply: &Reply<'_>) -> Result {
        let Some((state, timers)) = self.stored else { return Ok(()) };
        let out = &mut *self.out;
        for ((group, key), pickled) in request.keys.iter().zip(reply.states) {
            out.set_key_group(*group);
            match pickled.as_bytes() {
                Some([]) => drop(state.remove(out, key)?),
                Some(pickled) => state.insert(out, key, pickled.to_vec())?,
                None => {}
            }
        }
        for change in &reply.timers {
            let (group, key) = &request.keys[change.key];
            out.set_key_group(*group);
            if change.is_set { timers.set(out, key, change.at) } else { timers.cancel(out, key, change.at) }?;
        }
        Ok(())
    }
}

impl PythonBolt {
    pub fn new(plan: Arc<Plan>, on_error: OnError) -> Self {
        let batch_size = plan.spec.batch_size;
        let limit = if plan.spec.mode == "columns" { batch_size } else { FIRST_LIMIT.min(batch_size) };
        Self { plan, on_error, task: None, waiting: Rows::default(), limit, has_filled: false }
    }

    fn task(&self) -> Result<&Task> {
        self.task.as_ref().ok_or_else(|| "the bolt is not prepared".into())
    }

    fn process_waiting(&mut self, out: &mut Collector<'_>) -> Result {
        let rows = std::mem::take(&mut self.waiting);
        let count = rows.groups.len();
        let emitted = self.process(rows, out)?;

        let dispatcher = &self.task()?.dispatcher;
        let limit = next_limit(self.limit, count, emitted).min(self.plan.spec.batch_size * dispatcher.processes());
        self.limit = whole_waves(limit, dispatcher.rows_at_once());
        Ok(())
    }

    /// Processes all `rows`, acks them, and returns the number of output values. After an error, their tokens fail.
    fn process(&self, rows: Rows, out: &mut Collector<'_>) -> Result<usize> {
        let Task { dispatcher, stored } = self.task()?;
        let group = out.key_group();
        let outcomes = dispatcher.run(&mut Call { plan: &self.plan, stored: stored.as_ref(), rows: &rows, out })?;
        out.set_key_group(group);

        let mut emitted = 0;
        for (row, outcome) in outcomes.into_iter().enumerate() {
            match outcome {
                Outcome::Rejected(reason) => self.reject(&rows, row, &reason, out)?,
                Outcome::Output(values, range) => {
                    emitted += range.len();
                    values[range].chunks(self.plan.spec.output.len()).for_each(|values| rows.emit(row, values, out));
                }
            }
        }
        rows.tokens.into_iter().for_each(Token::ack);
        Ok(emitted)
    }

    /// Rejects a row. Under [`OnError::Fail`] that discards the call's output, so all its rows must fail.
    fn reject(&self, rows: &Rows, row: usize, reason: &str, out: &mut Collector<'_>) -> Result {
        let names: Vec<_> = rows.columns(&self.plan).iter().map(|column| &column.name).collect();
        out.reject_input_row(&names, rows.get(row), reason);
        if self.on_error == OnError::Fail { Err(reason.into()) } else { Ok(()) }
    }
}

impl Bolt for PythonBolt {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", self.plan.spec.output.iter().map(|column| &column.name)).rejected(self.on_error);
        if !self.plan.key.is_empty() {
            streams.value_state::<Vec<u8>>(STATE).stored_timers(TIMERS, self.plan.domain);
        }
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let mut stored = None;
        if !self.plan.key.is_empty() {
            let state = context.value_state_with_ttl(STATE, self.plan.ttl)?.compact();
            stored = Some((state, context.stored_timers(TIMERS)?));
        }
        let dispatcher = Dispatcher::open(&self.plan.pool, context.component().as_str(), &self.plan.spec, context)?;
        // A watermark fires a key's timers, and so must keep its place among the key's rows.
        if !self.emits_on_event_timers() {
            context.hints().rows_at_once = Some(dispatcher.rows_at_once());
        }
        self.task = Some(Task { dispatcher, stored });
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.waiting.values.extend_from_slice(tuple.values());
        self.waiting.groups.push(out.key_group());
        self.waiting.tokens.push(out.keep());
        // The other rows of the batch must not inherit this, nor may output that comes from a key's state.
        self.waiting.behind.push(out.take_behind().filter(|_| self.plan.key.is_empty()));
        if self.waiting.groups.len() < self.limit {
            return Ok(());
        }
        self.has_filled = true;
        self.process_waiting(out)
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        // A model's call can cost as much for a few rows as for a full batch.
        let may_fill = std::mem::take(&mut self.has_filled) && out.is_busy_flush();
        if may_fill || self.waiting.groups.is_empty() { Ok(()) } else { self.process_waiting(out) }
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let Some((_, timers)) = self.task.as_ref().and_then(|task| task.stored) else { return Ok(()) };
        let Some(key) = timers.key(timer) else { return Ok(()) };
        // Waiting rows come after the timer. It is too late for them to cancel it.
        let groups = vec![out.key_group()];
        self.process(Rows { values: key.to_vec(), groups, timer: Some(timer.at()), ..Rows::default() }, out).map(drop)
    }

    fn emits_on_event_timers(&self) -> bool {
        !self.plan.key.is_empty() && self.plan.domain == TimeDomain::Event
    }

    fn buffers_rows(&self) -> bool {
        true
    }
}
