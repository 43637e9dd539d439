//! Counts each hashtag over a sliding window, and over the whole input.

use squall::metrics::Counter;
use squall::{
    Bolt, BoltContext, Collector, Declarer, Result, Rolling, StateHandle, Timestamp, TopK, Tuple, WindowSpec,
};

use super::rows::{Partial, Tagged};
use super::settings::SettingsContext as _;

/// The counter of hashtags that came when the last window that could count them was closed.
pub const LATE: &str = "late";

/// Counts the hashtags that fields grouping gives this task. When the watermark passes the end of a window, emits the most
/// frequent of them; at the end of the input, the most frequent over all of it.
pub struct Count {
    /// The end of the first window that is still open.
    open: Timestamp,
    /// When the newest post since the last partial was emitted.
    emitted: Option<Timestamp>,
    prepared: Option<Prepared>,
}

struct Prepared {
    window: WindowSpec,
    top: usize,
    /// Only tags that an open window counts.
    recent: StateHandle<String, Rolling>,
    totals: StateHandle<String, u64>,
    late: Counter,
}

impl Count {
    pub const fn new() -> Self {
        Self { open: Timestamp::MIN, emitted: None, prepared: None }
    }

    fn prepared(&self) -> &Prepared {
        self.prepared.as_ref().expect("`prepare` comes first")
    }

    /// The end of the first window from `open` on that counts something.
    fn next_window(&self, out: &mut Collector<'_>) -> Option<Timestamp> {
        let Prepared { window, recent, .. } = self.prepared();
        let groups = out.state_groups(recent);
        groups.flat_map(|group| group.iter()).filter_map(|(_, recent)| recent.next_end(self.open, window)).min()
    }

    /// Emits the window's top, and forgets the tags that no later window counts.
    fn close(&mut self, end: Timestamp, out: &mut Collector<'_>) {
        let Prepared { window, top, recent, .. } = self.prepared();
        let (open, mut top) = (end + window.slide(), TopK::new(*top));
        for group in out.state_groups(recent) {
            group.retain(|tag, recent| {
                match recent.total(end, window) {
                    0 => {}
                    count => top.offer(tag, count),
                }
                recent.advance_to(open, window);
                !recent.is_empty_at(open, window)
            });
        }
        self.open = open;
        out.emit(partial(end, &top, self.emitted.take()));
    }

    fn close_input(&self, out: &mut Collector<'_>) {
        let Prepared { top, totals, .. } = self.prepared();
        let mut top = TopK::new(*top);
        for group in out.state_groups(totals) {
            group.iter().for_each(|(tag, count)| top.offer(tag, *count));
        }
        out.emit(partial(Timestamp::MAX, &top, None));
    }
}

fn partial(end: Timestamp, top: &TopK<String>, emitted: Option<Timestamp>) -> Partial {
    let counts = top.ranked().iter().map(|(tag, count)| (tag.clone(), count.cast_signed())).collect();
    Partial { end, counts, emitted }
}

impl Bolt for Count {
    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Partial>().keyed_state::<String, Rolling>("recent").keyed_state::<String, u64>("totals");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let settings = context.settings()?;
        self.prepared = Some(Prepared {
            window: settings.window()?,
            top: settings.top,
            recent: context.keyed_state("recent")?,
            totals: context.keyed_state("totals")?,
            late: context.counter(LATE),
        });
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let Tagged { tag, at, emitted } = tuple.read()?;
        let Prepared { window, recent, totals, late, .. } = self.prepared();
        *out.state(totals).get_or_default(tag) += 1;
        let recent = out.state(recent).get_or_default(tag);
        recent.advance_to(self.open, window);
        if !recent.add(at, 1, window) {
            late.increment();
        }
        self.emitted = self.emitted.max(Some(emitted));
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if watermark == Timestamp::MAX {
            self.close_input(out);
            return Ok(());
        }
        // A post at the watermark itself may still follow, so a window that ends there stays open.
        while let Some(end) = self.next_window(out).filter(|end| *end < watermark) {
            self.close(end, out);
        }
        self.open = self.open.max(self.prepared().window.end_of(watermark));
        Ok(())
    }
}
