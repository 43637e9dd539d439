//! Counts each hashtag over a sliding window, and over the whole input.

use std::collections::BTreeMap;

use squall::metrics::{Counter, Gauge};
use squall::{
    Bolt, BoltContext, Collector, Declarer, Result, Rolling, StateHandle, Timestamp, TopK, Tuple, WindowSpec,
};

use super::rows::{Partial, Tagged};
use super::settings::SettingsContext as _;

/// The counter of hashtags that arrived after their last window had closed.
pub const LATE: &str = "late";
/// The gauge of counted hashtags. With checkpoints, this gauge and the gauge [`LATE`] hold exact counts, which exclude
/// rows that were rolled back.
pub const HASHTAGS: &str = "hashtags";

/// Counts the hashtags of this task's keys. It emits the most frequent ones of each window that the watermark closes,
/// and of the whole input once that ends.
pub struct Count {
    /// The end of the first window that is still open. It is derived from the watermark, so it is not part of the
    /// state.
    open: Timestamp,
    /// The emission time of the newest post since the last partial ranking was emitted.
    emitted: Option<Timestamp>,
    prepared: Option<Prepared>,
}

struct Prepared {
    window: WindowSpec,
    top: usize,
    /// The counts of the tags that occur in an open window.
    recent: StateHandle<String, Rolling>,
    totals: StateHandle<String, u64>,
    late_totals: StateHandle<String, u64>,
    late: Counter,
    /// The gauges [`HASHTAGS`] and [`LATE`], if there are checkpoints.
    exact: Option<[Gauge; 2]>,
}

impl Count {
    pub const fn new() -> Self {
        Self { open: Timestamp::MIN, emitted: None, prepared: None }
    }

    fn prepared(&self) -> &Prepared {
        self.prepared.as_ref().expect("`prepare` comes first")
    }

    /// Emits the ranking of each window that ends before `watermark` and has a count, and removes expired hashtags.
    ///
    /// One watermark can close many windows, so the state is scanned once for all of them.
    fn close_windows(&mut self, watermark: Timestamp, out: &mut Collector<'_>) {
        let Prepared { window, top, recent, .. } = self.prepared();
        // A post at the watermark itself may still follow, so a window that ends there stays open.
        let open = window.end_of(watermark);
        if open <= self.open {
            return;
        }
        let mut rankings = BTreeMap::new();
        for group in out.state_groups(recent) {
            group.retain(|tag, recent| {
                let mut from = self.open;
                while let Some(end) = recent.next_end(from, window).filter(|end| *end < open) {
                    rankings.entry(end).or_insert_with(|| TopK::new(*top)).offer(tag, recent.total(end, window));
                    from = end + window.slide();
                    recent.advance_to(from, window);
                }
                !recent.is_empty_at(open, window)
            });
        }
        self.open = open;
        for (end, ranking) in rankings {
            out.emit(partial(end, &ranking, self.emitted.take()));
        }
    }

    fn close_input(&self, out: &mut Collector<'_>) {
        let Prepared { top, totals, .. } = self.prepared();
        let mut top = TopK::new(*top);
        for group in out.state_groups(totals) {
            group.iter().for_each(|(tag, count)| top.offer(tag, *count));
        }
        out.emit(partial(Timestamp::MAX, &top, None));
        self.publish_totals(out);
    }

    fn publish_totals(&self, out: &mut Collector<'_>) {
        let Prepared { totals, late_totals, exact, .. } = self.prepared();
        for (gauge, table) in exact.iter().flatten().zip([totals, late_totals]) {
            let groups = out.state_groups(table).map(|group| group.iter().map(|(_, count)| count).sum::<u64>());
            gauge.set(groups.sum::<u64>().cast_signed());
        }
    }
}

fn partial(end: Timestamp, top: &TopK<String>, emitted: Option<Timestamp>) -> Partial {
    let counts = top.ranked().iter().map(|(tag, count)| (tag.clone(), count.cast_signed())).collect();
    Partial { end, counts, emitted }
}

impl Bolt for Count {
    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Partial>().keyed_state::<String, Rolling>("recent").keyed_state::<String, u64>("totals");
        streams.keyed_state::<String, u64>("late");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let settings = context.settings()?;
        self.prepared = Some(Prepared {
            window: settings.window()?,
            top: settings.top,
            recent: context.keyed_state("recent")?,
            totals: context.keyed_state("totals")?,
            late_totals: context.keyed_state("late")?,
            late: context.counter(LATE),
            exact: settings.checkpoints.then(|| [HASHTAGS, LATE].map(|name| context.summed_gauge(name))),
        });
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let Tagged { tag, at, emitted } = tuple.read()?;
        // After a restore, the task already has a watermark, although `watermark` has not been called.
        if self.open == Timestamp::MIN
            && let Some(watermark) = out.current_watermark().filter(|watermark| *watermark > Timestamp::MIN)
        {
            self.open = self.prepared().window.end_of(watermark);
        }
        let Prepared { window, recent, totals, late_totals, late, .. } = self.prepared();
        *out.state(totals).get_or_default(tag) += 1;
        let recent = out.state(recent).get_or_default(tag);
        recent.advance_to(self.open, window);
        if !recent.add(at, 1, window) {
            late.increment();
            *out.state(late_totals).get_or_default(tag) += 1;
        }
        self.emitted = self.emitted.max(Some(emitted));
        Ok(())
    }

    /// Publishes the totals again in a task that was restored after the end of the input.
    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        if out.current_watermark() == Some(Timestamp::MAX) {
            self.publish_totals(out);
        }
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if watermark == Timestamp::MAX {
            self.close_input(out);
        } else {
            self.close_windows(watermark, out);
        }
        Ok(())
    }
}
