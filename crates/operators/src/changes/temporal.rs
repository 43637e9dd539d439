//! `FOR SYSTEM_TIME AS OF`: joins each left row with the newest right row of its key that is not after it.

use std::iter::repeat_n;
use std::sync::Arc;

use squall::{
    BoltContext, Collector, Declarer, LateRows, MapState, Result, SortKey, StoredTimers, TimeDomain, Timer, Timestamp,
    Tuple, Value,
};
use squall_sql::physical::TemporalJoin;

use super::Output;
use crate::builtin::Builtin;
use crate::setup::Planned;
use crate::transform::{all_hold, event_time};

#[derive(Clone, Copy)]
struct State {
    /// The copies of each left row that waits for the watermark, by time and values.
    waiting: MapState<i64>,
    /// The right rows, newest first.
    versions: MapState<Vec<Value>>,
    timers: StoredTimers,
}

pub(crate) struct TemporalBolt {
    output: Output,
    keys: usize,
    join: TemporalJoin,
    state: State,
    late: LateRows,
}

impl TemporalBolt {
    fn emit(&mut self, row: &[Value], version: Option<&[Value]>, copies: i64, out: &mut Collector<'_>) {
        if let Some(joined) = version.map(|version| [row, version].concat()) {
            match all_hold(&self.join.conditions, &joined) {
                Ok(true) => return self.output.emit(&joined, copies, out),
                Ok(false) => {}
                Err(reason) => self.output.fail(&joined, copies, reason),
            }
        }
        if self.join.outer {
            let padded: Vec<_> = row.iter().cloned().chain(repeat_n(Value::Null, self.join.right_width)).collect();
            self.output.emit(&padded, copies, out);
        }
    }
}

impl Builtin for TemporalBolt {
    type Spec = Planned<TemporalJoin>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);
        LateRows::declare(streams);
        streams
            .map_state::<i64>("waiting")
            .map_state::<Vec<Value>>("versions")
            .stored_timers("timers", TimeDomain::Event);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let state = State {
            waiting: context.map_state("waiting")?.compact(),
            versions: context.map_state("versions")?.compact(),
            timers: context.stored_timers("timers")?,
        };

        Ok(Self {
            keys: spec.setup.node.keys,
            join: spec.shape.clone(),
            state,
            late: LateRows::new(context)?,
            output: Output::open(&spec.setup, context)?,
        })
    }

    fn emits_on_event_timers(&self) -> bool {
        true
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (key, rest) = tuple.values().split_at(self.keys);
        let is_left = rest[0] == Value::Bool(true);
        let row = &rest[2..];
        let state = self.state;

        let fields = &self.output.columns()[if is_left { 0 } else { self.join.left_width }..];
        let time = match event_time(&rest[1]) {
            Ok(time) => time,
            Err(reason) => {
                out.reject_row(fields, row, reason);
                return Ok(());
            }
        };
        if time < self.late.admit(out).micros() {
            let effect = if is_left { "" } else { "; it applies only to the rows that have not been joined yet" };
            let at = Timestamp::from_micros(time);
            self.late.drop_row(
                out,
                (fields, row),
                at,
                &format!("the watermark has passed its event time {at}{effect}"),
            );
            if is_left {
                return Ok(());
            }
        }
        if key.iter().any(Value::is_null) {
            self.emit(row, None, i64::from(is_left), out);
            return Ok(());
        }
        if is_left {
            let sort = SortKey::new().int(time).values(row);
            let copies = state.waiting.get(out, key, &sort)?.unwrap_or(0);
            state.waiting.insert(out, key, &sort, &(copies + 1))?;
        } else {
            if self.join.is_table {
                for (newer, _) in state.versions.scan(out, key, ..SortKey::new().int(-time), usize::MAX)? {
                    state.versions.remove(out, key, &newer)?;
                }
            }
            state.versions.insert(out, key, &SortKey::new().int(-time), &row.to_vec())?;
        }
        Ok(state.timers.set(out, key, Timestamp::from_micros(time + 1))?)
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (state, time) = (self.state, timer.at().micros() - 1);
        let key = state.timers.key(timer).ok_or("unknown timer")?;

        // After a pause, rows from the watermark's floor on can still come. They need the first of these versions.
        let oldest = out.watermark_floor().map_or(time, |floor| floor.micros().min(time));
        let old = state.versions.scan(out, key, SortKey::new().int(oldest.saturating_neg()).., usize::MAX)?;
        let later =
            if oldest < time { state.versions.scan(out, key, SortKey::new().int(-time).., 1)? } else { Vec::new() };
        let version = later.first().or(old.first()).map(|(_, version)| version.as_slice());

        for (sort, copies) in
            state.waiting.scan(out, key, SortKey::new().int(time)..SortKey::new().int(time + 1), usize::MAX)?
        {
            let mut reader = sort.reader();
            reader.int();
            let row: Vec<_> = std::iter::from_fn(|| reader.value()).collect();
            self.emit(&row, version, copies, out);
            state.waiting.remove(out, key, &sort)?;
        }

        // A deletion has the same effect as no version.
        let is_deletion = |row: &[Value]| self.join.is_table && row.last() != Some(&Value::Bool(true));
        let needed = usize::from(old.first().is_some_and(|(_, row)| !is_deletion(row)));
        for (sort, _) in &old[needed..] {
            state.versions.remove(out, key, sort)?;
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.late.report();
        self.output.flush(out);
        Ok(())
    }
}
