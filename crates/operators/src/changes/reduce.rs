//! Aggregates changes, and emits the net change of each group when it is flushed.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{Bolt, BoltContext, Collector, Declarer, MapState, Result, SortKey, Tuple, Value, ValueState};
use squall_sql::stage::{Accumulator, Aggregate, Reduce};
use xxhash_rust::xxh3::xxh3_64;

use super::batch::{Batch, Changes, split_weight};
use super::exact_sum::ExactSum;
use super::{Output, UNPREPARED};

/// The number of arguments that are read at a time.
const PAGE: usize = 1_024;

#[derive(Default, Serialize, Deserialize)]
struct Group {
    rows: i64,
    /// The weighted sum of the rows' hashes. It tells an empty group from one in which a removal waits for its row.
    checksum: u64,
    calls: Vec<Call>,
    /// The results that were emitted last.
    emitted: Option<Vec<Value>>,
}

#[derive(Serialize, Deserialize)]
struct Call {
    accumulator: Accumulator,
    sum: Option<Box<ExactSum>>,
}

impl Call {
    fn new(aggregate: &Aggregate) -> Self {
        Self { accumulator: aggregate.without_distinct().start(), sum: aggregate.sums_floats().then(Box::default) }
    }

    fn add(&mut self, value: &Value, copies: i64) {
        match (&mut self.sum, value.as_f64()) {
            (Some(sum), Some(term)) => {
                sum.add(term, copies);
                self.accumulator.set_float_sum(sum.total(), copies);
            }
            _ => self.accumulator.add(value, copies),
        }
    }
}

/// The number of copies of each argument, by key and call. It is kept only for the calls that need it.
#[derive(Clone, Copy)]
struct Arguments(MapState<i64>);

impl Arguments {
    /// Applies the changes to one call.
    fn apply(
        self,
        changes: &Changes,
        (index, aggregate): (usize, &Aggregate),
        call: &mut Call,
        out: &mut Collector<'_>,
    ) -> Result {
        let mut net = BTreeMap::<&Value, i64>::new();
        for (row, weight) in changes.iter().filter(|(row, _)| !row[index].is_null()) {
            *net.entry(&row[index]).or_default() += weight;
        }
        let effective = |copies: i64| copies.clamp(0, if aggregate.is_distinct() { 1 } else { i64::MAX });
        let (descending, mut is_stale) = (aggregate.extreme() == Some(true), false);
        for (value, weight) in net.into_iter().filter(|(_, weight)| *weight != 0) {
            let sort = SortKey::new().int(index as i64).ordered(value, descending, false);
            let before = self.0.get(out, &changes.key, &sort)?.unwrap_or(0);
            match before + weight {
                0 => _ = self.0.remove(out, &changes.key, &sort)?,
                after => self.0.insert(out, &changes.key, &sort, &after)?,
            }
            match effective(before + weight) - effective(before) {
                copies if copies >= 0 || aggregate.is_invertible() => call.add(value, copies),
                // Only the removal of the least or greatest argument changes it.
                _ if aggregate.extreme().is_some() => {
                    is_stale |=
                        before + weight <= 0 && aggregate.finish(&call.accumulator).is_ok_and(|it| it == *value);
                }
                _ => is_stale = true,
            }
        }
        if !is_stale {
            return Ok(());
        }
        *call = Call::new(aggregate);
        let (mut start, end) = (Included(SortKey::new().int(index as i64)), SortKey::new().int(index as i64 + 1));
        let page = if aggregate.extreme().is_some() { 1 } else { PAGE };
        loop {
            let mut entries = self.0.scan(out, &changes.key, (start, Excluded(end.clone())), page)?;
            for (sort, copies) in entries.iter().filter(|(_, copies)| *copies > 0) {
                let mut reader = sort.reader();
                let value =
                    reader.int().and_then(|_| reader.ordered(descending)).ok_or("a stored argument is malformed")?;
                call.add(&value, effective(*copies));
            }
            match entries.pop() {
                Some((last, copies)) if aggregate.extreme().is_none() || copies <= 0 => start = Excluded(last),
                _ => return Ok(()),
            }
        }
    }
}

pub(crate) struct ReduceBolt {
    output: Output,
    keys: usize,
    reduce: Arc<Reduce>,
    ttl: Option<Duration>,
    state: Option<(ValueState<Group>, Arguments)>,
    batch: Batch,
}

impl ReduceBolt {
    pub fn new(output: Output, keys: usize, reduce: Reduce, ttl: Option<Duration>) -> Self {
        Self { output, keys, reduce: Arc::new(reduce), ttl, state: None, batch: Batch::default() }
    }

    fn process(&mut self, out: &mut Collector<'_>) -> Result {
        self.batch.take().iter().try_for_each(|changes| self.update(changes, out))
    }

    fn update(&mut self, changes: &Changes, out: &mut Collector<'_>) -> Result {
        let ((groups, arguments), reduce, key) =
            (self.state.ok_or(UNPREPARED)?, Arc::clone(&self.reduce), &*changes.key);
        out.set_key_group(changes.group);
        let empty = || Group { calls: reduce.aggregates.iter().map(Call::new).collect(), ..Group::default() };
        let mut group = std::mem::take(groups.get_or_insert_with(out, key, empty)?);
        for (row, weight) in changes.iter() {
            group.rows += weight;
            if reduce.has_removals {
                let hash = xxh3_64(&SortKey::new().values(row));
                group.checksum = group.checksum.wrapping_add(hash.wrapping_mul(weight.cast_unsigned()));
            }
        }
        for ((index, aggregate), call) in reduce.aggregates.iter().enumerate().zip(&mut group.calls) {
            if aggregate.is_distinct() || (reduce.has_removals && !aggregate.is_invertible()) {
                arguments.apply(changes, (index, aggregate), call, out)?;
            } else {
                changes.iter().for_each(|(row, weight)| call.add(&row[index], weight));
            }
        }
        let calls = reduce.aggregates.iter().zip(&group.calls);
        let results = (group.rows > 0 || reduce.is_global)
            .then(|| calls.map(|(aggregate, call)| aggregate.without_distinct().finish(&call.accumulator)).collect());
        let results = results.transpose().unwrap_or_else(|error: squall_sql::stage::AggregateError| {
            self.output.fail(key, 1, error.to_string());
            None
        });
        if results != group.emitted {
            for (results, weight) in [(&group.emitted, -1), (&results, 1)] {
                results.iter().for_each(|results| self.output.emit(&[key, results].concat(), weight, out));
            }
            group.emitted = results;
        }
        if group.rows == 0 && group.checksum == 0 && !reduce.is_global {
            groups.remove(out, key)?;
        } else {
            groups.insert(out, key, group)?;
        }
        Ok(())
    }
}

impl Bolt for ReduceBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.output.declare(streams);
        streams.value_state::<Group>("groups").map_state::<i64>("arguments");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let groups = context.value_state_with_ttl("groups", self.ttl)?.compact();
        self.state = Some((groups, Arguments(context.map_state("arguments")?.compact())));
        self.output.prepare(context)
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (row, weight) = split_weight(tuple.values())?;
        let (key, arguments) = row.split_at(self.keys);
        if self.batch.add(out.key_group(), key, arguments, weight) { self.process(out) } else { Ok(()) }
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.process(out)?;
        self.output.flush(out);
        Ok(())
    }
}
