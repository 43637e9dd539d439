//! The state of `SESSION` for one key.
//!
//! A timer is always set at or before the end of the first session. Extending a session leaves its timer alone; when
//! that fires too early, it is set again.

use std::collections::VecDeque;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use squall_sql::physical::{Accumulator, Aggregation};

use super::{Closed, Merged, Wanted, Windows, merge};

#[derive(Serialize, Deserialize)]
pub(crate) struct Session {
    start: i64,
    end: i64,
    accumulators: Vec<Accumulator>,
}

/// Sessions that do not overlap, in time order.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Sessions(VecDeque<Session>);

impl Windows for Sessions {
    /// The gap.
    type Shape = i64;
    type Entry = Session;

    fn has_passed(&self, _: i64, _: i64) -> bool {
        false
    }

    fn open(
        &mut self,
        gap: i64,
        (start, last): (i64, i64),
        calls: &Aggregation,
    ) -> Merged<(&mut [Accumulator], Option<i64>)> {
        let (end, position) = (last + gap, self.0.partition_point(|session| session.end <= start));
        let overlaps = |sessions: &VecDeque<Session>, at: usize| sessions.get(at).is_some_and(|it| it.start < end);
        let is_new = !overlaps(&self.0, position);
        if is_new {
            self.0.insert(position, Session { start, end, accumulators: calls.start().collect() });
        }
        while let Some(next) = overlaps(&self.0, position + 1).then(|| self.0.remove(position + 1)).flatten() {
            merge(&mut self.0[position].accumulators, &next.accumulators)?;
            self.0[position].end = next.end;
        }
        let session = &mut self.0[position];
        (session.start, session.end) = (session.start.min(start), session.end.max(end));
        Ok((&mut session.accumulators, (is_new && position == 0).then_some(end)))
    }

    fn close(&mut self, _: i64, end: i64, _: &Aggregation) -> Merged<(Option<Closed>, Option<i64>)> {
        let closed = self.0.pop_front_if(|session| session.end <= end);
        let closed = closed.map(|Session { start, accumulators, .. }| Closed { start, accumulators });
        Ok((closed, self.0.front().map(|session| session.end)))
    }

    fn complete(&mut self, calls: &Aggregation) {
        if self.0.front().is_some_and(|session| session.accumulators.len() != calls.aggregates.len()) {
            self.0.iter_mut().for_each(|session| calls.complete(&mut session.accumulators));
        }
    }

    fn count(&self) -> usize {
        self.0.len()
    }

    fn needed_to_open(&self, gap: i64, (start, last): (i64, i64)) -> Option<Wanted> {
        Some(Wanted { from: start + 1, until: last + gap })
    }

    fn needed_to_close(&self, _: i64, end: i64, _: &Aggregation) -> [Option<Wanted>; 2] {
        let closing = self.0.front().filter(|session| session.end <= end);
        [closing.map(|session| Wanted { from: session.end, until: i64::MIN }), None]
    }

    fn locate(session: &Session) -> (i64, i64) {
        (session.end, session.start)
    }

    fn load(&mut self, mut session: Session, calls: &Aggregation) {
        calls.complete(&mut session.accumulators);
        let position = self.0.partition_point(|other| other.end < session.end);
        self.0.insert(position, session);
    }

    fn unload(&mut self, indexes: Range<usize>) -> Vec<Session> {
        self.0.drain(indexes).collect()
    }
}
