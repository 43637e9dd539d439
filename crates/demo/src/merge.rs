//! Merges the counting tasks' partial rankings into one ranking per window.

use std::collections::BTreeMap;

use squall::metrics::Histogram;
use squall::{Bolt, BoltContext, Collector, Declarer, Result, Timestamp, TopK, Tuple};

use super::rows::{Partial, Trending};
use super::settings::SettingsContext as _;

/// Merges partial tops by window. A window is complete when the watermark has passed it.
#[derive(Default)]
pub struct Merge {
    top: usize,
    windows: BTreeMap<Timestamp, TopK<String>>,
    latency: Histogram,
}

impl Merge {
    /// The histogram of microseconds between the emission of the newest post in a partial top and its merging.
    pub const LATENCY: &str = "emit_to_merge_us";
}

impl Bolt for Merge {
    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Trending>();
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.top = context.settings()?.top;
        self.latency = context.histogram(Self::LATENCY);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let partial: Partial = tuple.read()?;
        let window = self.windows.entry(partial.end).or_insert_with(|| TopK::new(self.top));
        for (tag, count) in &partial.counts {
            window.offer(tag, count.cast_unsigned());
        }
        if let Some(emitted) = partial.emitted {
            self.latency.record(out.now().since(emitted).as_micros() as u64);
        }
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        while let Some(window) = self.windows.first_entry()
            && (*window.key() < watermark || watermark == Timestamp::MAX)
        {
            let (end, top) = window.remove_entry();
            let counts = top.ranked().iter().map(|(tag, count)| (tag.clone(), count.cast_signed())).collect();
            out.emit(Trending { end, counts });
        }
        Ok(())
    }
}
