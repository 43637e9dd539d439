//! The `python` bolt: collects rows into batches, and applies each reply as a whole.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use squall::{
    Bolt, BoltContext, Collector, Column, Declarer, KeyGroup, OnError, Result, StoredTimers, StreamHandle, TimeDomain,
    Timer, Timestamp, Token, Tuple, Value, ValueState,
};
use squall_types::Behind;

use super::batch::{Crashes, Reply, next_limit};
use super::child::{Spec, malformed};
use super::marshal::Writer;
use super::pool::{Client, SharedPool};

const STATE: &str = "state";
const TIMERS: &str = "timers";
/// A message takes no further row once its rows or its states have this size.
const MESSAGE_BYTES: usize = 4 << 20;

/// The parts of a bolt that its tasks share.
pub(super) struct Plan {
    pub spec: Arc<Spec>,
    /// The positions of the key columns in the input.
    pub key: Vec<usize>,
    pub key_columns: Vec<Column>,
    pub domain: TimeDomain,
    pub batch_size: usize,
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
    client: Client,
    /// Each key's pickled state, and the timers.
    stored: Option<(ValueState<Vec<u8>>, StoredTimers)>,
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

/// A message for a child, with the numbers of its rows and its distinct keys.
struct Request {
    message: Vec<u8>,
    rows: Range<usize>,
    keys: Vec<(KeyGroup, Box<[Value]>)>,
}

impl Rows {
    fn columns<'a>(&self, plan: &'a Plan) -> &'a [Column] {
        if self.timer.is_some() { &plan.key_columns } else { &plan.spec.input }
    }

    fn get(&self, row: usize) -> &[Value] {
        let width = self.values.len() / self.groups.len();
        &self.values[row * width..][..width]
    }
}

impl PythonBolt {
    pub fn new(plan: Arc<Plan>, on_error: OnError) -> Self {
        let limit = if plan.spec.mode == "columns" { plan.batch_size } else { 1 };
        Self { plan, on_error, task: None, waiting: Rows::default(), limit, has_filled: false }
    }

    fn process_waiting(&mut self, out: &mut Collector<'_>) -> Result {
        let rows = std::mem::take(&mut self.waiting);
        let count = rows.groups.len();
        self.limit = next_limit(self.limit, count, self.process(rows, out)?).min(self.plan.batch_size);
        Ok(())
    }

    /// Processes all `rows`, acks them, and returns the number of output values. After an error, their tokens fail.
    fn process(&self, rows: Rows, out: &mut Collector<'_>) -> Result<usize> {
        let Some(task) = &self.task else { return Err("the bolt is not prepared".into()) };
        let (group, mut crashes, mut next, mut emitted) = (out.key_group(), Crashes::default(), 0, 0);
        while next < rows.groups.len() {
            let size = crashes.next_size(rows.groups.len() - next);
            let request = self.request(task, &rows, next..next + size, out)?;
            let (sent, keys, width) = (request.rows.len(), request.keys.len(), self.plan.spec.output.len());
            let items = task.client.call(&request.message)?;
            let error = match items.as_deref().map(|items| Reply::parse(items, sent, keys, width)) {
                Ok(Some(reply)) => {
                    self.apply(task, &rows, &request, &reply, out)?;
                    crashes.succeeded();
                    emitted += reply.rows.iter().flatten().map(|values| values.len()).sum::<usize>();
                    next += reply.rows.len();
                    None
                }
                Ok(None) => Some(malformed().to_string()),
                Err(error) => Some(error.clone()),
            };
            if let Some(error) = error {
                task.client.report_restart(&error);
                if crashes.failed(sent) {
                    self.reject(&rows, next, &format!("each time that it got this row, {error}"), out)?;
                    next += 1;
                }
            }
            if next < rows.groups.len() {
                rows.tokens.iter().for_each(Token::extend);
            }
        }
        out.set_key_group(group);
        rows.tokens.into_iter().for_each(Token::ack);
        Ok(emitted)
    }

    /// Encodes the first of `range` that fit in a message, with the state of their keys.
    fn request(&self, task: &Task, rows: &Rows, range: Range<usize>, out: &mut Collector<'_>) -> Result<Request> {
        let (mut values, mut states, mut slots) = (Writer::default(), Writer::default(), Writer::default());
        let (mut keys, mut numbers, mut key) = (Vec::new(), HashMap::<Box<[Value]>, usize>::new(), Vec::new());
        let mut end = range.start;
        while end < range.end && values.bytes.len().max(states.bytes.len()) < MESSAGE_BYTES {
            let (row, group) = (rows.get(end), rows.groups[end]);
            values.row(rows.columns(&self.plan), row);
            end += 1;
            let Some((state, _)) = &task.stored else { continue };
            key.clear();
            match rows.timer {
                Some(_) => key.extend_from_slice(row),
                None => key.extend(self.plan.key.iter().map(|column| row[*column].clone())),
            }
            let number = numbers.get(key.as_slice()).copied().unwrap_or(keys.len());
            if number == keys.len() {
                out.set_key_group(group);
                states.blob(state.get(out, &key)?.map_or(&[], Vec::as_slice));
                numbers.insert(key.as_slice().into(), number);
                keys.push((group, key.as_slice().into()));
            }
            slots.int(number as i128);
        }
        let now = if self.plan.domain == TimeDomain::Event { out.current_watermark() } else { Some(out.now()) };
        let count = end - range.start;
        let mut message = Writer::default();
        message.list(5);
        for (part, length) in [(values, count), (slots, if keys.is_empty() { 0 } else { count }), (states, keys.len())]
        {
            message.list(length);
            message.bytes.extend_from_slice(&part.bytes);
        }
        [now, rows.timer].iter().for_each(|time| message.value(&time.map_or(Value::Null, Value::Timestamp)));
        Ok(Request { message: message.bytes, rows: range.start..end, keys })
    }

    fn apply(&self, task: &Task, rows: &Rows, request: &Request, reply: &Reply<'_>, out: &mut Collector<'_>) -> Result {
        for (row, outcome) in request.rows.clone().zip(&reply.rows) {
            match outcome {
                Err(reason) => self.reject(rows, row, reason, out)?,
                Ok(values) => {
                    values.chunks(self.plan.spec.output.len()).for_each(|values| match rows.tokens.get(row) {
                        Some(token) => {
                            out.emit_kept(StreamHandle::DEFAULT, token, values);
                            rows.behind[row]
                                .into_iter()
                                .for_each(|behind| out.mark_behind(StreamHandle::DEFAULT, behind));
                        }
                        None => out.emit(values),
                    });
                }
            }
        }
        let Some((state, timers)) = &task.stored else { return Ok(()) };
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

    /// Rejects a row. Under [`OnError::Fail`] that discards the call's output, so all its rows must fail.
    fn reject(&self, rows: &Rows, row: usize, reason: &str, out: &mut Collector<'_>) -> Result {
        let names: Vec<_> = rows.columns(&self.plan).iter().map(|column| &column.name).collect();
        out.reject_row(&names, rows.get(row), reason);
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
        let client = self.plan.pool.open(context.component().as_str(), &self.plan.spec, context)?;
        self.task = Some(Task { client, stored });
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
