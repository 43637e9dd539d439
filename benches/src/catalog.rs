//! Lists the benchmarks and their targets.

use serde_json::{Value, json};
use squall::Delivery::{self, AtLeastOnce, AtMostOnce};

use crate::error::Error;
use crate::harness::Figures;
use crate::plans::{self, Size};
use crate::state::{self, Job};
use crate::{
    allocations, awaiting, carriage, checkpoints, cluster, connectors, derive, frames, idle, latency, line, masters,
    memory, null, rare, remote, words,
};

/// A benchmark with its name and the targets of its metrics.
pub struct Bench {
    /// The benchmark's name.
    pub name: String,
    /// The default duration of the measurement, in seconds.
    pub seconds: f64,
    rows: Vec<Value>,
    /// The function that runs the benchmark.
    pub run: Measure,
}

/// Runs a benchmark for the given number of seconds.
pub type Measure = Box<dyn Fn(f64) -> Result<Figures, Error>>;

impl Bench {
    fn new(name: impl Into<String>, seconds: f64, run: impl Fn(f64) -> Result<Figures, Error> + 'static) -> Self {
        Self { name: name.into(), seconds, rows: Vec::new(), run: Box::new(run) }
    }

    /// Adds a metric for which lower is better.
    fn lower(self, metric: &str, unit: &str, must: Value, aim: Value) -> Self {
        self.row(json!({ "metric": metric, "unit": unit, "better": "lower", "must": must, "aim": aim }))
    }

    /// Adds a metric for which higher is better.
    fn higher(self, metric: &str, unit: &str, must: Value, aim: Value) -> Self {
        self.row(json!({ "metric": metric, "unit": unit, "better": "higher", "must": must, "aim": aim }))
    }

    /// Adds a metric that has no target.
    fn told(self, metric: &str, unit: &str) -> Self {
        self.row(json!({ "metric": metric, "unit": unit }))
    }

    fn row(mut self, row: Value) -> Self {
        self.rows.push(row);
        self
    }

    /// Returns the benchmark's entry in the output of `list`.
    pub fn json(&self) -> Value {
        json!({ "name": self.name, "rows": self.rows })
    }
}

/// Returns all benchmarks.
pub fn benches() -> Vec<Bench> {
    let mut benches = Vec::new();
    benches.extend(word_counts());
    benches.extend([("tap-open", true), ("tap-closed", false)].map(tap));
    benches.extend(checkpoints());
    benches.extend(stored_state());
    benches.extend(nulls());
    benches.push(derive());
    benches.extend([10.0, 100.0, 10_000.0, 100_000.0].map(latency));
    benches.push(allocations());
    benches.extend([AtMostOnce, AtLeastOnce].map(memory));
    benches.extend(others());
    benches.extend(between_slots());
    benches.push(plan(Size { workers: 100, topologies: 10, executors: 500 }, 20.0, 5.0));
    benches.push(plan(Size { workers: 5_000, topologies: 100, executors: 1_000 }, 2_000.0, 500.0));
    benches.push(Bench::new("connector-kafka", 0.0, connectors::kafka_source).told("mrows_s", "M rows/s"));
    benches.push(Bench::new("connector-postgres", 0.0, connectors::postgres_append).told("mrows_s", "M rows/s"));
    benches.push(Bench::new("connector-s3-sink", 0.0, crate::s3::sink).told("mrows_s", "M rows/s"));
    benches.push(Bench::new("connector-s3-source", 0.0, crate::s3::source).told("mrows_s", "M rows/s"));
    benches.extend(kafka_latencies());
    benches.extend(brokers());
    benches.extend(web_sources());
    benches.extend(masters());
    benches.extend(clusters());
    benches.extend([10.0, 100.0, 1_000.0, 10_000.0].map(hops));
    benches
}

fn kafka_latencies() -> [Bench; 2] {
    [("at-least-once", false), ("exactly-once", true)].map(|(name, exactly_once)| {
        let run = move |seconds| crate::kafka_latency::run(exactly_once, seconds);
        let bench = Bench::new(format!("connector-latency-{name}"), 10.0, run);
        bench.told("mrows_s", "M rows/s").told("p50_ms", "ms").told("p99_ms", "ms")
    })
}

fn brokers() -> [Bench; 3] {
    [
        Bench::new("connector-mqtt", 0.0, crate::brokers::mqtt),
        Bench::new("connector-nats", 0.0, crate::brokers::nats),
        Bench::new("connector-redis", 0.0, crate::brokers::redis),
    ]
    .map(|bench| bench.told("mrows_s", "M rows/s").told("sink_mrows_s", "M rows/s"))
}

fn web_sources() -> [Bench; 4] {
    [
        Bench::new("connector-websocket", 0.0, |_| crate::web::websocket("websocket")),
        Bench::new("connector-bluesky", 0.0, |_| crate::web::websocket("bluesky")),
        Bench::new("connector-sse", 0.0, crate::web::sse),
        Bench::new("connector-http", 0.0, crate::web::ingest),
    ]
    .map(|bench| bench.told("mrows_s", "M rows/s").told("decoded_mrows_s", "M rows/s"))
}

fn mode(delivery: Delivery) -> &'static str {
    match delivery {
        AtMostOnce => "at-most-once",
        AtLeastOnce => "at-least-once",
    }
}

fn word_counts() -> Vec<Bench> {
    let count = |name: &str, delivery, chained| {
        Bench::new(name, 3.0, move |seconds| words::run(delivery, chained, seconds))
            .told("mwords_s", "M words/s")
            .told("cpu_s_per_m", "CPU-s/M words")
    };
    vec![
        count("word-count-at-most-once", AtMostOnce, true),
        count("word-count-at-least-once", AtLeastOnce, true).lower(
            "complete_ms",
            "ms, mean",
            json!({ "max": 2.0 }),
            json!({ "max": 0.3 }),
        ),
        count("word-count-unchained-at-most-once", AtMostOnce, false),
        count("word-count-unchained-at-least-once", AtLeastOnce, false).told("complete_ms", "ms, mean"),
        Bench::new("word-count-one-spout", 6.0, words::run_one_spout)
            .told("mwords_s", "M words/s")
            .told("cpu_s_per_m", "CPU-s/M words"),
        Bench::new("word-count-long-keys", 6.0, words::run_long_keys)
            .told("mwords_s", "M words/s")
            .told("cpu_s_per_m", "CPU-s/M words"),
    ]
}

fn tap((name, open): (&str, bool)) -> Bench {
    let bench = Bench::new(name, 8.0, move |seconds| words::run_tap(open, seconds));
    bench.higher("mwords_s", "M words/s", json!({ "ratio_min": 0.97 }), Value::Null)
}

fn stored_state() -> [Bench; 7] {
    let size = |name, job, most: f64| {
        Bench::new(name, 0.0, move |_| state::run_size(job))
            .lower("bytes_per_key", "bytes", json!({ "max": most }), Value::Null)
            .told("cpu_s_per_m", "CPU-s/M rows")
    };
    let beyond_memory = |name, has_checkpoints| {
        Bench::new(name, 0.0, move |_| state::run_beyond_memory(has_checkpoints))
            .higher("random_mrows_s", "M rows/s", json!({ "ratio_min": 0.5 }), Value::Null)
            .lower("peak_over_limit", "times", json!({ "max": 1.0 }), Value::Null)
            .told("peak_mb", "MB")
    };
    [
        size("state-size-group-by", Job::Group, 112.0),
        size("state-size-dedupe", Job::Dedupe, 173.0),
        size("state-size-join", Job::Join, 287.0),
        Bench::new("state-group-by-2m", 0.0, state::run_checkpoints)
            .higher("mrows_s", "M rows/s", json!({ "ratio_min": 0.8 }), Value::Null)
            .higher("checkpoints_s", "checkpoints/s", json!({ "min": 0.9 }), Value::Null)
            .told("cpu_s_per_m", "CPU-s/M rows"),
        Bench::new("state-many-keys", 0.0, state::run_changes)
            .lower("uploaded_percent", "%", json!({ "max": 3.0 }), Value::Null)
            .lower("idle_bytes", "bytes", json!({ "max": 0.0 }), Value::Null)
            .told("pause_ms", "ms")
            .lower("restart_ms", "ms", json!({ "ratio_max": 2.0 }), Value::Null)
            .lower("moved_ms", "ms", json!({ "ratio_max": 2.0 }), Value::Null),
        beyond_memory("state-beyond-memory", false),
        beyond_memory("state-beyond-memory-checkpoints", true),
    ]
}

fn checkpoints() -> [Bench; 2] {
    let scales = |bench: Bench, metric| bench.lower(metric, "ms", json!({ "ratio_max": 12.0 }), Value::Null);
    let state = Bench::new("checkpoint-10m-keys", 0.0, checkpoints::run);
    [
        Bench::new("word-count-checkpoints", 10.0, words::run_checkpoints)
            .higher("mwords_s", "M words/s", json!({ "ratio_min": 1.0 }), Value::Null)
            .told("cpu_s_per_m", "CPU-s/M words"),
        scales(scales(state, "checkpoint_ms"), "restore_ms").told("state_mb", "MB").lower(
            "peak_over_state",
            "times",
            json!({ "max": 1.5 }),
            Value::Null,
        ),
    ]
}

fn nulls() -> Vec<Bench> {
    let rate = |bench: Bench, must: f64, aim: f64| {
        bench
            .higher("mroots_s", "M roots/s", json!({ "min": must }), json!({ "min": aim }))
            .told("cpu_s_per_m", "CPU-s/M roots")
            .told("cores", "cores")
    };
    let direct =
        |delivery| Bench::new(format!("null-{}", mode(delivery)), 3.0, move |seconds| null::direct(delivery, seconds));
    let identity = |name, chained| Bench::new(name, 3.0, move |seconds| null::identity(chained, seconds));
    vec![
        rate(direct(AtMostOnce), 40.0, 100.0),
        rate(direct(AtLeastOnce), 20.0, 40.0),
        rate(identity("identity-unchained", false), 10.0, 20.0),
        rate(identity("identity-chained", true), 15.0, 40.0),
    ]
}

fn derive() -> Bench {
    Bench::new("derive", 6.0, derive::run)
        .lower("cpu_s_per_m", "CPU-s/M roots", json!({ "ratio_max": 1.05 }), Value::Null)
        .told("mroots_s", "M roots/s")
}

fn latency(rate: f64) -> Bench {
    let seconds = if rate < 100.0 { 30.0 } else { 4.0 };
    let must = |ms: f64| json!({ "or": [{ "max": ms }, { "ratio_max": 2.0 }] });
    Bench::new(format!("latency-{rate}"), seconds, move |seconds| latency::run(rate, seconds))
        .lower("p50_ms", "ms", must(0.1), json!({ "ratio_max": 1.3 }))
        .lower("p99_ms", "ms", must(1.0), json!({ "ratio_max": 1.3 }))
}

fn allocations() -> Bench {
    let metrics = ["integers_at_most_once", "integers_at_least_once", "texts_at_most_once", "texts_at_least_once"];
    let bench = Bench::new("allocations", 0.0, |_| allocations::run());
    let row =
        |bench: Bench, metric: &&str| bench.lower(metric, "per tuple", json!({ "max": 0.02 }), json!({ "max": 0.0 }));
    metrics.iter().fold(bench, row)
}

fn memory(delivery: Delivery) -> Bench {
    Bench::new(format!("memory-{}", mode(delivery)), 30.0, move |seconds| memory::run(delivery, seconds))
        .lower("rss_mb", "MB", json!({ "max": 100.0 }), Value::Null)
        .lower("growth_mb", "MB", json!({ "max": 1.0 }), Value::Null)
        .told("krows_s", "K rows/s")
        .told("cpu_s_per_m", "CPU-s/M rows")
}

fn others() -> [Bench; 4] {
    [
        Bench::new("rare", 5.0, rare::run)
            .told("p50_ms", "ms")
            .lower("p99_ms", "ms", json!({ "max": 5.0 }), json!({ "max": 2.0 }))
            .told("busy_share", "of a core")
            .told("common_blocked_share", "of the time")
            .told("common_mrows_s", "M rows/s")
            .told("cpu_s_per_m", "CPU-s/M rows"),
        Bench::new("idle", 5.0, idle::run).lower(
            "cpu_percent",
            "% of a core",
            json!({ "max": 0.5 }),
            json!({ "max": 0.1 }),
        ),
        Bench::new("line", 6.0, line::run)
            .higher("mrows_s", "M rows/s", json!({ "ratio_min": 0.5 }), json!({ "ratio_min": 0.8 }))
            .told("cpu_s_per_m", "CPU-s/M rows")
            .lower("rss_mb", "MB", json!({ "max": 200.0 }), Value::Null),
        Bench::new("awaiting", 6.0, awaiting::run)
            .higher("kcalls_s", "K calls/s", json!({ "ratio_min": 0.6 }), json!({ "ratio_min": 0.85 }))
            .told("cpu_s_per_m", "CPU-s/M calls")
            .told("cores", "cores"),
    ]
}

fn between_slots() -> [Bench; 6] {
    let remote = |delivery| {
        Bench::new(format!("remote-{}", mode(delivery)), 6.0, move |seconds| remote::run(delivery, seconds))
            .higher("mrows_s", "M rows/s", json!({ "min": 5.0 }), json!({ "min": 10.0 }))
            .higher("payload_mb_s", "MB/s", json!({ "ratio_min": 0.5 }), json!({ "ratio_min": 0.8 }))
            .told("cpu_s_per_m", "CPU-s/M rows")
    };
    [
        remote(AtMostOnce),
        remote(AtLeastOnce),
        Bench::new("remote-word-count", 6.0, words::run_remote)
            .higher(
                "mwords_s",
                "M words/s",
                json!({ "min": 4.0, "ratio_min": 0.3 }),
                json!({ "min": 8.0, "ratio_min": 0.5 }),
            )
            .told("cpu_s_per_m", "CPU-s/M words"),
        Bench::new("frames", 3.0, frames::run)
            .lower("write_ns", "ns/row", json!({ "max": 30.0 }), json!({ "max": 15.0 }))
            .lower("read_ns", "ns/row", json!({ "max": 150.0 }), json!({ "max": 73.0 }))
            .told("bytes", "bytes/row"),
        Bench::new("carriage", 6.0, carriage::run)
            .higher("mrows_s", "M rows/s", json!({ "min": 5.0 }), json!({ "min": 10.0 }))
            .higher("payload_mb_s", "MB/s", json!({ "ratio_min": 0.5 }), json!({ "ratio_min": 0.8 }))
            .told("cpu_s_per_m", "CPU-s/M rows")
            .told("cpu_s_per_gb", "CPU-s/GB"),
        Bench::new("carriage-packed", 3.0, carriage::run_packed)
            .higher("mrows_s", "M rows/s", json!({ "min": 1.0 }), Value::Null)
            .told("cpu_s_per_m", "CPU-s/M rows"),
    ]
}

fn plan(size: Size, must: f64, aim: f64) -> Bench {
    let time = |bench: Bench, metric: &str| bench.lower(metric, "ms", json!({ "max": must }), json!({ "max": aim }));
    let bench = Bench::new(format!("plan-{}", size.workers), 3.0, move |seconds| plans::run(size, seconds));
    ["fresh_ms", "death_ms", "still_ms"].into_iter().fold(bench, time).told("check_ms", "ms")
}

/// Returns the benchmarks that need a cluster of several hosts.
fn clusters() -> [Bench; 7] {
    let most = |most: f64| json!({ "max": most });
    let of_thirty = |bench: Bench, must: f64, aim: f64| {
        let bench = bench.told("p50_ms", "ms");
        bench.lower("of_30_the_29th_ms", "ms", most(must), most(aim)).told("most_ms", "ms")
    };
    let none = |bench: Bench, metric: &str, unit: &str| bench.lower(metric, unit, most(0.0), Value::Null);
    let daemon = Bench::new("cluster-daemon", 60.0, cluster::daemon::run);
    let daemon = none(none(none(daemon, "restarted", "slots"), "streams_lost", "times"), "failed", "tuples");
    let rebalance = of_thirty(Bench::new("cluster-rebalance", 450.0, cluster::rebalance::run), 500.0, 100.0);
    [
        of_thirty(Bench::new("cluster-node", 600.0, cluster::failover::nodes), 5_000.0, 4_000.0),
        of_thirty(Bench::new("cluster-slot", 630.0, cluster::failover::slots), 1_000.0, 400.0)
            .told("calm_of_30_the_29th_ms", "ms")
            .told("calm_most_ms", "ms"),
        daemon.lower("p99_ms", "ms", json!({ "ratio_max": 1.5 }), Value::Null),
        none(none(rebalance, "lost", "events"), "failed", "events"),
        of_thirty(Bench::new("cluster-hundred", 120.0, cluster::rebalance::hundred), 2_000.0, 500.0),
        of_thirty(Bench::new("cluster-submit", 150.0, cluster::submit::run), 2_000.0, 700.0),
        Bench::new("cluster-idle", 20.0, cluster::idle::run)
            .lower("rss_mb", "MB", most(30.0), most(15.0))
            .lower("cpu_percent", "% of a core", most(0.5), most(0.2))
            .told("slot_rss_mb", "MB")
            .lower("overhead_mb", "MB", most(20.0), most(10.0)),
    ]
}

fn hops(rate: f64) -> Bench {
    let seconds = if rate < 100.0 { 30.0 } else { 10.0 };
    Bench::new(format!("cluster-hops-{rate}"), seconds, move |seconds| cluster::hops::run(rate, seconds))
        .told("p50_ms", "ms")
        .lower("p99_ms", "ms", json!({ "max": 2.0, "ratio_max": 3.0 }), json!({ "max": 1.0, "ratio_max": 1.5 }))
}

fn masters() -> [Bench; 6] {
    let most = |most: f64| json!({ "max": most });
    [
        Bench::new("masters-failover", 0.0, masters::failover::run)
            .told("p50_ms", "ms")
            .lower("of_30_the_29th_ms", "ms", most(1_500.0), most(800.0))
            .told("most_ms", "ms"),
        Bench::new("masters-activates", 10.0, masters::activates::run)
            .higher("committed_s", "commands/s", json!({ "min": 3_000.0 }), json!({ "min": 8_000.0 }))
            .told("p50_ms", "ms")
            .lower("p99_ms", "ms", most(50.0), most(20.0))
            .told("masters_cores", "cores, all three")
            .told("clients_cores", "cores"),
        Bench::new("masters-idle", 20.0, masters::idle::run).lower("rss_mb", "MB", most(40.0), most(20.0)).lower(
            "cpu_percent",
            "% of a core",
            most(0.5),
            most(0.2),
        ),
        Bench::new("masters-start", 0.0, masters::start::run)
            .lower("ready_ms", "ms", most(1_000.0), most(300.0))
            .told("most_ms", "ms")
            .told("entries", "entries"),
        streams("masters-streams", masters::streams::THOUSAND, 25.0, 10.0),
        streams("masters-slots", masters::streams::SLOTS, 50.0, 20.0),
    ]
}

fn streams(name: &str, load: masters::streams::Load, must: f64, aim: f64) -> Bench {
    Bench::new(name, 20.0, move |seconds| masters::streams::run(load, seconds))
        .lower("cpu_percent", "% of a core", json!({ "max": must }), json!({ "max": aim }))
        .told("rss_mb", "MB")
        .told("beats_s", "beats/s")
        .told("slots", "slots")
        .told("workers_cores", "cores")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bench_has_a_unique_name_and_reports_a_result() {
        let benches = benches();
        let names: std::collections::BTreeSet<_> = benches.iter().map(|bench| &bench.name).collect();
        assert_eq!(names.len(), benches.len());
        for bench in &benches {
            assert!(!bench.rows.is_empty(), "{}", bench.name);
        }
    }
}
