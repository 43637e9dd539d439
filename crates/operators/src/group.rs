//! `GROUP BY` without a window, which emits a key's new result after each of its rows.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{Bolt, BoltContext, Collector, Declarer, Result, TimeDomain, Timer, Timestamp, Tuple, Value};
use squall_sql::stage::{Accumulator, Aggregation};

use crate::changes::Latest;
use crate::keyed::Keyed;
use crate::transform::Transformer;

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
    /// The time of the first row since the last flush, which saves a clock read per row.
    now: Option<Timestamp>,
    result: Vec<Value>,
    latest: Latest,
}

impl Group {
    /// Returns the group's current result, for its removal.
    fn result(&self, key: &[Value], aggregation: &Aggregation) -> Option<Vec<Value>> {
        let mut result = key.to_vec();
        aggregation.finish(&self.accumulators, &mut result).ok().map(|()| result)
    }
}

impl GroupBolt {
    pub fn new(transformer: Transformer, aggregation: Aggregation, ttl: Option<Duration>) -> Self {
        let (keyed, latest) = Default::default();
        Self { transformer, aggregation, ttl, keyed, now: None, result: Vec::new(), latest }
    }
}

impl Bolt for GroupBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.transformer.declare(streams);
        Latest::declare(&self.transformer, streams);
        self.keyed.declare(streams, TimeDomain::Processing);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.latest.prepare(context);
        self.keyed.prepare(context)?;
        self.transformer.prepare(context)
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (key, arguments) = tuple.values().split_at(self.aggregation.keys);
        let expires = self.ttl.map(|ttl| (*self.now.get_or_insert_with(|| out.now()) + ttl).micros());
        let mut existed = true;
        let empty = || {
            existed = false;
            Group { accumulators: self.aggregation.start().collect(), expires: None }
        };
        let group = self.keyed.state(out).get_or_insert_with(key, empty);
        let mut calls = self.aggregation.aggregates.iter().zip(&group.accumulators).zip(arguments);
        if let Err(error) = calls.try_for_each(|((call, accumulator), argument)| call.admits(accumulator, argument)) {
            out.reject(error);
            return Ok(());
        }
        let place = self.latest.replace(key, || existed.then(|| group.result(key, &self.aggregation)).flatten());
        group.accumulators.iter_mut().zip(arguments).for_each(|(accumulator, argument)| accumulator.update(argument));
        self.result.clear();
        self.result.extend_from_slice(key);
        let finished = self.aggregation.finish(&group.accumulators, &mut self.result);
        if let (None, Some(at)) = (std::mem::replace(&mut group.expires, expires), expires) {
            self.keyed.set_timer(out, key, at);
        }
        match finished {
            Ok(()) => {
                self.latest.set(place, &self.result);
                self.transformer.emit(&self.result, out);
            }
            Err(error) => self.transformer.reject(&self.result, &error.to_string(), out),
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (key, at) = self.keyed.fired(timer)?;
        let Some(group) = self.keyed.state(out).get_mut(key) else { return Ok(()) };
        match group.expires {
            // An upgrade has removed the TTL.
            _ if self.ttl.is_none() => group.expires = None,
            Some(expires) if expires > at => self.keyed.set_timer(out, key, expires),
            Some(_) => {
                self.latest.replace(key, || group.result(key, &self.aggregation));
                self.keyed.state(out).remove(key);
            }
            None => {}
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.now = None;
        self.latest.flush(&mut self.transformer, out);
        Ok(())
    }
}
