//! The checks and decisions for event time and late rows.

use crate::{FRAME, invalid, valid, with_query};

const COUNT: &str = "SELECT k, window_start, count(*) AS n FROM TUMBLE(s, at, '1m') GROUP BY k, window_start";
const UPSERT: &str =
    "type = 'postgres'\nurl = 'postgres://db/x'\ntable = 't'\nkey = ['k', 'window_start']\ninput = 'q'";

#[test]
fn the_clock_closes_only_a_window_that_can_be_corrected() {
    let waiting = |file: &str| valid(file, &[]).plan().unwrap().waiting_sources;
    let bounded = with_query(&COUNT.replace("count(*)", "avg(n)"), "");
    let live = bounded.replace("in.jsonl\"", "in.jsonl\"\nfollow = true");
    let sums = live.replace("avg(n)", "sum(n)");

    assert!(waiting(&live)["s"].contains("`out` cannot remove a result"));
    assert!(waiting(&sums.replace("max_delay", "on_late = 'divert', max_delay"))["s"].contains("diverts late rows"));
    assert_eq!(valid(&live, &[]).outline().warnings, [""; 0]);

    for file in [
        &bounded,
        &sums,
        &live.replace("type = \"stdout\"\ninput = \"q\"", UPSERT),
        &live.replace(", at = \"timestamp\" }", " }\narrival_column = 'at'"),
        &live.replace("max_delay", "advance_when_idle = false, max_delay"),
        &live.replace("max_delay", "advance_when_idle = true, max_delay"),
        include_str!("../../../../examples/kafka-to-postgres.toml"),
    ] {
        assert!(waiting(file).is_empty(), "{file}");
    }
}

#[test]
fn sessions_and_ordered_rows_wait_for_a_producer_that_stalls() {
    let live = |sql: &str, rest: &str| with_query(sql, rest).replace("in.jsonl\"", "in.jsonl\"\nfollow = true");
    let waiting = |file: &str| valid(file, &[]).plan().unwrap().waiting_sources;

    let sessions = live(&COUNT.replace("TUMBLE", "SESSION"), "");
    assert!(waiting(&sessions)["s"].contains("`out` cannot remove a result"));
    let changes = sessions.replace("type = \"stdout\"", "type = 'stdout'\nformat = 'debezium-json'");
    assert!(waiting(&changes).is_empty());

    let running = "SELECT k, at, sum(n) OVER (PARTITION BY k ORDER BY at) AS total FROM s";
    assert!(waiting(&live(running, ""))["s"].contains("its OVER"));

    // An alert after the OVER has no rows while that waits, so the file has nothing to choose.
    let alert = "[bolt.high]\ntype = 'alert'\ninput = 'q'\nkey = ['k']\nwhen = 'total > 5'";
    valid(&live(running, alert), &[]).require_choices().unwrap();
    assert!(waiting(&live(running, alert)).contains_key("s"));
}

#[test]
fn a_window_over_the_last_row_of_each_key_waits_for_a_producer_that_stalls() {
    let numbered = "SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY at DESC) AS r FROM s";
    let last = format!("SELECT * FROM ({numbered}) WHERE r = 1");
    let sql = format!("SELECT COUNT(*) AS n FROM ({last}) GROUP BY TUMBLE(at, INTERVAL '1' MINUTE)");
    let file = with_query(&sql, "flink_time = true").replace("in.jsonl\"", "in.jsonl\"\nfollow = true");

    let waiting = valid(&format!("dialect = 'flink'\n{file}"), &[]).plan().unwrap().waiting_sources;
    assert!(waiting["s"].contains("rows that can be removed"), "{waiting:?}");
}

#[test]
fn check_says_what_a_window_does_with_rows_that_follow_idleness() {
    let behaviour = |sql: &str, sink: &str, rest: &str| {
        let file = with_query(sql, rest).replace("in.jsonl\"", "in.jsonl\"\nfollow = true");
        let file = if sink.is_empty() { file } else { file.replace("type = \"stdout\"\ninput = \"q\"", sink) };
        valid(&file, &[]).outline().components.iter().find(|it| it.name == "q").unwrap().after_idleness.clone().unwrap()
    };
    let (average, view) = (COUNT.replace("count(*)", "avg(n)"), "[view.v]\ntype = 'number'\ninput = 'q'\ny = 'n'");
    assert!(behaviour(COUNT, "", "").contains("totals add up"));
    assert!(behaviour(&average, UPSERT, view).contains("with the complete result"));
    assert!(behaviour(COUNT, "", view).contains("complete for readers with a key"));
    assert!(behaviour(COUNT, "", "[bolt.r]\nsql = 'SELECT k, sum(n) FROM q GROUP BY k'").contains("totals add up"));
    for (sql, rest) in [(&*average, ""), (COUNT, "[bolt.r]\nsql = 'SELECT k FROM q WHERE n > 5'")] {
        assert!(behaviour(sql, "", rest).contains("waits for a producer that stalls"), "{sql} {rest}");
    }
    let (having, sessions) = (format!("{COUNT} HAVING count(*) < 5"), COUNT.replace("TUMBLE", "SESSION"));
    let rank = "row_number() OVER (PARTITION BY window_end ORDER BY count(*))";
    let ranked = format!("{} QUALIFY r <= 3", COUNT.replace(" FROM", &format!(", {rank} AS r FROM")));
    for sql in [&having, &sessions, &ranked] {
        let peak = "[bolt.r]\nsql = 'SELECT k, max(n) FROM q GROUP BY k'\n[sink.peak]\ntype = 'stdout'\ninput = 'r'";
        assert!(behaviour(sql, UPSERT, &format!("{view}\n{peak}")).contains("retracts"), "{sql}");
        assert!(behaviour(sql, "", view).contains("`out` cannot remove"), "{sql}");
        assert!(behaviour(sql, &UPSERT.replace(", 'window_start'", ""), "").contains("`out` cannot remove"), "{sql}");
    }
    assert!(behaviour(&ranked, &UPSERT.replace("'k'", "'r'"), "").contains("retracts"));
    let hourly = "[bolt.r]\nsql = \"SELECT max(n) FROM TUMBLE(q, window_time, '1h') GROUP BY window_end\"";
    assert!(behaviour(&having, UPSERT, hourly).contains("`r` cannot remove"));
    assert!(behaviour(&having, UPSERT, "[checkpoints]\nenabled = false").contains("checkpoints are off"));
    assert!(valid(&with_query(COUNT, ""), &[]).outline().components.iter().all(|it| it.after_idleness.is_none()));
}

#[test]
fn a_column_takes_precedence_over_a_keyword_for_the_arrival_time() {
    let file = with_query("SELECT current_date FROM s", "[sink.all]\ntype = 'stdout'\ninput = 's'");
    assert!(invalid(&file, &[]).to_string().contains("arrival_column"));
    valid(&file.replace("{ k = ", "{ current_date = "), &[]);
}

#[test]
fn settings_that_cannot_work_are_refused_with_a_next_step() {
    let (time, own) =
        ("event_time = { field = 'at', max_delay = '1s' }", r#"event_time = { field = "at", max_delay = "1s" }"#);
    let untimed = |sql: &str, rest: &str| with_query(sql, rest).replace(own, "");
    let cases = [
        (with_query("SELECT at FROM s", time), "already have an event time"),
        (untimed("SELECT max(at) AS at FROM s", time), "in a later bolt"),
        (untimed("SELECT at FROM s", &format!("{time}\n[bolt.r]\nsql = 'SELECT at FROM s'\n{time}")), "read `q` here"),
        (untimed("SELECT k AS at FROM s", time), "has type text"),
        (with_query("SELECT n FROM s", "keep_closed = '1h'"), "no effect"),
        (with_query("SELECT * FROM s.late", "").replace("\"1s\"", "\"1s\", on_late = 'fail'"), "stays empty"),
        (with_query("SELECT proctime() FROM s", "[sink.all]\ntype = 'stdout'\ninput = 's'"), "arrival_column"),
        (with_query("SELECT proctime() FROM r", "[bolt.r]\nsql = 'SELECT n FROM s'"), "reads one source directly"),
        (FRAME.replace(own, "arrival_column = 'at'").replace("\"q\"", "\"s\""), "already has this column"),
    ];
    for (file, expected) in cases {
        let message = invalid(&file, &[]).to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_test_can_expect_the_late_rows_of_a_bolt() {
    let row = |minute| format!("{{ k = 'a', at = 2026-01-31T08:0{minute}:00Z }}");
    let test = format!("[test.late]\ninput.s = [{}]\nexpect.q.late = [{{}}]", [5, 5, 5, 1].map(row).join(", "));
    let results = valid(&with_query(COUNT, &test), &[]).test();
    assert!(results[0].passed(), "{results:?}");
}
