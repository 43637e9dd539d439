//! The option `follow_clock`, and windows that are still open.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use squall::{Options, Runner, Timestamp};
use squall_control::edit::{ChoiceKind, Choices, review};
use squall_pipeline::Pipeline;

use crate::{invalid, valid};

const SOURCE: &str = r#"name = "t"
params = { folder = "" }
spout.s = { type = "file", path = "${folder}/in.jsonl", follow = true, fields = { k = "text", at = "timestamp" } }
sink.out = { type = "file", input = "q", path = "${folder}/out.jsonl", format = "debezium-json" }
"#;

const TABLE: &str = "CREATE SOURCE s (k varchar, at timestamptz)
    WITH (connector = 'kafka', topic = 's', properties.bootstrap.server = 'a:9092') FORMAT PLAIN ENCODE JSON;";

fn following(sql: &str) -> String {
    format!("{SOURCE}[bolt.q]\nfollow_clock = true\nsql = \"{sql}\"\n")
}

fn day(day: i64) -> Timestamp {
    Timestamp::from_millis((20_000 + day) * 86_400_000)
}

fn changes(folder: &Path) -> Vec<String> {
    let output = fs::read_to_string(folder.join("out.jsonl")).unwrap_or_default();
    let describe = |change: Value| match change["after"]["k"].as_str() {
        Some(key) => format!("+{key}"),
        None => format!("-{}", change["before"]["k"].as_str().unwrap()),
    };

    output.lines().filter_map(|line| line.parse().ok()).map(describe).collect()
}

/// Adds rows with the days of their times, and resumes a pipeline on the day `today` until it has written `count` more
/// changes. Returns those, and the number of missed rows.
fn run_on(today: i64, (text, folder): (&str, &Path), rows: &[(&str, i64)], count: usize) -> (Vec<String>, u64) {
    let mut input = File::options().create(true).append(true).open(folder.join("in.jsonl")).unwrap();
    for (key, at) in rows {
        writeln!(input, "{}", json!({ "k": key, "at": day(*at).to_string() })).unwrap();
    }
    let before = changes(folder).len();

    let pipeline = valid(text, &[("folder", folder.to_str().unwrap())]);
    let runner = Runner::new(pipeline.local(2, true).unwrap().build().unwrap())
        .options(Options { cores: 1, epoch: Some(day(today)), ..Options::default() })
        .state_dir(folder.join("state"))
        .without_signals();

    let mut stopper = Some(runner.stopper());
    let watched = folder.to_owned();
    let runner = runner.every(Duration::from_millis(5), move |_| {
        if let Some(stopper) = stopper.take_if(|_| changes(&watched).len() >= before + count) {
            stopper.stop();
        }
    });
    let outcome = runner.run().unwrap();
    assert!(outcome.is_success(), "{}", outcome.report());

    let mut written = changes(folder).split_off(before);
    written.sort();
    (written, outcome.last.component("q").unwrap().user.counters.get("missed_rows").copied().unwrap_or(0))
}

#[test]
fn time_passes_during_a_stop() {
    let folder = tempfile::tempdir().unwrap();
    let text = following("SELECT k FROM s WHERE at <= now() AND at > now() - INTERVAL '3 days'");
    let run = (text.as_str(), folder.path());

    let rows = [("past", -5), ("missed", 2), ("due", 9), ("later", 20), ("first", 0)];
    assert_eq!(run_on(1, run, &rows, 1), (vec!["+first".to_owned()], 0));
    assert_eq!(run_on(10, run, &[], 2), (vec!["+due".to_owned(), "-first".to_owned()], 1));
}

#[test]
fn a_row_is_removed_once_although_the_clock_steps_back() {
    let folder = tempfile::tempdir().unwrap();
    let latest = "SELECT DISTINCT ON (k) k, at FROM s ORDER BY k, at";
    let text = following(&format!("SELECT k FROM ({latest}) WHERE at > now() - INTERVAL '3 days'"));
    let run = (text.as_str(), folder.path());

    assert_eq!(run_on(1, run, &[("a", 0)], 1).0, ["+a"]);
    assert_eq!(run_on(5, run, &[], 1).0, ["-a"]);
    // The earlier time replaces the first row, which would now pass the filter again.
    assert_eq!(run_on(1, run, &[("a", -9), ("b", 1)], 1).0, ["+b"]);
}

#[test]
fn a_test_can_move_the_clock() {
    let passes = |sql: &str, rest: &str| {
        let test = "[test.t]\nnow = 2030-01-08T00:00:00Z\ninput.s = [
            { k = 'old', at = 2030-01-01T00:00:00Z },
            { k = 'recent', at = 2030-01-02T00:00:00Z },
            { k = 'next', at = 2030-01-09T00:00:00Z },
        ]";
        let result = valid(&format!("{}{test}\n{rest}", following(sql)), &[]).test().remove(0);
        assert!(result.passed(), "{sql}: {result:#?}");
    };
    let later = "until = 2030-01-09T00:00:00Z";

    let week = "SELECT count(*) AS n FROM s WHERE at > now() - INTERVAL '7 days'";
    passes(week, "expect.q = [{ n = 2 }]");
    passes(week, &format!("{later}\nexpect.q = [{{ n = 1 }}]"));
    passes(&week.replace('>', ">="), "expect.q = [{ n = 3 }]");

    let due = "SELECT k FROM s WHERE at BETWEEN TIMESTAMP '2030-01-02' AND now()";
    passes(due, "expect.q = [{ k = 'recent' }]");
    passes(due, &format!("{later}\nexpect.q = [{{ k = 'recent' }}, {{ k = 'next' }}]"));

    let daily = "SELECT count(*) AS n FROM TUMBLE((SELECT * FROM s), at, INTERVAL '1 day') WHERE at > now() GROUP BY window_end";
    passes(daily, "expect.q = [{ n = 1 }]");

    let backwards = "[test.t]\nnow = 2030-01-08T00:00:00Z\nuntil = 2030-01-07T00:00:00Z\nexpect.q = []";
    assert!(invalid(&format!("{}{backwards}", following(due)), &[]).to_string().contains("before the start"));
}

#[test]
fn a_condition_must_give_each_row_one_period() {
    for (rest, cause) in [
        ("WHERE at > now() OR k = 'a'", "can only be one side"),
        ("WHERE at = now()", "can only be one side"),
        ("WHERE NOT at > now()", "can only be one side"),
        ("WHERE at > date_trunc('day', now(), 'Asia/Tokyo')", "can only be one side"),
        ("WHERE at > current_date - INTERVAL '1 month'", "no fixed length"),
        ("WHERE now() > now()", "can only be one side"),
        ("GROUP BY k HAVING max(at) > now()", "can only be one side"),
        ("WHERE at > now() - INTERVAL '1 month'", "no fixed length"),
        ("WHERE at > now() - length(k) * INTERVAL '1 day'", "only a constant interval"),
        ("WHERE k > now()", "timestamp"),
    ] {
        let error = invalid(&following(&format!("SELECT k FROM s {rest}")), &[]).to_string();
        assert!(error.contains(cause), "{rest}: {error}");
    }

    assert!(invalid(&following("SELECT now() FROM s"), &[]).to_string().contains("write proctime()"));
    valid(&following("SELECT k, proctime() AS seen FROM s WHERE at + INTERVAL '1 month' > now()"), &[]);
}

#[test]
fn a_released_query_keeps_its_meaning_and_learns_of_the_option() {
    let text = following("SELECT k FROM s WHERE at > now()");
    assert_eq!(valid(&text, &[]).outline().warnings, [""; 0]);

    let released = valid(&text.replace("follow_clock = true", ""), &[]);
    assert!(released.outline().warnings.concat().contains("set follow_clock = true"));
    assert!(released.plan().unwrap().nodes.iter().all(|node| !node.is_stateful));

    assert_eq!(valid(&text.replace("clock = true", "clock = false"), &[]).outline().warnings, [""; 0]);
}

const RECENT: &str = "SELECT k, count(*) AS n FROM s WHERE at > now() - INTERVAL '3 days' GROUP BY k";

fn by_default(sql: &str) -> String {
    following(sql).replace("follow_clock = true", "")
}

fn clocked(pipeline: &Pipeline) -> Vec<String> {
    let components = pipeline.explain().components.into_iter();
    components
        .filter(|it| it.plan.as_ref().is_some_and(|plan| plan.contains("with the clock")))
        .map(|it| it.name)
        .collect()
}

#[test]
fn rows_leave_a_running_total_by_default() {
    let folder = tempfile::tempdir().unwrap();
    let text = by_default(RECENT);
    let run = (text.as_str(), folder.path());

    assert_eq!(run_on(1, run, &[("a", 0)], 1).0, ["+a"]);
    assert_eq!(run_on(5, run, &[], 1).0, ["-a"]);

    let pipeline = valid(&text, &[]);
    assert_eq!(pipeline.outline().warnings, [""; 0]);
    assert_eq!(pipeline.plan().unwrap(), valid(&following(RECENT), &[]).plan().unwrap());
}

#[test]
fn only_a_comparison_of_live_rows_before_an_updating_result_follows_the_clock_by_default() {
    let filter = "[bolt.recent]\nsql = \"SELECT k FROM s WHERE at > now() - INTERVAL '3 days'\"";
    let in_two_bolts = by_default("SELECT count(*) AS n FROM recent") + filter;
    assert_eq!(clocked(&valid(&in_two_bolts, &[])), ["recent"]);

    let script = format!("{TABLE} CREATE MATERIALIZED VIEW v AS {RECENT};");
    assert_eq!(clocked(&Pipeline::parse("t.sql", script.as_bytes(), &[]).unwrap()), ["v"]);

    let timed = |sql| {
        by_default(sql).replace("follow = true", "follow = true, event_time = { field = 'at', max_delay = '1s' }")
    };
    for text in [
        by_default("SELECT k FROM recent") + filter,
        by_default(&RECENT.replace("now()", "proctime()")),
        by_default(RECENT) + "follow_clock = false",
        by_default(RECENT).replace("follow = true,", ""),
        format!("dialect = 'flink'\n{}", by_default(&RECENT.replace("'3 days'", "'3' DAY"))),
        timed("SELECT count(*) AS n FROM TUMBLE(s, at, '1m') WHERE at < now() GROUP BY window_end"),
    ] {
        let pipeline = valid(&text, &[]);
        assert_eq!(clocked(&pipeline), [""; 0], "{text}");
        pipeline.require_choices().unwrap();
    }
}

#[test]
fn a_total_that_cannot_follow_the_clock_must_accept_that() {
    for (text, obstacle) in [
        (by_default(RECENT).replace("debezium-json", "json"), "this sink only appends"),
        (by_default("SELECT count(*) AS n FROM s WHERE at > now() OR k = 'a'"), "can only be one side"),
        (by_default("SELECT count(*) FILTER (WHERE at > now()) AS n FROM s"), "can only be one side"),
    ] {
        let error = valid(&text, &[]).require_choices().unwrap_err();
        let help = error.problems()[0].help.as_deref().unwrap();
        assert!(help.contains(obstacle) && help.contains("follow_clock = false"), "{help}");

        valid(&(text + "follow_clock = false"), &[]).require_choices().unwrap();
    }
}

#[test]
fn a_released_total_keeps_its_state_until_it_is_reset() {
    let text = by_default(RECENT);
    let kept = valid(&text, &[]).keeping_arrival_filters(&[]).unwrap();
    assert_eq!(clocked(&kept), [""; 0]);

    let plan = kept.plan().unwrap();
    assert!(plan.open_choices.allows(ChoiceKind::Clock));
    assert!(plan.open_choices.list[0].note().contains("follow_clock = true and pass --rebuild"));

    let chosen = valid(&format!("{text}follow_clock = false"), &[]).plan().unwrap();
    let from_now_on = Choices { from_now_on: true, ..Choices::default() };
    assert_eq!(review(&plan, &chosen, from_now_on).unwrap().warnings(), [""; 0]);

    let reset = valid(&text, &[]).keeping_arrival_filters(&["s".to_owned()]).unwrap();
    assert_eq!(clocked(&reset), ["q"]);
}

#[test]
fn a_script_follows_the_clock_if_it_asks_to() {
    let is_stateful = |setting: &str| {
        let view = "CREATE MATERIALIZED VIEW v AS SELECT k FROM s WHERE at > now() - INTERVAL '1 day';";
        let pipeline = Pipeline::parse("t.sql", format!("{setting}{TABLE}{view}").as_bytes(), &[]).unwrap();
        pipeline.plan().unwrap().nodes.iter().any(|node| node.name == "v" && node.is_stateful)
    };
    let dialect = "SET 'squall.dialect' = 'risingwave';";

    assert!(!is_stateful(""));
    assert!(is_stateful(dialect));
    assert!(is_stateful("SET 'squall.follow_clock' = 'true';"));
    assert!(is_stateful("SET 'squall.bolt.v.follow_clock' = 'true';"));
    assert!(!is_stateful(&format!("{dialect}SET 'squall.bolt.v.follow_clock' = 'false';")));
}

#[test]
fn a_window_without_an_event_time_updates_only_in_risingwaves_dialect() {
    let sql = "SELECT window_start AS day, count(*) AS n FROM TUMBLE(s, at, INTERVAL '1 day') GROUP BY window_start";
    let text = format!("{SOURCE}[bolt.q]\nsql = \"{sql}\"\n");
    assert!(invalid(&text, &[]).to_string().contains("GROUP BY date_bin"));

    let text = format!("dialect = 'risingwave'\n{text}");
    assert!(valid(&text, &[]).outline().warnings.concat().contains("set `ttl`"));
    assert_eq!(valid(&format!("{text}ttl = '2d'"), &[]).outline().warnings, [""; 0]);

    let test = "[test.t]
        input.s = [{ at = 2030-01-02T01:00:00Z }, { at = 2030-01-01T05:00:00Z }, { at = 2030-01-02T03:00:00Z }]
        expect.q = [{ day = 2030-01-01T00:00:00Z, n = 1 }, { day = 2030-01-02T00:00:00Z, n = 2 }]";
    let result = valid(&format!("{text}{test}"), &[]).test().remove(0);
    assert!(result.passed(), "{result:#?}");
}

#[test]
fn a_daily_window_that_closes_gets_the_same_advice() {
    let warnings = |size: &str| {
        let source = SOURCE.replace("follow = true", "follow = true, event_time = { field = 'at', max_delay = '1s' }");
        let sql = format!("SELECT count(*) AS n FROM TUMBLE(s, at, INTERVAL '{size}') GROUP BY window_start");
        valid(&format!("{source}[bolt.q]\nsql = \"{sql}\""), &[]).outline().warnings.concat()
    };

    assert!(warnings("1 day").contains("GROUP BY date_bin"));
    assert!(!warnings("1 hour").contains("date_bin"));
}
