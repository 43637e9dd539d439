//! Writes the topology metrics into a scrape.

use std::fmt;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use squall_proto::v1;
use squall_types::Spread;

use super::{COUNTERS, Component, GAUGES, LATENCIES, Topologies};

const NANOS: f64 = 1e9;
const LATENCY_BUCKETS: [f64; 13] = [1e-6, 1e-5, 1e-4, 0.001, 0.005, 0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0];
/// The buckets of user histograms. These have no unit, so the buckets cover a wide range.
const USER_BUCKETS: [f64; 10] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];

/// A shared handle to the topology metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exported(Arc<Mutex<Topologies>>);

impl Exported {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Topologies> {
        self.0.lock()
    }
}

type Labels<'a> = Vec<(&'static str, &'a str)>;

enum Sample<'a> {
    Counter(f64),
    Gauge(f64),
    /// The values, their divisor and the buckets' upper bounds.
    Histogram(&'a Spread, f64, &'static [f64]),
}

impl Sample<'_> {
    const fn kind(&self) -> MetricType {
        match self {
            Self::Counter(_) => MetricType::Counter,
            Self::Gauge(_) => MetricType::Gauge,
            Self::Histogram(..) => MetricType::Histogram,
        }
    }

    fn encode(&self, mut out: MetricEncoder<'_>) -> fmt::Result {
        match *self {
            Self::Counter(value) => out.encode_counter::<NoLabelSet, _, u64>(&value, None),
            Self::Gauge(value) => out.encode_gauge(&value),
            Self::Histogram(spread, divisor, bounds) => {
                let mut buckets: Vec<_> = bounds.iter().chain([&f64::INFINITY]).map(|bound| (*bound, 0_u64)).collect();
                let (mut sum, mut total) = (0.0, 0_u64);
                for (value, count) in spread.values() {
                    // The encoder adds up the buckets, so their total must not overflow.
                    let (value, count) = (value as f64 / divisor, count.min(u64::MAX - total));
                    buckets[bounds.partition_point(|bound| *bound < value)].1 += count;
                    sum += value * count as f64;
                    total += count;
                }
                out.encode_histogram::<NoLabelSet>(sum, total, &buckets, None)
            }
        }
    }
}

/// Writes one family, unless it has no samples.
fn family<'a>(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (Labels<'a>, Sample<'a>)>,
) -> fmt::Result {
    let mut samples = samples.into_iter().peekable();
    let Some((_, first)) = samples.peek() else { return Ok(()) };
    let mut out = out.encode_descriptor(name, help, None, first.kind())?;
    samples.try_for_each(|(labels, sample)| sample.encode(out.encode_family(&labels)?))
}

impl Collector for Exported {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        let topologies = self.lock();
        topologies.encode_health(&mut out)?;
        topologies.encode_checkpoints(&mut out)?;
        topologies.encode_components(&mut out)?;
        topologies.encode_user_metrics(&mut out)
    }
}

fn level(health: v1::Health) -> Sample<'static> {
    Sample::Gauge(match health {
        v1::Health::Green => 0.0,
        v1::Health::Amber | v1::Health::Unspecified => 1.0,
        v1::Health::Red => 2.0,
    })
}

impl Topologies {
    fn encode_health(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let Some(health) = self.cluster_health else { return Ok(()) };
        let help = "Health as in `squall status`: 0 is green, 1 amber and 2 red.";
        level(health).encode(out.encode_descriptor("cluster_health", help, None, MetricType::Gauge)?)?;
        let help = "Components and user metrics that are not exported because they exceed a limit.";
        out.encode_descriptor("topology_metrics_omitted", help, None, MetricType::Gauge)?
            .encode_gauge(&(self.omitted as f64))?;
        let issues = self.issues.iter().map(|((code, health), count)| {
            let health = if *health == v1::Health::Red { "red" } else { "amber" };
            (vec![("code", code.as_str()), ("health", health)], Sample::Gauge(*count as f64))
        });
        family(out, "cluster_issues", "Health issues, by error code and severity.", issues)?;
        let topologies = self.health.iter().map(|(name, health)| (vec![("topology", name.as_str())], level(*health)));
        family(out, "topology_health", "The topology's worst issue: 0 is green, 1 amber and 2 red.", topologies)
    }

    fn encode_checkpoints(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let all = || self.checkpoints.iter().map(|(name, it)| (vec![("topology", name.as_str())], it));
        let rollbacks = all().map(|(labels, it)| (labels, Sample::Counter(it.rollbacks as f64)));
        family(out, "checkpoint_rollbacks", "Rollbacks to a checkpoint after a failure.", rollbacks)?;
        let mut write = |name, help, read: fn(&v1::CheckpointStats) -> f64| {
            let committed = all().filter(|(_, it)| it.number > 0);
            family(out, name, help, committed.map(|(labels, it)| (labels, Sample::Gauge(read(it)))))
        };
        write("checkpoint_age_seconds", "Time since the latest checkpoint.", |it| it.age_ms as f64 / 1e3)?;
        write("checkpoint_idle", "1 while checkpoints are skipped for lack of changes.", |it| {
            u8::from(it.idle).into()
        })?;
        write("checkpoint_size_bytes", "Size of the latest checkpoint.", |it| it.bytes as f64)?;
        write("checkpoint_duration_seconds", "Duration of the latest checkpoint.", |it| it.duration_ms as f64 / 1e3)?;
        write("checkpoint_pause_seconds", "Longest pause in the latest checkpoint.", |it| it.pause_ms as f64 / 1e3)
    }

    fn labelled(&self) -> impl Iterator<Item = (Labels<'_>, &Component)> {
        self.components
            .iter()
            .map(|((topology, name), it)| (vec![("topology", &**topology), ("component", &**name)], it))
    }

    fn encode_components(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        for (index, field) in COUNTERS.iter().enumerate() {
            let divisor = if field.name.ends_with("_seconds") { NANOS } else { 1.0 };
            let samples =
                self.labelled().map(|(labels, it)| (labels, Sample::Counter(it.counters[index] as f64 / divisor)));
            family(out, &format!("component_{}", field.name), field.help, samples)?;
        }
        for (index, field) in GAUGES.iter().enumerate() {
            let samples = self.labelled().map(|(labels, it)| (labels, Sample::Gauge(it.current.gauges[index] as f64)));
            family(out, &format!("component_{}", field.name), field.help, samples)?;
        }
        for (index, (name, help, _)) in LATENCIES.iter().enumerate() {
            let measured = self.labelled().filter(|(_, it)| it.latencies[index].count() > 0);
            let samples =
                measured.map(|(labels, it)| (labels, Sample::Histogram(&it.latencies[index], NANOS, &LATENCY_BUCKETS)));
            family(out, &format!("component_{name}"), help, samples)?;
        }
        let hit_ratios = self.labelled().filter_map(|(labels, it)| {
            let reads = *it.user_counters.get("state_reads").filter(|reads| **reads > 0)?;
            let hits = reads.saturating_sub(*it.user_counters.get("state_disk_reads")?);
            Some((labels, Sample::Gauge(hits as f64 / reads as f64)))
        });
        family(out, "component_state_cache_hit_ratio", "The share of state reads that needed no file.", hit_ratios)?;
        let watermarks = self
            .labelled()
            .filter_map(|(labels, it)| Some((labels, Sample::Gauge(it.current.watermark? as f64 / 1e6))));
        family(out, "component_watermark_timestamp_seconds", "The lowest watermark of the active tasks.", watermarks)
    }

    /// Writes the user metrics. Each name is exported as a label, so it can be any text and cannot collide with a
    /// built-in metric.
    fn encode_user_metrics<'a>(&'a self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let mut write = |name, help, samples: fn(&'a Component) -> Vec<(&'a String, Sample<'a>)>| {
            let samples = self.labelled().flat_map(|(labels, it)| {
                samples(it)
                    .into_iter()
                    .map(move |(name, sample)| ([&labels[..], &[("name", &**name)]].concat(), sample))
            });
            family(out, name, help, samples)
        };
        write("component_user_events", "Counters that the component defines, by name.", |it| {
            it.user_counters.iter().map(|(name, value)| (name, Sample::Counter(*value as f64))).collect()
        })?;
        write("component_user_value", "Gauges that the component defines, by name, summed over its tasks.", |it| {
            it.current.user_gauges.iter().map(|(name, value)| (name, Sample::Gauge(*value as f64))).collect()
        })?;
        write("component_user_distribution", "Histograms that the component defines, by name.", |it| {
            it.user_histograms.iter().map(|(name, it)| (name, Sample::Histogram(it, 1.0, &USER_BUCKETS))).collect()
        })
    }
}
