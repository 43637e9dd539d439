//! `GROUP BY` and `DISTINCT` without a window.
//!
//! Every such query has this one operator, so its final result does not depend on its readers. They decide only when
//! results are emitted. A result that is out of range is rejected, but its rows count, so that later ones can bring it
//! back into range.

mod arguments;
mod changed;
mod combiner;
mod conversion;
mod distinct;
mod final_groups;
mod group;
mod inspect;
mod pages;
mod partial;
mod partial_state;
mod results;
mod selector;

use std::sync::Arc;
use std::time::Duration;

use squall::{
    BoltContext, Collector, Declarer, KeyGroup, Result, StoredTimers, TimeDomain, Timer, Timestamp, Tuple, Value,
    ValueState,
};
use squall_component::api::{BoltContextExt as _, FlushSpacing};
use squall_sql::physical::{Emit, GroupAggregate};

use self::arguments::Arguments;
pub(crate) use self::conversion::ConvertingAggregate;
use self::final_groups::FinalGroups;
use self::group::{Changes, Group, Shape, Stores};
pub(crate) use self::inspect::{describe_result, group_json};
use self::pages::{DistinctPages, Page};
use self::partial::has_row_readers;
pub(crate) use self::partial::{Partial, PartialBolt};
use self::results::Results;
use crate::allowance::Added;
use crate::builtin::Builtin;
use crate::changes::{Batch, CHANGES, Output, with_weight};
use crate::decoder::{Decoder, decode};
use crate::expiry;
use crate::keyed::Counts;
use crate::setup::Planned;

pub(crate) const DECODERS: &[Decoder] = &[decode::<Page>];

/// The key of the one group of a query without keys.
const GLOBAL_KEY: [Value; 1] = [Value::Null];

struct AggregateBolt {
    results: Results,
    keys: usize,
    shape: Shape,
    emit: Emit,
    ttl: Option<Duration>,
    groups: ValueState<Group>,
    /// Set if groups can wait in memory for the end of input.
    final_groups: Option<FinalGroups>,
    stores: Stores,
    /// The number of groups that never expire.
    lasting: Counts,
    expiries: StoredTimers,
    /// The timers of the groups that may be emitted at the end of input.
    ends: StoredTimers,
    /// The key group of [`GLOBAL_KEY`], if the query has no keys and this task has that group.
    global: Option<KeyGroup>,
    /// Whether the work that needs the restored state has been done.
    has_started: bool,
    /// The time of the first row since the last flush, which saves a clock read per row.
    now: Option<Timestamp>,
    /// The rows that wait for the next flush, unless each row has a result.
    batch: Batch,
}

impl AggregateBolt {
    fn process_batch(&mut self, out: &mut Collector<'_>) -> Result {
        if self.batch.is_empty() {
            return Ok(());
        }

        let batch = std::mem::take(&mut self.batch);
        let updated = batch.iter().try_for_each(|changes| {
            out.set_key_group(changes.group);
            self.update(changes.key, changes.iter(), out)
        });
        self.batch = batch.cleared();

        updated
    }

    /// Applies changes to a key's group, and emits its new result if that is due.
    #[inline]
    fn update<'a>(&mut self, key: &[Value], changes: impl Changes<'a>, out: &mut Collector<'_>) -> Result {
        let expires = self.ttl.map(|ttl| (*self.now.get_or_insert_with(|| expiry::now(out)) + ttl).micros());
        self.results.begin(key, out);

        let mut is_new = false;
        let mut group = self.groups.get_or_insert_with(out, key, || {
            is_new = true;
            Group::new(&self.shape)
        })?;
        // The other tables cannot be used while the group is borrowed from the state.
        if !group.fits(&self.shape) {
            let mut taken = std::mem::take(group);
            taken.adapt(&self.shape, key, &mut self.stores, out)?;
            group = self.groups.get_or_insert_with(out, key, Group::default)?;
            *group = taken;
        }

        if self.results.needs_old() && !is_new {
            self.results.change.old.compute(&self.shape, key, group);
        }

        // Upserts read only the retractions of windows, which never overtake their row. A key's first change can still be
        // one, if an update has added this bolt after that row.
        let skips_removals = is_new && self.results.output.node().output.is_upsert();
        let changes = changes.skip_while(move |(_, weight)| skips_removals && *weight < 0);

        if group.apply(&self.shape, changes.clone())? {
            let mut taken = std::mem::take(group);
            taken.apply_stored(&self.shape, &changes, key, &mut self.stores, out)?;
            group = self.groups.get_or_insert_with(out, key, Group::default)?;
            *group = taken;
        }

        if self.results.needs_new() {
            self.results.change.new.compute(&self.shape, key, group);
        }
        let is_removed = group.is_empty() && !self.shape.is_global;
        let had_no_expiry = std::mem::replace(&mut group.expires, expires).is_none();

        if is_removed {
            // Only a checksum proves that the other tables have nothing left.
            if let Some(group) = self.groups.remove(out, key)?.filter(|group| group.checksum.is_none()) {
                group.clear(key, &mut self.stores, out)?;
            }
        } else if let Some(at) = expires.filter(|_| had_no_expiry) {
            expiry::set_timer(self.expiries, key, at, out)?;
        }
        self.lasting.add(out, i64::from(expires.is_none() && !is_removed) - i64::from(had_no_expiry && !is_new))?;

        match self.emit {
            Emit::EachRow => self.results.emit_upsert(out),
            Emit::AtEnd if is_new => self.ends.set(out, key, Timestamp::MAX)?,
            Emit::EachCheckpoint | Emit::AtEnd => {}
        }
        self.results.finish(key, out);
        self.emit_if_full(out)
    }

    #[inline]
    fn emit_if_full(&mut self, out: &mut Collector<'_>) -> Result {
        if self.results.is_full() { self.results.emit_changed(&self.shape, self.groups, out) } else { Ok(()) }
    }

    /// Removes and returns a key's group. The parts of it that other tables hold stay.
    fn take(&mut self, key: &[Value], out: &mut Collector<'_>) -> Result<Option<Group>> {
        let Some(mut group) = self.groups.remove(out, key)? else { return Ok(None) };

        self.lasting.add(out, -i64::from(group.expires.is_none()))?;
        if !group.fits(&self.shape) {
            group.adapt(&self.shape, key, &mut self.stores, out)?;
        }
        Ok(Some(group))
    }

    /// Stores the group of a key that has none.
    fn put(&self, key: &[Value], group: Group, out: &mut Collector<'_>) -> Result {
        self.lasting.add(out, i64::from(group.expires.is_none()))?;
        Ok(self.groups.insert(out, key, group)?)
    }

    /// Creates the group of a query without keys unless it exists, so that the query has a result without any row.
    fn create_global(&mut self, out: &mut Collector<'_>) -> Result {
        let Some(key_group) = self.global else { return Ok(()) };
        out.set_key_group(key_group);
        if self.groups.get(out, &GLOBAL_KEY)?.is_some() {
            return Ok(());
        }

        let group = Group::new(&self.shape);
        if self.emit != Emit::AtEnd {
            self.results.emit_new(&self.shape, &GLOBAL_KEY, &group, out);
        }
        if self.emit != Emit::EachCheckpoint {
            self.ends.set(out, &GLOBAL_KEY, Timestamp::MAX)?;
        }

        self.put(&GLOBAL_KEY, group, out)
    }

    /// Makes the groups from before an update that added the TTL expire at `at`.
    fn apply_ttl(&mut self, at: Timestamp, out: &mut Collector<'_>) -> Result {
        for (key_group, count) in self.lasting.all(out)? {
            out.set_key_group(key_group);
            let mut keys = Vec::new();
            self.groups.for_each_in_group(out, |key, it| keys.extend(it.expires.is_none().then(|| key.to_vec())))?;

            for key in keys {
                self.groups.get_mut(out, &key)?.into_iter().for_each(|group| group.expires = Some(at.micros()));
                expiry::set_timer(self.expiries, &key, at.micros(), out)?;
            }
            self.lasting.add(out, -count)?;
        }
        Ok(())
    }

    /// Forgets a key's group if its deadline has passed.
    fn expire(&mut self, key: &[Value], timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let Some(mut group) = self.take(key, out)? else { return Ok(()) };

        match group.expires.zip(self.ttl) {
            Some((expires, _)) if expiry::has_passed(expires, timer, out) => {
                self.results.begin(key, out);
                self.results.change.old.compute(&self.shape, key, &group);
                self.results.finish(key, out);
                group.clear(key, &mut self.stores, out)?;
                return self.create_global(out);
            }
            Some((expires, ttl)) => group.expires = Some(expiry::wait_again(self.expiries, key, expires, ttl, out)?),
            // An update has removed the TTL.
            None => group.expires = None,
        }

        self.put(key, group, out)
    }

    /// Emits a result that has waited for the end of input.
    fn end(&mut self, key: &[Value], out: &mut Collector<'_>) -> Result {
        if let Some(groups) = &mut self.final_groups
            && let Some(due) = groups.due(key)
        {
            for number in due {
                let (key, group) = groups.take(number);
                self.results.emit_new(&self.shape, key, &group, out);
            }
            return Ok(());
        }
        let Some(group) = self.take(key, out)? else { return Ok(()) };

        match self.emit {
            Emit::AtEnd => {
                self.results.emit_new(&self.shape, key, &group, out);
                return Ok(());
            }
            // No row has caused an upsert of the group that exists without any.
            Emit::EachRow if group.rows == 0 => {
                self.results.change.new.compute(&self.shape, key, &group);
                self.results.emit_upsert(out);
            }
            Emit::EachRow | Emit::EachCheckpoint => {}
        }

        self.put(key, group, out)
    }
}

impl Builtin for AggregateBolt {
    type Spec = Planned<GroupAggregate>;

    fn declare(Planned { setup, .. }: &Self::Spec, streams: &mut Declarer) {
        setup.declare(streams);
        if setup.node.has_change_stream {
            streams.stream(CHANGES, with_weight(&setup.node.fields));
        }

        streams.value_state::<Group>("aggregates").stored_timers("end", TimeDomain::Event);
        streams.stored_timers("due", TimeDomain::Processing);
        Counts::declare(streams, "lasting");
        Arguments::declare(streams);
        DistinctPages::declare(streams);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let Planned { setup, shape: GroupAggregate { aggregation, is_global } } = &**spec;
        let node = &setup.node;
        let shape = Shape {
            aggregates: aggregation.aggregates.clone(),
            has_removals: node.input.is_retract(),
            is_global: *is_global,
            has_early_results: node.emit != Emit::AtEnd,
        };

        let needs_each_row = node.output.is_upsert() && has_row_readers(context, context.component());
        let emit = if needs_each_row { Emit::EachRow } else { node.emit };

        // Readers get changes only at barriers.
        let can_wait = emit != Emit::EachRow && !node.output.is_append();
        context.hints().spacing = can_wait.then_some(FlushSpacing::WhileIdle);
        let is_final = emit == Emit::AtEnd && !context.has_checkpoints() && setup.ttl.is_none();

        Ok(Self {
            keys: node.keys,
            emit,
            // A removal could arrive for a row that was forgotten.
            ttl: setup.ttl.filter(|_| !shape.has_removals),
            groups: context.value_state("aggregates")?.compact(),
            final_groups: (is_final && FinalGroups::can_hold(&shape)).then(FinalGroups::default),
            stores: Stores {
                arguments: Arguments::open(context)?,
                pages: DistinctPages::open(context, shape.aggregates.len())?,
            },
            lasting: Counts::open(context, "lasting")?,
            expiries: context.stored_timers("due")?,
            ends: context.stored_timers("end")?,
            global: context.own_keys().filter(|_| shape.is_global).and_then(|keys| keys.group_of(&GLOBAL_KEY)),
            has_started: false,
            now: None,
            batch: Batch::default(),
            shape,
            results: Results::new(Output::open(setup, context)?, emit, context),
        })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (key, rest) = tuple.values().split_at(self.keys);
        let (arguments, weight) = rest.split_at(self.shape.aggregates.len());
        let weight = match weight {
            [] => 1,
            [Value::Int(weight)] => *weight,
            _ => return Err("the last field of a change must be its weight, an int".into()),
        };

        if self.emit == Emit::EachRow {
            return self.update(key, std::iter::once((arguments, weight)), out);
        }
        if let Some(groups) = &mut self.final_groups {
            match groups.add(&self.shape, key, (arguments, weight), out)? {
                Added::Held => return Ok(()),
                Added::NeedsTimer => return Ok(self.ends.set(out, key, Timestamp::MAX)?),
                Added::NoRoom => {}
            }
        }
        if self.batch.add(out.key_group(), key, arguments, weight) { self.process_batch(out) } else { Ok(()) }
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let key_group = out.key_group();
        self.process_batch(out)?;
        out.set_key_group(key_group);

        match self.expiries.key(timer) {
            Some(key) => self.expire(key, timer, out)?,
            None => self.end(self.ends.key(timer).ok_or("unknown timer")?, out)?,
        }
        self.emit_if_full(out)
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.process_batch(out)?;
        self.now = None;

        if !std::mem::replace(&mut self.has_started, true) {
            if let Some(ttl) = self.ttl {
                self.apply_ttl(expiry::now(out) + ttl, out)?;
            }
            self.create_global(out)?;
        }

        if self.results.is_due(out) {
            self.results.emit_changed(&self.shape, self.groups, out)?;
        }
        self.results.output.flush(out);
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        // A reader may finish its output at the end of input.
        if watermark == Timestamp::MAX {
            self.results.emit_changed(&self.shape, self.groups, out)?;
        }

        self.results.output.flush(out);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use squall::testing::BoltHarness;
    use squall::{Column, DataType};
    use squall_sql::physical::Operator;
    use squall_sql::{Catalog, StreamSchema};

    use super::*;
    use crate::QueryOptions;
    use crate::builtin::Host;
    use crate::topology::Instance;

    #[test]
    fn a_ttl_that_an_update_adds_expires_the_existing_keys() {
        let mut catalog = Catalog::default();
        catalog.streams.insert("a".into(), StreamSchema::new(vec![Column::new("k", DataType::Int)]));
        let query = squall_sql::plan("SELECT k, count(*) FROM a GROUP BY k", &catalog).unwrap();
        let minute = Duration::from_secs(60);

        let is_updated = Arc::new(AtomicBool::new(false));
        let has_ttl = is_updated.clone();
        let make = move || {
            let plan = query.lowered();
            let Operator::Aggregate(shape) = plan.nodes[1].operator.clone() else { panic!("not an aggregate") };
            let options = QueryOptions { ttl: has_ttl.load(Relaxed).then_some(minute), ..QueryOptions::default() };
            let instance = Instance::new("q", plan, &options);
            let setup = Arc::new(instance.setup(&squall::TopologyBuilder::new("t"), 1, &[]));
            Host::<AggregateBolt>::new(Arc::new(Planned { setup, shape }))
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
