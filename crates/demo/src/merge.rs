//! Merges the counting tasks' partial rankings into one ranking per window.

use squall::metrics::Histogram;
use squall::{Bolt, BoltContext, Collector, Declarer, Result, StateHandle, Timestamp, TopK, Tuple};

use super::rows::{Partial, Trending};
use super::settings::SettingsContext as _;

/// Merges partial rankings by window. A window is complete when the watermark has passed it.
#[derive(Default)]
pub struct Merge {
    top: usize,
    /// The ranking of each open window, by its end in microseconds.
    windows: Option<StateHandle<i64, TopK<String>>>,
    latency: Histogram,
}

impl Merge {
    /// The histogram of the latency from emitting a partial ranking's newest post to merging that ranking, in
    /// microseconds.
    pub const LATENCY: &str = "emit_to_merge_us";

    fn windows(&self) -> &StateHandle<i64, TopK<String>> {
        self.windows.as_ref().expect("`prepare` is called first")
    }
}

impl Bolt for Merge {
    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Trending>().keyed_state::<i64, TopK<String>>("windows");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.top = context.settings()?.top;
        self.windows = Some(context.keyed_state("windows")?);
        self.latency = context.histogram(Self::LATENCY);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let partial: Partial = tuple.read()?;
        let window = out.state(self.windows()).get_or_insert_with(&partial.end.micros(), || TopK::new(self.top));
        for (tag, count) in &partial.counts {
            window.offer(tag, count.cast_unsigned());
        }
        if let Some(emitted) = partial.emitted {
            self.latency.record(out.now().since(emitted).as_micros() as u64);
        }
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        let mut closed = Vec::new();
        for group in out.state_groups(self.windows()) {
            group.retain(|end, top| {
                let end = Timestamp::from_micros(*end);
                let is_open = end >= watermark && watermark < Timestamp::MAX;
                if !is_open {
                    let counts = top.ranked().iter().map(|(tag, count)| (tag.clone(), count.cast_signed())).collect();
                    closed.push(Trending { end, counts, is_overall: end == Timestamp::MAX });
                }
                is_open
            });
        }
        closed.sort_unstable_by_key(|trending| trending.end);
        closed.into_iter().for_each(|trending| out.emit(trending));
        Ok(())
    }
}
