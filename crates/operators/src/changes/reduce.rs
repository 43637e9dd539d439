//! Aggregates changes, and emits the net change of each group when it is flushed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{Bolt, BoltContext, Collector, Declarer, Result, SortKey, Tuple, Value, ValueState};
use squall_sql::stage::{Accumulator, Aggregate, AggregateError, DecimalSum, Reduce};
use xxhash_rust::xxh3::xxh3_64;

use super::arguments::Arguments;
use super::batch::{Batch, Changes, split_weight};
use super::exact_sum::ExactSum;
use super::partial::merge_combined;
use super::{Output, UNPREPARED};

#[derive(Default, Serialize, Deserialize)]
struct Group {
    rows: i64,
    /// The weighted sum of the rows' hashes. It tells an empty group from one in which a removal waits for its row.
    checksum: u64,
    calls: Vec<Call>,
    /// The results that were emitted last.
    emitted: Option<Vec<Value>>,
}

/// The state of one aggregate.
#[derive(Serialize, Deserialize)]
enum Call {
    Plain(Accumulator),
    Floats(Accumulator, Box<ExactSum>),
    Decimals(DecimalSum),
}

impl Call {
    fn new(aggregate: &Aggregate) -> Self {
        match aggregate.without_distinct().start() {
            _ if aggregate.sums_decimals() => Self::Decimals(DecimalSum::default()),
            accumulator if aggregate.sums_floats() => Self::Floats(accumulator, Box::default()),
            accumulator => Self::Plain(accumulator),
        }
    }

    fn add(&mut self, value: &Value, copies: i64) {
        match self {
            Self::Plain(accumulator) => accumulator.add(value, copies),
            Self::Floats(accumulator, sum) => {
                if let Some(term) = value.as_f64() {
                    sum.add(term, copies);
                    accumulator.set_float_sum(sum.total(), copies);
                }
            }
            Self::Decimals(sum) => sum.add(value, copies),
        }
    }

    /// Adds the state of some rows that a [`PartialBolt`](super::PartialBolt) has combined.
    fn merge(&mut self, state: &Value) -> Result<(), AggregateError> {
        match (self, state.as_list()) {
            (Self::Plain(accumulator), _) => merge_combined(accumulator, state),
            (Self::Floats(accumulator, sum), Some([Value::Int(count), terms @ ..])) => {
                terms.iter().filter_map(Value::as_f64).for_each(|term| sum.add(term, 1));
                accumulator.set_float_sum(sum.total(), *count);
                Ok(())
            }
            _ => Err(AggregateError::Malformed),
        }
    }

    fn finish(&self, aggregate: &Aggregate) -> Result<Value, AggregateError> {
        match self {
            Self::Plain(accumulator) | Self::Floats(accumulator, _) => aggregate.without_distinct().finish(accumulator),
            Self::Decimals(sum) => aggregate.without_distinct().finish(&sum.accumulator()),
        }
    }

    /// Applies changes to a call that stores its arguments.
    fn apply(
        &mut self,
        changes: &Changes<'_>,
        (index, aggregate): (usize, &Aggregate),
        arguments: Arguments,
        out: &mut Collector<'_>,
    ) -> Result {
        let mut net = BTreeMap::<&Value, i64>::new();
        for (row, weight) in changes.iter().filter(|(row, _)| !row[index].is_null()) {
            *net.entry(&row[index]).or_default() += weight;
        }
        let effective = |copies: i64| copies.clamp(0, if aggregate.is_distinct() { 1 } else { i64::MAX });
        let mut is_stale = false;
        for (value, weight) in net.into_iter().filter(|(_, weight)| *weight != 0) {
            let before = arguments.add(changes.key, (index, aggregate), (value, weight), out)?;
            match effective(before + weight) - effective(before) {
                copies if copies >= 0 || aggregate.is_invertible() => self.add(value, copies),
                // Only the removal of the least or greatest argument changes it.
                _ if aggregate.extreme().is_some() => {
                    is_stale |= before + weight <= 0 && self.finish(aggregate).is_ok_and(|it| it == *value);
                }
                _ => is_stale = true,
            }
        }
        if !is_stale {
            return Ok(());
        }
        *self = Self::new(aggregate);
        arguments.for_each(changes.key, (index, aggregate), out, |value, copies| self.add(value, effective(copies)))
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
        if self.batch.is_empty() {
            return Ok(());
        }
        let batch = std::mem::take(&mut self.batch);
        let updated = batch.iter().try_for_each(|changes| self.update(&changes, out));
        self.batch = batch.cleared();
        updated
    }

    fn update(&mut self, changes: &Changes<'_>, out: &mut Collector<'_>) -> Result {
        let ((groups, arguments), reduce, key) = (self.state.ok_or(UNPREPARED)?, Arc::clone(&self.reduce), changes.key);
        out.set_key_group(changes.group);
        let empty = || Group { calls: reduce.aggregates.iter().map(Call::new).collect(), ..Group::default() };
        let mut group = std::mem::take(groups.get_or_insert_with(out, key, empty)?);
        // An update may have added aggregates.
        for aggregate in reduce.aggregates.iter().skip(group.calls.len()) {
            let call = Call::new(aggregate);
            group.emitted.iter_mut().for_each(|results| results.push(call.finish(aggregate).unwrap_or_default()));
            group.calls.push(call);
        }
        let mut encoded = SortKey::new();
        for (row, weight) in changes.iter() {
            group.rows += weight;
            if reduce.has_removals {
                encoded = encoded.cleared().values(row);
                let hash = xxh3_64(&encoded);
                group.checksum = group.checksum.wrapping_add(hash.wrapping_mul(weight.cast_unsigned()));
            }
        }
        for ((index, aggregate), call) in reduce.aggregates.iter().enumerate().zip(&mut group.calls) {
            if aggregate.is_distinct() || (reduce.has_removals && !aggregate.is_invertible()) {
                call.apply(changes, (index, aggregate), arguments, out)?;
            } else {
                for (row, weight) in changes.iter() {
                    // An appended row has the weight 1 unless it has been combined with others.
                    if weight > 1 && !reduce.has_removals {
                        call.merge(&row[index])?;
                    } else {
                        call.add(&row[index], weight);
                    }
                }
            }
        }
        let calls = reduce.aggregates.iter().zip(&group.calls);
        let results = (group.rows > 0 || reduce.is_global)
            .then(|| calls.map(|(aggregate, call)| call.finish(aggregate)).collect());
        let results = results.transpose().unwrap_or_else(|error: AggregateError| {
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
        streams.value_state::<Group>("groups");
        Arguments::declare(streams);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let groups = context.value_state_with_ttl("groups", self.ttl)?.compact();
        self.state = Some((groups, Arguments::open(context)?));
        self.output.prepare(context)
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (row, weight) = split_weight(tuple.values())?;
        let (key, arguments) = row.split_at(self.keys);
        if self.batch.add(out.key_group(), key, arguments, weight) { self.process(out) } else { Ok(()) }
    }

    /// Readers get changes only at barriers.
    fn spaces_flushes(&self) -> bool {
        self.output.stage().is_weighted
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.process(out)?;
        self.output.flush(out);
        Ok(())
    }
}
