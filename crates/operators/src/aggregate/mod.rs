//! `GROUP BY` without a window, which emits a key's new result after each of its rows.
//!
//! If only its changes have readers, it can compute a key's result once for each flush instead.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{
    Bolt, BoltContext, Collector, Declarer, KeyGroup, Result, StateStore, TimeDomain, Timer, Timestamp, Tuple, Value,
};
use squall_sql::stage::{Accumulator, AggregateError, Aggregation};

use crate::changes::{Latest, Retractable, has_row_readers, merge_combined, split_weight};
use crate::decoder::{Decoder, decode};
use crate::distinct::{DistinctPages, Page};
use crate::keyed::{Counts, Keyed};
use crate::legacy;
use crate::transform::Transformer;

pub(crate) const DECODERS: &[Decoder] = &[decode::<Group>, decode::<Page>];

#[derive(Serialize, Deserialize)]
struct Group {
    accumulators: Vec<Accumulator>,
    /// The processing time at which the group is forgotten. If it is set, a timer is due at or before it.
    expires: Option<i64>,
}

pub(crate) struct GroupBolt {
    transformer: Transformer,
    aggregation: Aggregation,
    ttl: Option<Duration>,
    keyed: Keyed<Group>,
    pages: DistinctPages,
    /// The number of groups that never expire.
    lasting: Option<Counts>,
    /// Whether the groups from before an update that added the TTL have been given one.
    has_applied_ttl: bool,
    /// The time of the first row since the last flush, which saves a clock read per row.
    now: Option<Timestamp>,
    result: Vec<Value>,
    latest: Latest,
    /// The keys whose result is computed at the next flush, by their place in `latest`. `None` if each row needs one.
    outdated: Option<Vec<(KeyGroup, Box<[Value]>)>>,
    /// Whether each input row ends with the number of rows that it stands for.
    has_combiner: bool,
    /// Set if the input has weights.
    retractable: Option<Retractable>,
    /// Set until the first flush if the input has no weights. An earlier version may have filled these tables.
    stale: Option<Retractable>,
}

impl Group {
    /// Returns the group's current result, for its removal.
    fn result(&self, key: &[Value], aggregation: &Aggregation) -> Option<Vec<Value>> {
        let mut result = key.to_vec();
        aggregation.finish(&self.accumulators, &mut result).ok().map(|()| result)
    }

    /// Adds the rows of another group.
    fn merge(&mut self, mut other: Self, aggregation: &Aggregation) {
        [&mut *self, &mut other].into_iter().for_each(|group| group.upgrade(aggregation));
        // Both belong to the same aggregates, so a merge cannot fail.
        self.accumulators.iter_mut().zip(&other.accumulators).for_each(|(own, other)| _ = own.merge(other));
    }

    /// Converts the accumulators of an earlier release, or of the query before an update.
    #[inline]
    fn upgrade(&mut self, aggregation: &Aggregation) {
        aggregation.complete(&mut self.accumulators);
        aggregation.aggregates.iter().zip(&mut self.accumulators).for_each(|(call, state)| call.upgrade(state));
    }
}

impl GroupBolt {
    pub fn new(transformer: Transformer, aggregation: Aggregation, ttl: Option<Duration>) -> Self {
        let (keyed, result, latest, retractable) = Default::default();
        Self {
            transformer,
            pages: DistinctPages::new(&aggregation),
            aggregation,
            ttl,
            keyed,
            lasting: None,
            has_applied_ttl: false,
            now: None,
            result,
            latest,
            outdated: None,
            has_combiner: false,
            retractable,
            stale: None,
        }
    }

    /// Sets whether the input comes from a [`PartialBolt`](crate::changes::PartialBolt).
    pub fn with_combiner(self, has_combiner: bool) -> Self {
        Self { has_combiner, ..self }
    }

    fn lasting(&self) -> Counts {
        self.lasting.expect("the bolt is prepared")
    }

    /// Applies a change of a corrected window, and emits the group's new result unless it has lost its last row.
    fn change(&mut self, change: &[Value], retractable: Retractable, out: &mut Collector<'_>) -> Result {
        let (row, weight) = split_weight(change)?;
        let key = &row[..self.aggregation.keys];
        let mut old = self.keyed.values().remove(out, key)?;
        if let Some(group) = &mut old {
            group.upgrade(&self.aggregation);
            // A removal rebuilds a set from the values that it had when the input only appended.
            self.pages.inline(key, &mut group.accumulators, out)?;
        }
        let place = self.latest.replace(key, || old.as_ref()?.result(key, &self.aggregation));
        let was_lasting = old.as_ref().is_some_and(|group| group.expires.is_none());
        let new = retractable.apply(&self.aggregation, old.map(|group| group.accumulators), (row, weight), out)?;
        self.lasting().add(out, i64::from(new.is_some()) - i64::from(was_lasting))?;
        let Some(accumulators) = new else { return Ok(()) };
        self.result.clear();
        self.result.extend_from_slice(key);
        let finished = self.aggregation.finish(&accumulators, &mut self.result);
        self.emit(finished, place, out);
        Ok(self.keyed.values().insert(out, key, Group { accumulators, expires: None })?)
    }

    /// Emits or rejects the row in `result`.
    #[inline]
    fn emit(&mut self, finished: Result<(), AggregateError>, place: Option<usize>, out: &mut Collector<'_>) {
        match finished {
            Ok(()) => {
                self.latest.set(place, &self.result);
                self.transformer.emit(&self.result, out);
            }
            Err(error) => self.transformer.reject(&self.result, &error.to_string(), out),
        }
    }

    /// Postpones a key's result until the next flush, if the bolt does that.
    #[inline]
    fn postpone(&mut self, key: &[Value], place: Option<usize>, out: &Collector<'_>) {
        if let Some(outdated) = self.outdated.as_mut().filter(|outdated| place == Some(outdated.len())) {
            outdated.push((out.key_group(), key.into()));
        }
    }

    /// Emits the results that were postponed.
    fn emit_outdated(&mut self, out: &mut Collector<'_>) -> Result {
        let outdated = self.outdated.as_mut().map(std::mem::take).unwrap_or_default();
        for (place, (key_group, key)) in outdated.into_iter().enumerate() {
            out.set_key_group(key_group);
            let Some(group) = self.keyed.values().get(out, &key)? else { continue };
            self.result.clear();
            self.result.extend(key);
            let finished = self.aggregation.finish(&group.accumulators, &mut self.result);
            self.emit(finished, Some(place), out);
        }
        Ok(())
    }

    /// Makes the groups that never expire do so at `at`, one key group at a time.
    fn apply_ttl(&self, at: i64, out: &mut Collector<'_>) -> Result {
        for (key_group, count) in self.lasting().all(out)? {
            out.set_key_group(key_group);
            let (values, mut keys) = (self.keyed.values(), Vec::new());
            values.for_each_in_group(out, |key, group| keys.extend(group.expires.is_none().then(|| key.to_vec())))?;
            for key in keys {
                values.get_mut(out, &key)?.into_iter().for_each(|group| group.expires = Some(at));
                self.keyed.set_timer(out, &key, at)?;
            }
            self.lasting().add(out, -count)?;
        }
        Ok(())
    }
}

impl Bolt for GroupBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.transformer.declare(streams);
        Latest::declare(&self.transformer, streams);
        self.keyed.declare::<Group>(streams, TimeDomain::Processing);
        Counts::declare(streams);
        DistinctPages::declare(streams);
        Retractable::declare(streams);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.latest.prepare(context);
        let tables = Some(Retractable::open(context)?);
        (self.retractable, self.stale) =
            if self.transformer.setup().stage.reads_retractions { (tables, None) } else { (None, tables) };
        let may_skip = self.retractable.is_none() && self.transformer.setup().skips_unread_results;
        self.outdated = (may_skip && !has_row_readers(context, context.component())).then(Vec::new);
        self.keyed.prepare(context)?;
        self.pages.prepare(context)?;
        let (keyed, lasting) = (self.keyed, *self.lasting.insert(Counts::open(context)?));
        context.on_restore(move |old, out| {
            let count = keyed.convert(old, out, |group| usize::from(group.expires.is_none()))?;
            lasting.add(out, count as i64)
        });
        self.transformer.prepare(context)
    }

    fn rekeys(&self) -> bool {
        !self.aggregation.json_keys.is_empty()
    }

    /// Release 0.2.0 kept `1.0` and `1` as two keys. The first joins the second, which may belong to another task.
    fn rekey(
        &mut self,
        (mut old, old_group): (StateStore, KeyGroup),
        group_of: &dyn Fn(&[Value]) -> Option<KeyGroup>,
        out: &mut Collector<'_>,
    ) -> Result {
        let (values, lasting) = (self.keyed.values(), self.lasting());
        for (key, group) in old.take_unregistered::<Box<[Value]>, Group>(legacy::STATE, old_group)? {
            let canonical = self.aggregation.canonical(&key);
            if *canonical == *key {
                continue;
            }
            if let Some(own) = group_of(&key) {
                out.set_key_group(own);
                let removed = values.remove(out, &key)?;
                lasting.add(out, -i64::from(removed.is_some_and(|group| group.expires.is_none())))?;
            }
            let Some(own) = group_of(&canonical) else { continue };
            out.set_key_group(own);
            if let Some(known) = values.get_mut(out, &canonical)? {
                known.merge(group, &self.aggregation);
                continue;
            }
            match group.expires {
                Some(at) => self.keyed.timers().set(out, &canonical, Timestamp::from_micros(at))?,
                None => lasting.add(out, 1)?,
            }
            values.insert(out, &canonical, group)?;
        }
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        if let Some(retractable) = self.retractable {
            return self.change(tuple.values(), retractable, out);
        }
        let (key, arguments) = tuple.values().split_at(self.aggregation.keys);
        let expires = self.ttl.map(|ttl| (*self.now.get_or_insert_with(|| out.now()) + ttl).micros());
        let mut existed = true;
        let empty = || {
            existed = false;
            Group { accumulators: self.aggregation.start().collect(), expires: None }
        };
        let mut group = self.keyed.values().get_or_insert_with(out, key, empty)?;
        group.upgrade(&self.aggregation);
        let mut calls = self.aggregation.aggregates.iter().zip(&group.accumulators).zip(arguments);
        let is_combined = self.has_combiner && arguments.last() != Some(&Value::Int(1));
        let admitted = if is_combined {
            calls.filter(|((call, _), _)| call.is_sum()).try_for_each(|((call, accumulator), state)| {
                let mut sum = accumulator.clone();
                merge_combined(&mut sum, state).and_then(|()| call.finish(&sum)).map(drop)
            })
        } else {
            calls.try_for_each(|((call, accumulator), argument)| call.admits(accumulator, argument))
        };
        if let Err(error) = admitted {
            if !existed {
                self.keyed.values().remove(out, key)?;
            }
            out.reject(error);
            return Ok(());
        }
        let place = self.latest.replace(key, || existed.then(|| group.result(key, &self.aggregation)).flatten());
        for (accumulator, argument) in group.accumulators.iter_mut().zip(arguments) {
            if is_combined { merge_combined(accumulator, argument)? } else { accumulator.update(argument) }
        }
        if self.pages.collect(&group.accumulators, arguments, is_combined) {
            self.pages.write(key, out)?;
            group = self.keyed.values().get_mut(out, key)?.ok_or("a group is missing from the state")?;
            self.pages.count(&mut group.accumulators);
        }
        let finished = (self.outdated.is_none() || place.is_none()).then(|| {
            self.result.clear();
            self.result.extend_from_slice(key);
            self.aggregation.finish(&group.accumulators, &mut self.result)
        });
        let had_no_expiry = std::mem::replace(&mut group.expires, expires).is_none();
        if let Some(at) = expires.filter(|_| had_no_expiry) {
            self.keyed.set_timer(out, key, at)?;
        }
        self.lasting().add(out, i64::from(expires.is_none()) - i64::from(existed && had_no_expiry))?;
        match finished {
            Some(finished) => self.emit(finished, place, out),
            None => self.postpone(key, place, out),
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (key, at) = self.keyed.fired(timer)?;
        let Some(group) = self.keyed.values().get_mut(out, key)? else { return Ok(()) };
        match group.expires {
            // An upgrade has removed the TTL.
            Some(_) if self.ttl.is_none() => {
                group.expires = None;
                self.lasting().add(out, 1)?;
            }
            Some(expires) if expires > at => self.keyed.set_timer(out, key, expires)?,
            Some(_) => {
                group.upgrade(&self.aggregation);
                let place = self.latest.replace(key, || group.result(key, &self.aggregation));
                self.postpone(key, place, out);
                if let Some(group) = self.keyed.values().remove(out, key)? {
                    self.pages.remove(key, &group.accumulators, out)?;
                }
            }
            None => {}
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.now = None;
        self.stale.take().map_or(Ok(()), |stale| stale.clear(out))?;
        if let Some(ttl) = self.ttl.filter(|_| !std::mem::replace(&mut self.has_applied_ttl, true)) {
            self.apply_ttl((out.now() + ttl).micros(), out)?;
        }
        let emitted = self.emit_outdated(out);
        self.latest.flush(&mut self.transformer, out);
        emitted
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use squall::testing::BoltHarness;
    use squall::{Column, DataType};
    use squall_sql::stage::Operator;
    use squall_sql::{Catalog, StreamSchema};

    use super::*;
    use crate::QueryOptions;

    #[test]
    fn a_ttl_that_an_update_adds_expires_the_existing_keys() {
        let mut catalog = Catalog::default();
        catalog.streams.insert("a".into(), StreamSchema::new(vec![Column::new("k", DataType::Int)]));
        let query = squall_sql::plan("SELECT k, count(*) FROM a GROUP BY k", &catalog).unwrap();
        let stage = query.stages().last().unwrap();
        let Operator::Group(aggregation) = stage.operator.clone() else { panic!("not a group") };
        let builder = squall::TopologyBuilder::new("t");
        let setup = Arc::new(crate::topology::setup(&builder, &query, stage, &[], &QueryOptions::default()));
        let (is_updated, minute) = (Arc::new(AtomicBool::new(false)), Duration::from_secs(60));
        let has_ttl = is_updated.clone();
        let make = move || {
            GroupBolt::new(
                Transformer::new(setup.clone()),
                aggregation.clone(),
                has_ttl.load(Relaxed).then_some(minute),
            )
        };
        let mut bolt = BoltHarness::new(make).input(["k", "argument"]).keyed(["k"]);
        let count = |bolt: &mut BoltHarness, key: i64| bolt.execute((key, true)).rows[0].values()[1].as_i64().unwrap();
        assert_eq!([1, 2, 2].map(|key| count(&mut bolt, key)), [1, 1, 2]);
        is_updated.store(true, Relaxed);
        bolt.kill();
        bolt.flush();
        bolt.advance(minute / 2);
        assert_eq!(count(&mut bolt, 1), 2);
        bolt.advance(minute * 3 / 4);
        bolt.fire_timers();
        assert_eq!([1, 2].map(|key| count(&mut bolt, key)), [3, 1]);
    }
}
