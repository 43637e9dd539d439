//! The bolt for calls with `OVER`, and for Top N without a window.

use std::sync::Arc;

use squall::{
    BoltContext, Collector, Declarer, KeyGroup, LateRows, Result, StoredTimers, TimeDomain, Timer, Timestamp, Tuple,
    Value, ValueState,
};
use squall_component::api::{BoltContextExt as _, FlushSpacing};
use squall_sql::physical::{Emit, OverMode, OverWindow};

use super::batch::{Batch, Changes, split_weight};
use super::candidates::Candidates;
use super::collected::Collected;
use super::frames::{Pass, Past, emit_results};
use super::gathered::Gathered;
use super::in_order::{InOrder, Progress, ROW_GRACE, encoded_time, time_of};
use super::marks::{Marks, Start};
use super::partition::{Entries, Entry, Net, Partitions, cut, decode, rows, sort_key};
use super::top::Top;
use super::{Output, Pace};
use crate::allowance::Added;
use crate::builtin::Builtin;
use crate::closed::ClosedPartitions;
use crate::expiry::Deadlines;
use crate::setup::Planned;
use crate::transform::{event_time, timestamp};

/// After an update that has read more rows of one partition than this, changes wait for the next barrier.
const MAX_CHEAP_ROWS: usize = 1_024;

#[derive(Clone, Copy)]
struct State {
    partitions: Partitions,
    progress: ValueState<Progress>,
    timers: StoredTimers,
}

pub(crate) struct OverBolt {
    output: Output,
    keys: usize,
    over: Arc<OverWindow>,
    state: State,
    /// Set if rows can be late.
    late: Option<LateRows>,
    /// Set if the partitions are windows.
    closed: Option<ClosedPartitions>,
    /// Set if the cheaper Top N applies. Its rows wait in `candidates` instead of `batch`.
    top: Option<Top>,
    candidates: Candidates,
    /// Set if the rows can wait in memory for the end of input.
    gathered: Option<Gathered>,
    pace: Pace,
    /// Set for a Top N without a window, which removes the results of a partition that expires.
    deadlines: Option<Deadlines>,
    /// Whether the store expires the rows and the progress, so that those in use must be written again.
    renews: bool,
    batch: Batch,
    marks: Marks,
    in_order: InOrder,
    /// The most rows of one partition that the last batch has read again. The next batch may grow to that size, so
    /// that its rows share the cost.
    reread: usize,
    has_barriers: bool,
}

impl OverBolt {
    fn has_removals(&self) -> bool {
        self.output.node().input.is_retract()
    }

    /// Emits the difference between the results for two versions of a whole partition.
    fn emit_difference(&mut self, versions: [&Entries; 2], out: &mut Collector<'_>) {
        self.emit_difference_from(versions, &Start::default(), &mut Collected::default(), out);
    }

    /// Like [`emit_difference`](Self::emit_difference), for the rows from `start` on. `collected` has the earlier ones.
    fn emit_difference_from(
        &mut self,
        versions: [&Entries; 2],
        start: &Start,
        collected: &mut Collected,
        out: &mut Collector<'_>,
    ) {
        let is_final = self.over.mode != OverMode::Updating || self.output.node().emit == Emit::AtEnd;
        let [before, after] = versions.map(|entries| {
            let (sorts, rows) = rows(&self.over, entries);
            let pass = Pass::new(&self.over, start.past.clone(), is_final);
            let results = pass.evaluate_after(collected, &self.over, &rows, start.context);
            Vec::from_iter(results.into_iter().map(|(row, results)| ((sorts[row], results), rows[row])))
        });
        let (mut after, mut added) = (after.into_iter().peekable(), Vec::new());
        for (old, row) in before {
            added.extend(std::iter::from_fn(|| after.next_if(|(new, _)| *new < old)));
            if after.next_if(|(new, _)| *new == old).is_none() {
                emit_results(&mut self.output, row, &old.1, -1, out);
            }
        }
        for ((_, results), row) in added.into_iter().chain(after) {
            emit_results(&mut self.output, row, &results, 1, out);
        }
    }

    fn process(&mut self, out: &mut Collector<'_>) -> Result {
        if !self.candidates.is_empty() {
            return self.process_candidates(out);
        }
        if self.batch.is_empty() {
            return Ok(());
        }

        self.reread = 0;
        let batch = std::mem::take(&mut self.batch);
        let updated = batch.iter().try_for_each(|changes| self.update(&changes, out));
        self.batch = batch.cleared();
        updated
    }

    fn process_candidates(&mut self, out: &mut Collector<'_>) -> Result {
        let mut candidates = std::mem::take(&mut self.candidates);
        let emits = !self.waits_for_end();

        let updated = candidates.iter().try_for_each(|best| {
            self.touch(best.group, best.key, out)?;
            let Some(top) = &mut self.top else { return Ok(()) };
            top.update((&self.over, self.state.partitions), &best, emits.then_some(&mut self.output), out)
        });

        candidates.clear();
        self.candidates = candidates;
        updated
    }

    fn waits_for_end(&self) -> bool {
        self.over.mode == OverMode::Updating && self.output.node().emit == Emit::AtEnd
    }

    /// Selects a partition that has new rows, and updates its expiry and its timer for the end of input.
    fn touch(&self, group: KeyGroup, key: &[Value], out: &mut Collector<'_>) -> Result {
        out.set_key_group(group);

        if let Some(deadlines) = self.deadlines {
            deadlines.renew(key, out)?;
        }
        // The rows of a partition that has expired may still be there.
        if self.renews && self.state.progress.get_mut(out, key)?.is_none() {
            self.state.partitions.drain(&self.over, key, out)?;
        }
        if self.waits_for_end() {
            self.state.timers.set(out, key, Timestamp::MAX)?;
        }
        Ok(())
    }

    fn update(&mut self, changes: &Changes<'_>, out: &mut Collector<'_>) -> Result {
        let State { progress, timers, .. } = self.state;
        let over = Arc::clone(&self.over);
        let key = changes.key;
        self.touch(changes.group, key, out)?;

        let known = if over.by_arrival || over.mode == OverMode::InOrder { progress.get(out, key)? } else { None };
        let (mut last, mut next) = known.map_or_else(Default::default, |known| (known.last, known.past.ranks));
        next.advance(false);
        if next.exceed(over.limit) {
            return Ok(());
        }

        let processed = last;
        let mut encoded = Vec::new();
        for (row, weight) in changes.iter() {
            if !over.by_arrival {
                encoded.push((sort_key(&over, row), weight));
                continue;
            }

            // Rows that were read together have one time. Distinct times keep their order.
            let time = last.map_or(time_of(row), |last| time_of(row).max(last + 1));
            let mut row = row.to_vec();
            row[0] = timestamp(time);
            last = Some(time);
            encoded.push((sort_key(&over, &row), weight));
        }

        let net = Net::of(encoded);
        if over.by_arrival && over.mode != OverMode::InOrder {
            progress.get_or_insert_with(out, key, Progress::default)?.last = last;
        }
        match over.mode {
            OverMode::Updating if self.waits_for_end() => self.store(key, net, out)?,
            OverMode::Updating => self.revise(key, net, out)?,
            OverMode::Window { key: window, offset } => {
                self.store(key, net, out)?;
                timers.set(out, key, Timestamp::from_micros(event_time(&key[window])? + offset + 1))?;
            }
            OverMode::InOrder => {
                let first = net.first().map(encoded_time);
                self.in_order.add(key, net, processed, out)?;
                match first {
                    _ if over.by_arrival => self.advance(key, i64::MAX, out)?,
                    Some(first) => timers.set(out, key, Timestamp::from_micros(first + 1))?,
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Adds changes to a partition, and emits those of its results.
    fn revise(&mut self, key: &[Value], changes: Net, out: &mut Collector<'_>) -> Result {
        let partitions = self.state.partitions;
        let Some(first) = changes.first() else { return Ok(()) };
        let mut marked = self.marks.take(&self.over, key, &Vec::from_iter(decode(&self.over, first)));
        let start = marked.start();

        let before = partitions.load(&self.over, key, &start.sort.., out)?;
        let after = if self.has_removals() {
            partitions.add(key, &changes, out)?;
            partitions.load(&self.over, key, &start.sort.., out)?
        } else {
            partitions.append(&self.over, key, &before, changes, out)?
        };

        marked.collected.subtract(&self.over, &before);
        self.emit_difference_from([&before, &after], &start, &mut marked.collected, out);

        self.reread = self.reread.max(before.len());
        self.marks.put(&self.over, key, marked, &after, out);
        Ok(())
    }

    /// Adds changes to a partition whose results are emitted later.
    fn store(&self, key: &[Value], changes: Net, out: &mut Collector<'_>) -> Result {
        let partitions = self.state.partitions;
        if self.over.limit.is_none() || self.has_removals() {
            return partitions.add(key, &changes, out);
        }

        let before = partitions.load(&self.over, key, .., out)?;
        partitions.append(&self.over, key, &before, changes, out).map(drop)
    }

    /// Emits the rows of a partition that are before `until`, and sets the timer for its next ones.
    fn advance(&mut self, key: &[Value], until: i64, out: &mut Collector<'_>) -> Result {
        if let Some(at) = self.in_order.advance(key, until, &mut self.output, out)? {
            self.state.timers.set(out, key, Timestamp::from_micros(at + 1))?;
        }
        Ok(())
    }

    /// Emits the results of a partition after the end of input. None has been emitted before.
    fn finish(&mut self, key: &[Value], out: &mut Collector<'_>) -> Result {
        let partitions = self.state.partitions;
        let Some(gathered) = &mut self.gathered else {
            let entries = partitions.load(&self.over, key, .., out)?;
            self.emit_difference([&Entries::new(), &entries], out);
            return Ok(());
        };

        let encoded = gathered.take(key);
        if gathered.has_overflowed() {
            let mut entries = partitions.drain(&self.over, key, out)?;
            encoded.add_to(&self.over, &mut entries);
            self.emit_difference([&Entries::new(), &entries], out);
            return Ok(());
        }

        let (values, count) = encoded.sorted(&self.over);
        let width = values.len() / count.max(1);
        let rows = Vec::from_iter((0..count).map(|row| &values[row * width..][..width]));
        for (row, results) in Pass::new(&self.over, Past::default(), true).evaluate(&self.over, &rows, 0) {
            emit_results(&mut self.output, rows[row], &results, 1, out);
        }
        Ok(())
    }

    /// Emits the results of a window. If it has closed before, it emits the difference from those results.
    fn close_window(&mut self, key: &[Value], end: i64, out: &mut Collector<'_>) -> Result {
        let State { partitions, progress, .. } = self.state;
        let Some(closed) = &self.closed else { return Ok(()) };

        let mut before = Entries::new();
        for row in closed.take(key, out)? {
            before.entry(sort_key(&self.over, &row)).or_insert(Entry { row, copies: 0 }).copies += 1;
        }
        let mut after = partitions.drain(&self.over, key, out)?;
        for (sort, entry) in &before {
            after.entry(sort.clone()).and_modify(|it| it.copies += entry.copies).or_insert_with(|| entry.clone());
        }
        after.retain(|_, entry| entry.copies > 0);
        if !self.has_removals() {
            cut(&self.over, &mut after);
        }
        self.emit_difference([&before, &after], out);
        progress.remove(out, key)?;
        let copies = |Entry { row, copies }| std::iter::repeat_n(row, copies as usize);
        let rows = || after.into_values().flat_map(copies).collect();
        self.closed.as_mut().map_or(Ok(()), |closed| closed.record(key, end, rows, out))
    }

    /// Forgets a partition of a Top N. Its results are removed, because later rows will get the same ranks.
    fn forget(&mut self, key: &[Value], out: &mut Collector<'_>) -> Result {
        let entries = self.state.partitions.drain(&self.over, key, out)?;
        self.state.progress.remove(out, key)?;

        if self.output.node().emit != Emit::AtEnd {
            self.emit_difference([&entries, &Entries::new()], out);
        }
        Ok(())
    }

    /// Returns `true` if the row is on time. Otherwise it is rejected or reported as late.
    fn admit(&mut self, input: &[Value], out: &mut Collector<'_>) -> Result<bool> {
        let Some(late) = &mut self.late else { return Ok(true) };

        let (key, row) = input.split_at(self.keys);
        let time = match self.over.mode {
            OverMode::Window { key: window, offset } => event_time(&key[window]).map(|time| time + offset),
            OverMode::InOrder | OverMode::Updating => event_time(&row[0]),
        };
        let time = match time {
            Ok(time) => time,
            Err(reason) => {
                let (names, values) = as_read(&self.over, input);
                out.reject_row(&names, &values, reason);
                return Ok(false);
            }
        };

        let mut is_late = time < late.admit(out).micros();
        if !is_late && out.watermark_peak().is_some_and(|peak| time < peak.micros()) {
            is_late = match &self.closed {
                Some(closed) => !closed.admit(key, time + 1, out)?,
                None => self.state.progress.get(out, key)?.is_some_and(|it| Some(time) <= it.last),
            };
        }
        if is_late {
            let at = Timestamp::from_micros(time);
            let (names, values) = as_read(&self.over, input);
            late.drop_row(out, (&names, &values), at, &format!("the watermark has passed its event time {at}"));
        }
        Ok(!is_late)
    }
}

/// Returns the names and values of a row's columns as the query has read them.
fn as_read(over: &OverWindow, input: &[Value]) -> (Vec<String>, Vec<Value>) {
    over.shown_columns.iter().map(|(name, position)| (name.clone(), input[*position].clone())).unzip()
}

impl Builtin for OverBolt {
    type Spec = Planned<OverWindow>;

    fn declare(Planned { setup, shape: over }: &Self::Spec, streams: &mut Declarer) {
        setup.declare(streams);
        if over.is_updating_top_n() {
            Deadlines::declare(streams);
        }
        if setup.node.drops_late_rows() {
            LateRows::declare(streams);
        }
        if setup.node.closes_windows() {
            ClosedPartitions::declare(streams);
        }
        streams.map_state::<i64>("rows").value_state::<Progress>("progress").stored_timers("timers", TimeDomain::Event);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let Planned { setup, shape: over } = &**spec;
        let deadlines = over.is_updating_top_n().then(|| Deadlines::open(context, setup.ttl)).transpose()?;
        let ttl = setup.ttl.filter(|_| deadlines.is_none());
        let state = State {
            partitions: Partitions(
                context.map_state_with_ttl("rows", ttl.map(|ttl| ttl.saturating_add(ROW_GRACE)))?.compact(),
            ),
            progress: context.value_state_with_ttl("progress", ttl)?.compact(),
            timers: context.stored_timers("timers")?,
        };
        let closed = match over.mode {
            OverMode::Window { offset, .. } => Some(ClosedPartitions::open(context, setup, offset)?),
            OverMode::InOrder | OverMode::Updating => None,
        };

        let top = Top::new(over, setup.node.input.is_retract());
        let is_final = over.mode == OverMode::Updating && setup.node.emit == Emit::AtEnd && !context.has_checkpoints();
        let can_drop_rows = over.limit.is_some() && !setup.node.input.is_retract();
        let keeps_all_rows = !can_drop_rows && !over.by_arrival && setup.ttl.is_none();

        // Readers get changes only at barriers.
        context.hints().spacing = setup.node.output.is_retract().then_some(FlushSpacing::WhileIdle);

        Ok(Self {
            keys: setup.node.keys,
            over: Arc::new(over.clone()),
            state,
            late: setup.node.drops_late_rows().then(|| LateRows::new(context)).transpose()?,
            closed,
            pace: if top.is_some() { Pace::of(setup, context) } else { Pace::EachFlush },
            top,
            candidates: Candidates::default(),
            gathered: (is_final && keeps_all_rows).then(Gathered::default),
            deadlines,
            renews: ttl.is_some(),
            batch: Batch::default(),
            marks: Marks::default(),
            in_order: InOrder::new(over, state.partitions, state.progress, ttl),
            reread: 0,
            has_barriers: super::has_barriers(context),
            output: Output::open(setup, context)?,
        })
    }

    fn emits_on_event_timers(&self) -> bool {
        self.late.is_some()
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (input, weight) = split_weight(tuple.values())?;
        if !self.admit(input, out)? {
            return Ok(());
        }

        let (key, row) = input.split_at(self.keys);
        match self.gathered.as_mut().map(|gathered| gathered.add(&self.over, key, row, weight, out)) {
            Some(Added::NeedsTimer) => return Ok(self.state.timers.set(out, key, Timestamp::MAX)?),
            Some(Added::Held) => return Ok(()),
            Some(Added::NoRoom) | None => {}
        }

        let is_full = if let Some(top) = &self.top {
            for _ in 0..usize::try_from(weight).unwrap_or(0).min(top.size()) {
                self.candidates.add((&self.over.order, top.size()), out.key_group(), key, row);
            }
            self.candidates.is_full()
        } else {
            self.batch.add(out.key_group(), key, row, weight) && self.batch.len() >= self.reread
        };
        if is_full { self.process(out) } else { Ok(()) }
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        if let Some(closed) = &mut self.closed
            && closed.check(timer, out)?
        {
            return Ok(());
        }
        let group = out.key_group();
        self.process(out)?;
        out.set_key_group(group);

        if let Some(deadlines) = self.deadlines
            && let Some(key) = deadlines.timers.key(timer)
        {
            return if deadlines.expire(key, timer, out)? { self.forget(key, out) } else { Ok(()) };
        }

        let key = self.state.timers.key(timer).ok_or("unknown timer")?;
        match self.over.mode {
            OverMode::InOrder => self.advance(key, out.current_watermark().unwrap_or(timer.at()).micros(), out),
            OverMode::Window { .. } => self.close_window(key, timer.at().micros(), out),
            OverMode::Updating => self.finish(key, out),
        }
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        let waits = self.reread > MAX_CHEAP_ROWS && self.has_barriers && !out.is_at_barrier();
        if (!waits && self.pace.is_due(out)) || out.current_watermark() == Some(Timestamp::MAX) {
            self.process(out)?;
        }

        self.late.iter_mut().for_each(LateRows::report);
        self.output.flush(out);
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        // A reader may finish its output at the end of input.
        if watermark == Timestamp::MAX {
            self.process(out)?;
        }

        self.output.flush(out);
        self.closed.iter_mut().try_for_each(|closed| closed.sweep(out))
    }
}
