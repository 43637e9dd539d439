//! Compares queries with their batch results while producers stall, lag, end and have wrong clocks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;
use squall::testing::{CapturedRow, CompleteOptions, Completed, EPOCH, Mock, complete_topology, complete_with_updates};
use squall::{
    Bolt, Checkpoints, Collector, DataType, EventTime, LATE, OnLate, Severity, SourceSettings, Timestamp,
    TopologyBuilder, Tuple, Value,
};
use squall_operators::{
    AlertOptions, BatchFunction, CHANGES, COMPLETE, Corrections, DedupeOptions, PatternOptions, additive_columns,
    additive_columns_through, can_complete,
};

use crate::common::{Pipeline, fold, options, plan, rejected, result, rows};
use crate::log::{Log, Partition};
use crate::oracle::Random;

const SEEDS: u64 = 4;

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_micros(EPOCH.micros() + seconds * 1_000_000)
}

fn seconds(value: &Value) -> i64 {
    (value.as_timestamp().expect("a time").micros() - EPOCH.micros()).div_euclid(1_000_000)
}

fn int(value: &Value) -> i64 {
    value.as_i64().expect("an int")
}

/// Returns a row with the event time `time` that is stored at `stored`.
fn entry(stored: i64, (id, k, n): (i64, &str, i64), time: i64) -> (Timestamp, Vec<Value>) {
    (at(stored), vec![id.into(), k.into(), n.into(), Value::Null, Value::Null, at(time).into()])
}

/// Returns a partition with up to one row a second. All are on time by their own partition.
///
/// The producer stalls twice, alone or together with the others. A few rows are dated half an hour ahead.
fn partition(random: &mut Random, number: i64, common_stall: i64) -> Partition {
    let (end, lag, own_stall) = (120 + random.below(180), random.below(3) * 4, random.below(200));
    let (mut rows, mut stored) = (Vec::new(), 0);
    for now in (0..end).filter(|now| number != 2 || now % 7 == 0) {
        let stalls = [common_stall, own_stall].into_iter().filter(|start| (*start..start + 90).contains(&now));
        stored = stalls.map(|start| start + 90).fold(stored.max(now + lag), i64::max);
        let time = if now % 50 == 25 { now + 1_800 } else { now - random.below(5) };
        rows.push(entry(stored, (number * 1_000 + now, ["x", "y", "z"][random.below(3) as usize], now % 10), time));
    }
    rows
}

struct Scenario {
    a: Vec<Partition>,
    b: Vec<Partition>,
    /// The times of crashes. Odd seeds have some, and take checkpoints.
    crashes: Vec<u64>,
}

impl Scenario {
    fn random(seed: u64) -> Self {
        let mut random = Random(seed);
        let stall = 20 + random.below(60);
        let mut partitions: Vec<_> = (0..4).map(|number| partition(&mut random, number, stall)).collect();
        let crashes = (0..seed % 2 * 3).map(|_| 10_000 + random.below(110_000).unsigned_abs()).collect();
        Self { b: partitions.split_off(3), a: partitions, crashes }
    }

    fn of(a: Partition) -> Self {
        Self { a: vec![a], b: Vec::new(), crashes: Vec::new() }
    }

    fn pipeline(&self, corrections: Corrections) -> Pipeline {
        let mut pipeline = sources(Log::new(&self.a, 20), Log::new(&self.b, 20));
        pipeline.options.corrections = corrections;
        if !self.crashes.is_empty() {
            pipeline.builder.checkpoints(Checkpoints::new(Duration::from_secs(3)));
        }
        pipeline
    }

    fn run(&self, pipeline: Pipeline) -> Completed {
        let crash = |options: CompleteOptions, at: &u64| options.crash_at(Duration::from_millis(*at));
        let done = complete_topology(pipeline.builder, self.crashes.iter().fold(CompleteOptions::new(), crash));
        let done = done.expect("it runs");
        assert_eq!((rejected(&done), done.fatal()), (Vec::new(), None));
        done
    }

    fn rows(partitions: &[Partition]) -> impl Iterator<Item = &Vec<Value>> {
        partitions.iter().flatten().map(|(_, row)| row)
    }

    /// Returns the values of `n` by key and window start.
    fn windows<'a>(rows: impl Iterator<Item = &'a Vec<Value>>, slide: i64, size: i64) -> BTreeMap<Key, Vec<i64>> {
        let mut windows = BTreeMap::<_, Vec<_>>::new();
        for row in rows {
            let time = seconds(&row[5]);
            for start in (time - size + 1..=time).filter(|start| start.rem_euclid(slide) == 0) {
                windows.entry((row[1].to_string(), start)).or_default().push(int(&row[2]));
            }
        }
        windows
    }
}

type Key = (String, i64);

fn sources(a: Log, b: Log) -> Pipeline {
    let time = EventTime::new("at", Duration::from_secs(5)).on_late(OnLate::Forward).advance_when_idle(true);
    let (mut builder, settings) = (TopologyBuilder::new("t"), SourceSettings::default().event_time(time));
    builder.source("a", settings.clone(), move || a.clone()).parallelism(2);
    builder.source("b", settings, move || b.clone());
    Pipeline { builder, ..Pipeline::new(1, 1) }
}

/// Returns the rows of a stream that has the columns key, window start and value.
fn results(done: &Completed, stream: &str) -> Vec<(Key, i64)> {
    let result = |row: &[Value]| ((row[0].to_string(), seconds(&row[1])), int(&row[2]));
    done.rows("q", stream).iter().map(|row| result(row.values())).collect()
}

fn totals(results: Vec<(Key, i64)>) -> BTreeMap<Key, i64> {
    results.into_iter().fold(BTreeMap::new(), |mut totals, (key, value)| {
        *totals.entry(key).or_default() += value;
        totals
    })
}

fn folded(windows: BTreeMap<Key, Vec<i64>>, fold: fn(Vec<i64>) -> i64) -> BTreeMap<Key, i64> {
    windows.into_iter().map(|(key, values)| (key, fold(values))).collect()
}

fn count(values: Vec<i64>) -> i64 {
    values.into_iter().map(|_| 1).sum()
}

/// Returns the IDs of the rows on all `late` streams.
fn late_ids(done: &Completed) -> Vec<i64> {
    let rows = done.streams().filter(|(_, stream, _)| stream.as_str() == LATE).flat_map(|(_, _, rows)| rows.iter());
    let record = |text: &Value| serde_json::from_str::<serde_json::Value>(text.as_str().expect("text")).expect("JSON");
    rows.map(|row| record(&row.values()[0])["id"].as_i64().expect("an ID")).collect()
}

const HOPPING_COUNT: &str =
    "SELECT k, window_start, count(*) AS n FROM HOP(a, at, '10s', '30s') GROUP BY k, window_start";

#[test]
fn counts_add_up_and_complete_results_replace_earlier_ones() {
    let mut corrected = 0;
    for scenario in (0..SEEDS).map(Scenario::random) {
        let expected = folded(Scenario::windows(Scenario::rows(&scenario.a), 10, 30), count);
        let additive = scenario.run(scenario.pipeline(Corrections::Additive).query("q", HOPPING_COUNT));
        assert_eq!(totals(results(&additive, "default")), expected);
        let both = scenario.run(scenario.pipeline(Corrections::Both).query("q", HOPPING_COUNT));
        assert_eq!(totals(results(&both, "default")), expected);
        assert_eq!(BTreeMap::from_iter(results(&both, COMPLETE)), expected);
        assert_eq!((late_ids(&additive), late_ids(&both)), (Vec::new(), Vec::new()));
        corrected += results(&both, COMPLETE).len() - expected.len();
    }
    assert!(corrected > 0, "no window was closed by idleness");
}

/// Checks that the changes of the last query, `q`, add up to its result over input without stalls. The length of its text
/// selects a scenario with or without crashes.
fn assert_retractions_give_the_batch_result(queries: &[(&str, &str)]) {
    let scenario = Scenario::random(queries[queries.len() - 1].1.len() as u64 % 2);
    let done = scenario.run(scenario.pipeline(Corrections::None).retracting(queries));
    // A session cannot take a row that is behind its own split, with or without a stall.
    for (id, _, late) in done.streams().filter(|(_, stream, _)| stream.as_str() == LATE) {
        let is_behind = |row: &CapturedRow| row.values()[2].to_string().contains("the watermark has passed");
        assert!(late.is_empty() || (id.as_str().ends_with(".combine") && late.iter().all(is_behind)), "{late:?}");
    }
    let late = late_ids(&done);
    assert!(late.len() < 3, "{late:?}");
    let input =
        |partitions| Mock::rows(Scenario::rows(partitions).filter(|row| !late.contains(&int(&row[0]))).cloned());
    let batch = queries.iter().fold(Pipeline::new(1, 1), |pipeline, (id, sql)| pipeline.query(id, sql));
    let schema = batch.catalog.streams["q"].clone();
    let mut expected = result(&batch.run(input(&scenario.a), input(&scenario.b)), "q", &schema);
    expected.sort();
    let changes = || done.rows("q", CHANGES).iter().map(CapturedRow::values);
    assert!(fold(changes()) == expected, "{queries:?}");
    assert!(changes().any(|change| change.last() == Some(&Value::Int(-1))), "nothing was corrected: {queries:?}");
}

const COUNTS: &str =
    "SELECT k, window_start AS w, count(*) AS c FROM HOP(a, at, '10s', '20s') GROUP BY k, window_start";
const SESSIONS: &str =
    "SELECT k, window_start, window_end, sum(n) AS c FROM SESSION(a, at, '3s') GROUP BY k, window_end";

#[test]
fn sessions_and_having_retract_their_results_after_a_stall() {
    for sql in [SESSIONS, &format!("{SESSIONS} HAVING count(*) < 4"), &format!("{COUNTS} HAVING c % 3 <> 1")] {
        assert_retractions_give_the_batch_result(&[("q", sql)]);
    }
}

#[test]
fn ranks_within_windows_are_corrected_after_a_stall() {
    let of_rows = "SELECT id, window_end FROM TUMBLE(a, at, '20s')";
    for sql in [
        format!("{COUNTS} QUALIFY row_number() OVER (PARTITION BY window_start ORDER BY c, k) <= 2"),
        format!("{SESSIONS} QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY c DESC) = 1"),
        format!("SELECT * FROM ({COUNTS}) t QUALIFY rank() OVER (PARTITION BY w ORDER BY c) = 1"),
        format!("SELECT k, w, sum(c) OVER (PARTITION BY w) AS total FROM ({COUNTS}) t"),
        format!("{of_rows} QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY id DESC) <= 3"),
        format!("{of_rows} QUALIFY dense_rank() OVER (PARTITION BY window_end ORDER BY at DESC) = 2"),
    ] {
        assert_retractions_give_the_batch_result(&[("q", &sql)]);
    }
}

#[test]
fn updating_queries_over_windows_are_corrected_after_a_stall() {
    for sql in [
        "SELECT k, count(*) AS n, min(c) AS least, avg(c) AS mean, count(DISTINCT c) AS d FROM t GROUP BY k",
        "SELECT c, count(*) AS windows FROM t GROUP BY c",
        "SELECT min(c) AS least, sum(c) AS total FROM t",
        "SELECT DISTINCT k, c FROM t",
        "SELECT * FROM t WHERE c > 1 ORDER BY c, w, k LIMIT 5",
        "SELECT t.w, b.id FROM t JOIN b ON b.id = 3000 + t.c",
        "SELECT k, c FROM t UNION ALL SELECT k, n FROM b",
    ] {
        assert_retractions_give_the_batch_result(&[("t", COUNTS), ("q", sql)]);
    }
    assert_retractions_give_the_batch_result(&[(
        "q",
        &format!("SELECT k, max(c) AS c FROM ({SESSIONS}) t GROUP BY k"),
    )]);
}

#[test]
fn retractions_keep_the_state_versions_and_cannot_pass_a_later_window() {
    let ranked = plan(&format!("{COUNTS} QUALIFY row_number() OVER (PARTITION BY window_start ORDER BY c) <= 2"));
    let versions = |query: &squall_sql::Query| {
        Vec::from_iter(query.lowered().nodes.iter().map(|node| (node.state_version(), node.state_layout())))
    };
    assert_eq!(versions(&ranked.with_retractions(|_| false).expect("it can retract")), versions(&ranked));
    let nested = plan(&format!("SELECT w, max(c) FROM ({COUNTS}) t GROUP BY w"));
    assert!(nested.with_retractions(|_| false).is_none());
}

/// Runs each version of a pipeline in turn, with an update at each of the given seconds.
fn run_updates(versions: Vec<Pipeline>, seconds: &[u64]) -> Completed {
    let mut builders = versions.into_iter().map(|mut version| {
        version.builder.checkpoints(Checkpoints::new(Duration::from_secs(3)));
        version.builder
    });
    let options = seconds.iter().fold(CompleteOptions::new(), |options, at| options.crash_at(Duration::from_secs(*at)));
    let done = complete_with_updates(builders.next().expect("a version"), builders, options).expect("the state fits");
    assert_eq!((rejected(&done), done.fatal()), (Vec::new(), None));
    done
}

#[test]
fn an_update_can_add_an_aggregate_while_a_window_is_reopened() {
    let rows = [(0, 0), (200, 1), (400, 400)];
    let scenario = Scenario::of(rows.map(|(stored, time)| entry(stored, (time, "x", 1), time)).into());
    let version = |list: &str| {
        let sql = format!("SELECT k, window_start, {list} FROM TUMBLE(a, at, '10s') GROUP BY k, window_start");
        scenario.pipeline(Corrections::Both).query("q", &sql)
    };
    let done = run_updates(vec![version("count(*) AS c"), version("count(*) AS c, sum(n) AS s")], &[210]);
    assert_eq!(Vec::from_iter(BTreeMap::from_iter(results(&done, COMPLETE)).into_values()), [2, 1]);
}

#[test]
fn a_group_keeps_the_rows_that_it_got_while_retractions_were_off() {
    // The second window has five rows. The third is closed by idleness, and then corrected.
    let rows = [vec![(0, 0)], vec![(120, 120); 5], vec![(220, 220), (300, 221), (400, 400)]].concat();
    let scenario = Scenario::of(rows.into_iter().map(|(stored, time)| entry(stored, (time, "x", 1), time)).collect());
    let windows = "SELECT k, window_start, count(*) AS c FROM TUMBLE(a, at, '10s') GROUP BY k, window_start";
    let highest = "SELECT k, max(c) AS m FROM w GROUP BY k";
    let retracting = || scenario.pipeline(Corrections::None).retracting(&[("w", windows), ("q", highest)]);
    let plain = scenario.pipeline(Corrections::None).query("w", windows).query("q", highest);
    let done = run_updates(vec![retracting(), plain, retracting()], &[100, 200]);
    assert_eq!(self::rows(&done, "q").pop(), Some(vec!["x".into(), Value::Int(5)]));
}

#[test]
fn a_new_group_ignores_the_retraction_of_a_result_that_it_never_got() {
    // The window is closed by idleness before the update, and corrected after it.
    let scenario = Scenario::of([(0, 0), (300, 1)].map(|(stored, time)| entry(stored, (time, "x", 1), time)).into());
    let windows = ("w", "SELECT k, window_start, count(*) AS c FROM TUMBLE(a, at, '10s') GROUP BY k, window_start");
    let totals = ("q", "SELECT k, sum(c) AS c FROM w GROUP BY k");

    let versions = [&[windows][..], &[windows, totals]].map(|it| scenario.pipeline(Corrections::None).retracting(it));
    let done = run_updates(versions.into(), &[200]);
    assert_eq!(rows(&done, "q").pop(), Some(vec!["x".into(), Value::Int(2)]));
}

#[test]
fn large_distinct_counts_keep_their_values_when_retractions_begin() {
    // The second window repeats 100 values of the first. It is closed by idleness, and then corrected.
    let window =
        |numbers: std::ops::Range<i64>, stored, time| numbers.map(move |n| entry(stored, (time, "x", n * 99), time));
    let rows = [
        window(-150..150, 0, 0),
        window(-150..-50, 220, 220),
        window(-150..-149, 300, 221),
        window(150..151, 400, 400),
    ];
    let scenario = Scenario::of(rows.into_iter().flatten().collect());
    let windows = "SELECT k, n, window_start, count(*) AS c FROM TUMBLE(a, at, '10s') GROUP BY k, n, window_start";
    let counts = "SELECT k, count(DISTINCT n) AS i, count(DISTINCT n::text) AS t, sum(c) AS c FROM w GROUP BY k";
    let plain = scenario.pipeline(Corrections::None).query("w", windows).query("q", counts);
    let retracting = scenario.pipeline(Corrections::None).retracting(&[("w", windows), ("q", counts)]);
    let done = run_updates(vec![plain, retracting], &[200]);
    assert_eq!(self::rows(&done, "q").pop(), Some(vec!["x".into(), Value::Int(301), 301.into(), 402.into()]));
}

#[test]
fn a_result_that_cannot_be_corrected_is_emitted_once_and_its_missing_rows_are_late() {
    let sql = "SELECT k, window_start, count(DISTINCT id) AS n FROM TUMBLE(a, at, '10s') GROUP BY k, window_start";
    for scenario in (0..SEEDS).map(Scenario::random) {
        let done = scenario.run(scenario.pipeline(Corrections::None).query("q", sql));
        let (late, mut results) = (late_ids(&done), results(&done, "default"));
        let kept = Scenario::rows(&scenario.a).filter(|row| !late.contains(&int(&row[0])));
        results.sort();
        assert_eq!(results, Vec::from_iter(folded(Scenario::windows(kept, 10, 10), count)));

        let done = scenario.run(scenario.pipeline(Corrections::Complete).query("q", sql));
        let expected = folded(Scenario::windows(Scenario::rows(&scenario.a), 10, 10), count);
        assert_eq!((BTreeMap::from_iter(self::results(&done, "default")), late_ids(&done)), (expected, Vec::new()));
    }
}

#[test]
fn windows_that_idleness_passed_while_they_were_empty_take_their_rows() {
    let scenario =
        Scenario::of((0..200).map(|n| entry(if (45..135).contains(&n) { 135 } else { n }, (n, "x", n), n)).collect());
    let sql = "SELECT k, window_start, max(n) AS n FROM TUMBLE(a, at, '10s') GROUP BY k, window_start";
    let done = scenario.run(scenario.pipeline(Corrections::None).query("q", sql));
    let peaks: Vec<_> = results(&done, "default").into_iter().map(|(_, peak)| peak).collect();
    assert_eq!(peaks, Vec::from_iter((9..200).step_by(10).map(|peak| if peak == 49 { 44 } else { peak })));
    assert_eq!(late_ids(&done), [45, 46, 47, 48, 49]);
}

#[test]
fn held_windows_take_the_rows_after_a_stall_unless_they_have_emitted_a_result() {
    let scenario =
        Scenario::of((0..200).map(|n| entry(if (45..135).contains(&n) { 135 } else { n }, (n, "x", n), n)).collect());
    let sql = "WITH l AS (SELECT * FROM a QUALIFY row_number() OVER (PARTITION BY id ORDER BY at DESC) = 1)
               SELECT k, window_start, max(n) AS n FROM TUMBLE(l, at, '10s') GROUP BY k, window_start";
    let mut pipeline = scenario.pipeline(Corrections::None);
    pipeline.catalog.env.use_flink_time(true);

    let done = scenario.run(pipeline.query("q", sql));
    let peaks: Vec<_> = results(&done, "default").into_iter().map(|(_, peak)| peak).collect();
    assert_eq!(peaks, Vec::from_iter((9..200).step_by(10).map(|peak| if peak == 49 { 44 } else { peak })));
    assert_eq!(done.rows("q", LATE).len(), 5);
}

#[test]
fn a_window_over_a_union_of_windows_has_every_row() {
    let sum =
        |from| format!("SELECT k, window_time, sum(n) AS n FROM TUMBLE({from}, at, '10s') GROUP BY k, window_time");
    let last = "SELECT k, window_start, sum(n) AS n FROM TUMBLE(merged, window_time, '60s') GROUP BY k, window_start";
    for scenario in (0..SEEDS).map(Scenario::random) {
        let pipeline = scenario.pipeline(Corrections::Additive).query("per_a", &sum("a")).query("per_b", &sum("b"));
        let pipeline = pipeline.query("merged", "SELECT * FROM per_a UNION ALL SELECT * FROM per_b").query("q", last);
        let done = scenario.run(pipeline);
        let all = Scenario::rows(&scenario.a).chain(Scenario::rows(&scenario.b));
        let expected = folded(Scenario::windows(all, 60, 60), |values| values.into_iter().sum());
        assert_eq!((totals(results(&done, "default")), late_ids(&done)), (expected, Vec::new()));
    }
}

#[test]
fn sessions_never_overlap_and_hold_every_row_that_is_not_late() {
    let sql = "SELECT k, window_start, count(*) AS n, window_end FROM SESSION(a, at, '4s') GROUP BY k, window_start";
    for scenario in (0..SEEDS).map(Scenario::random) {
        let done = scenario.run(scenario.pipeline(Corrections::None).query("q", sql));
        let mut sessions = rows(&done, "q");
        sessions.sort();
        assert!(sessions.windows(2).all(|pair| pair[0][0] != pair[1][0] || pair[0][3] <= pair[1][1]));
        let counted: i64 = sessions.iter().map(|row| int(&row[2])).sum();
        assert_eq!(counted as usize + late_ids(&done).len(), Scenario::rows(&scenario.a).count());
    }
}

#[test]
fn a_join_finds_every_match_of_the_rows_that_are_not_late() {
    let sql = "SELECT a.id, b.id AS other FROM a JOIN b ON a.k = b.k AND b.at BETWEEN a.at AND a.at + INTERVAL '4s'";
    for scenario in (0..SEEDS).map(Scenario::random) {
        let done = scenario.run(scenario.pipeline(Corrections::None).query("q", sql));
        let records = done.rows("q", LATE).iter().map(|row| row.values()[0].to_string()).collect::<Vec<_>>();
        let is_kept = |row: &&Vec<Value>| {
            let id = format!("\":{},\"k", row[0]);
            !records.iter().any(|record| record.contains(&id))
        };
        let rights: Vec<_> = Scenario::rows(&scenario.b).filter(is_kept).collect();
        let mut expected = Vec::new();
        for left in Scenario::rows(&scenario.a).filter(is_kept) {
            let matches = |right: &&Vec<Value>| {
                left[1] == right[1] && (0..=4).contains(&(seconds(&right[5]) - seconds(&left[5])))
            };
            expected
                .extend(rights.iter().copied().filter(matches).map(|right| vec![left[0].clone(), right[0].clone()]));
        }
        let mut actual = rows(&done, "q");
        actual.sort();
        expected.sort();
        assert_eq!(actual, expected);
        assert!(expected.len() > 100, "{}", expected.len());
    }
}

/// Returns 1,000 rows, one a second, of which every tenth is 30 s behind.
fn every_tenth_behind() -> Scenario {
    Scenario::of((0..1_000).map(|n| entry(-1, (n, "x", n), n - if n % 10 == 9 { 30 } else { 0 } - 3_500)).collect())
}

#[test]
fn a_row_behind_max_delay_flows_on_and_counts_in_the_windows_that_are_still_open() {
    let scenario = every_tenth_behind();
    let count_by = |window| format!("SELECT k, window_start, count(*) AS n FROM {window} GROUP BY k, window_start");
    let run = |window| {
        let pipeline = scenario.pipeline(Corrections::Additive);
        let pipeline = pipeline.query("all", "SELECT * FROM a UNION ALL SELECT * FROM b").query("q", &count_by(window));
        let done = scenario.run(pipeline);
        assert_eq!(rows(&done, "all").len(), 1_000);
        (totals(results(&done, "default")).into_values().sum::<i64>(), late_ids(&done).len())
    };
    assert_eq!(run("TUMBLE(all, at, '1h')"), (1_000, 0));
    assert_eq!(run("TUMBLE(all, at, '10s')"), (900, 100));
    // Each such row is 24 s behind its watermark, so it misses the first three of its six windows.
    assert_eq!(run("HOP(all, at, '10s', '60s')"), (900 * 6 + 100 * 3, 100));
    assert_eq!(run("SESSION(all, at, '1h')"), (900, 100));
}

#[test]
fn a_row_that_waits_for_a_batch_function_is_still_judged_by_its_own_split() {
    let mut scenario = every_tenth_behind();
    // This partition holds the window's watermark back, so only the rows' own watermarks make them late.
    scenario.a.push(vec![entry(-1, (1_000, "x", 0), -9_000), entry(1, (1_001, "x", 0), -9_000)]);
    let same = BatchFunction::new("same", &[DataType::Int], DataType::Int, |_| {
        Ok(|rows: &[Vec<Value>]| Ok(rows.iter().map(|row| Ok(row[0].clone())).collect()))
    });
    let mut pipeline = scenario.pipeline(Corrections::Additive);
    same.declare(&mut pipeline.catalog.env.functions);
    pipeline.options.functions.push(same);
    let sql = "SELECT k, window_start, count(same(id)) AS n FROM TUMBLE(a, at, '10s') GROUP BY k, window_start";
    let done = scenario.run(pipeline.query("q", sql));
    assert_eq!(totals(results(&done, "default")).into_values().sum::<i64>(), 902);
}

#[test]
fn dropped_rows_are_reported_with_the_delay_that_would_keep_them() {
    let issue = |scenario: &Scenario| {
        let sql = "SELECT count(*) AS n FROM TUMBLE(a, at, '10s') GROUP BY window_end";
        let done = scenario.run(scenario.pipeline(Corrections::None).query("q", sql));
        done.metrics().issues().pop().expect("an issue").1
    };
    let some = issue(&every_tenth_behind());
    assert_eq!(
        (some.severity, &*some.cause),
        (Severity::Amber, "dropped 100 late row(s), up to 24s behind the watermark")
    );
    assert!(some.next_step.contains("max_delay = \"29s\""), "{some:?}");

    let mut one_split = every_tenth_behind();
    one_split.a[0].retain(|(_, row)| int(&row[0]) % 10 != 9);
    one_split
        .a
        .extend([Vec::new(), (0..200).map(|n| entry(-1, (n, "x", n), if n < 5 { -3_000 } else { -3_400 })).collect()]);
    assert_eq!(issue(&one_split).severity, Severity::Red);
}

#[test]
fn dedupe_knows_the_rows_that_idleness_has_expired() {
    let rows = [(0, 1, 0), (0, 2, 1), (0, 3, 2), (0, 4, 3), (200, 4, 3), (200, 5, 4), (200, 6, -60)];
    let scenario = Scenario::of(rows.map(|(stored, id, time)| entry(stored, (id, "x", 0), time)).into());
    let dedupe = DedupeOptions::new(["id"], Duration::from_secs(10));
    let done = scenario.run(scenario.pipeline(Corrections::None).operator("a", &dedupe, true));
    let mut passed: Vec<_> = self::rows(&done, "q").iter().map(|row| int(&row[0])).collect();
    passed.sort_unstable();
    assert_eq!((passed, late_ids(&done)), (vec![1, 2, 3, 4, 5], vec![6]));
}

#[test]
fn an_alert_takes_a_row_that_is_behind_unless_its_key_has_a_newer_one() {
    let mut input: Partition = (0..30).map(|n| entry(40, (n, "x", 0), n)).collect();
    input.extend([entry(40, (100, "x", 9), 3), entry(40, (101, "y", 9), 3), entry(200, (102, "x", 9), 30)]);
    let (scenario, alert) = (Scenario::of(input), options::<AlertOptions>(json!({ "key": ["k"], "when": "n > 5" })));
    let done = scenario.run(scenario.pipeline(Corrections::None).operator("a", &alert, true));
    let fired: Vec<_> = rows(&done, "q").iter().map(|row| (row[1].to_string(), seconds(&row[3]))).collect();
    assert_eq!((fired, late_ids(&done)), (vec![("y".into(), 3), ("x".into(), 30)], vec![100]));
}

#[test]
fn a_pattern_continues_after_a_stall_unless_idleness_has_expired_its_match() {
    let rows = [(0, "x", 1, 0), (200, "x", 2, 3), (200, "y", 1, 4), (200, "y", 2, 5), (200, "z", 0, 6)];
    let entries = (0..).zip(rows).map(|(id, (stored, k, n, time))| entry(stored, (id, k, n), time));
    let scenario = Scenario::of(entries.collect());
    let steps = json!([{ "name": "a", "when": "n = 1" }, { "name": "b", "when": "n = 2" }]);
    let pattern = options::<PatternOptions>(json!({ "key": ["k"], "steps": steps, "within": "10s" }));
    let done = scenario.run(scenario.pipeline(Corrections::None).operator("a", &pattern, true));
    let matched: Vec<_> = self::rows(&done, "q").iter().map(|row| row[0].to_string()).collect();
    assert_eq!((matched, late_ids(&done)), (vec!["y".to_owned()], vec![1]));
}

/// Records the greatest distance between the row that it gets and the number of rows that another source has read.
struct Distance(Arc<AtomicUsize>, Arc<Mutex<i64>>);

impl Bolt for Distance {
    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> squall::Result {
        let mut greatest = self.1.lock().expect("no panic");
        *greatest = (*greatest).max(int(&tuple.values()[0]) - self.0.load(Relaxed) as i64);
        Ok(())
    }
}

#[test]
fn a_fast_source_or_split_waits_for_the_slowest_input_of_its_join() {
    let backlog = |step: usize| (0..80_000).step_by(step).map(|n| entry(-1, (n, "x", 0), n - 100_000)).collect();
    let sql = "SELECT a.id FROM a JOIN b ON a.id = b.id AND b.at BETWEEN a.at AND a.at + INTERVAL '1 minute'";
    // The first and third partitions share a task.
    let (fast, slow) = (Log::new(&[backlog(1), Vec::new(), backlog(2)], 500), Log::new(&[backlog(1)], 20));
    let (handed, lead) = (Arc::clone(&slow.handed), Arc::new(Mutex::new(0)));
    let mut pipeline = sources(fast, slow).query("q", sql);
    let greatest = Arc::clone(&lead);
    pipeline.builder.bolt("distance", move || Distance(Arc::clone(&handed), Arc::clone(&greatest))).global("a");
    let done = Scenario::of(Vec::new()).run(pipeline);
    assert_eq!(rows(&done, "q").len(), 120_000);
    let lead = *lead.lock().expect("no panic");
    // The third partition has half of its task's 32,768 free rows, and only every second id.
    assert!(lead < 38_000, "{lead}");
}

#[test]
fn only_plain_counts_and_sums_add_up() {
    let query = |select: &str, rest: &str| {
        plan(&format!("SELECT k, {select} FROM TUMBLE(a, at, '1s') GROUP BY k, window_end {rest}"))
    };
    let additive = |select, rest| additive_columns(&query(select, rest)).map(Vec::from_iter);
    assert_eq!(additive("upper(k), count(*), sum(x) FILTER (WHERE n > 0)", ""), Some(vec![2, 3]));
    for select in ["avg(n)", "count(DISTINCT n)", "count(*) + 1", "count(*), max(n)", "window_end"] {
        assert_eq!((additive(select, ""), can_complete(&query(select, ""))), (None, true), "{select}");
    }
    for rest in ["HAVING count(*) > 1", "QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY k) = 1"] {
        assert_eq!((additive("count(*)", rest), can_complete(&query("count(*)", rest))), (None, false), "{rest}");
    }
    assert_eq!(additive_columns(&plan(SESSIONS)), None);
    let through = |sql| additive_columns_through(&plan(sql), "a", &[2].into()).map(Vec::from_iter);
    assert_eq!(through("SELECT n, k FROM a WHERE k <> 'x'"), Some(vec![0]));
    assert_eq!(through("SELECT k, sum(n) FROM a GROUP BY k"), Some(vec![]));
    assert_eq!(through("SELECT sum(n) FROM TUMBLE(a, at, '1s') GROUP BY window_end"), Some(vec![]));
    for sql in ["SELECT n FROM a WHERE n > 1", "SELECT k FROM a", "SELECT k, sum(n), count(*) FROM a GROUP BY k"] {
        assert_eq!(through(sql), None, "{sql}");
    }
}
