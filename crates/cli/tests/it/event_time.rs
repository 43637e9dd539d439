//! Late rows, pauses and computed event times in pipeline files.

use std::fmt::Write as _;
use std::process::Stdio;
use std::time::Duration;

use squall_tests::until;

use crate::pipeline::{Folder, Running, column};

/// Returns a file that counts the rows of `in.jsonl` in windows of this size, and also archives them.
fn counting(size: &str, time_keys: &str, rest: &str) -> String {
    format!(
        "name = 't'\n[spout.s]\ntype = 'file'\npath = 'in.jsonl'\nfields = {{ n = 'int', at = 'timestamp' }}\n\
         event_time = {{ field = 'at', max_delay = '5s'{time_keys} }}\n{rest}\n\
         [bolt.q]\nsql = \"SELECT window_start, count(*) AS n FROM TUMBLE(s, at, '{size}') GROUP BY window_start\"\n\
         [sink.counts]\ntype = 'file'\ninput = 'q'\npath = 'counts.jsonl'\n\
         [sink.archive]\ntype = 'file'\ninput = 's'\npath = 'archive.jsonl'\n"
    )
}

fn lines(seconds: impl IntoIterator<Item = i64>) -> String {
    seconds.into_iter().fold(String::new(), |mut text, n| {
        writeln!(text, "{{\"n\": {n}, \"at\": \"2026-01-31T08:{:02}:{:02}Z\"}}", n / 60, n % 60).unwrap();
        text
    })
}

/// Returns a folder with a pipeline file and 1,000 rows, of which every tenth is 30 s behind.
fn disordered(file: &str) -> Folder {
    Folder::with(&[("t.toml", file), ("in.jsonl", &lines((100..1_100).map(|n| if n % 10 == 9 { n - 30 } else { n })))])
}

/// Returns the number of rows in the windows and in the archive.
fn delivered(folder: &Folder) -> (i64, usize) {
    (column(&folder.read("counts.jsonl"), "n").into_iter().sum(), folder.read("archive.jsonl").lines().count())
}

fn sink(input: &str) -> String {
    format!("[sink.other]\ntype = 'file'\ninput = '{input}'\npath = 'other.jsonl'")
}

#[test]
fn only_a_closed_window_drops_a_row_and_the_summary_says_how_to_keep_it() {
    let folder = disordered(&counting("1h", "", ""));
    assert!(!folder.run("run t.toml", 0).1.contains("late"));
    assert_eq!(delivered(&folder), (1_000, 1_000));

    let folder = disordered(&counting("10s", "", ""));
    let summary = folder.run("run t.toml", 1).1;
    assert_eq!(delivered(&folder), (900, 1_000));
    assert!(summary.contains("100 row(s) were late for `q`") && summary.contains("on_late = \"forward\""), "{summary}");
    assert!(
        summary.contains("q: dropped 100 late row(s), up to 24s") && summary.contains("max_delay = \"29s\""),
        "{summary}"
    );
    let folder = disordered(&counting("10s", "", "").replace("'5s'", "'29s'"));
    folder.run("run t.toml", 0);
    assert_eq!(delivered(&folder), (1_000, 1_000));
}

#[test]
fn a_late_row_of_over_has_the_names_of_its_input() {
    let file = counting("10s", "", &sink("q.late"));
    let windows = "window_start, count(*) AS n FROM TUMBLE(s, at, '10s') GROUP BY window_start";
    let file = file.replace(windows, "sum(n) OVER (ORDER BY at ROWS 2 PRECEDING) AS n FROM s");
    let folder = Folder::with(&[("t.toml", &file), ("in.jsonl", &lines([100, 101, 102, 70]))]);
    folder.run("run t.toml", 0);

    let late: serde_json::Value = serde_json::from_str(&folder.read("other.jsonl")).unwrap();
    assert_eq!(late["record"], r#"{"n":70,"at":"2026-01-31T08:01:10Z"}"#);
}

#[test]
fn late_rows_are_kept_until_a_rebuild_counts_them() {
    let file = counting("10s", "", "");
    let file = format!("{}[result.counts]\ninput = 'q'\nkeep = '7d'", file.split_once("[sink.").unwrap().0);
    let folder = disordered(&file);
    assert!(folder.run("run t.toml --state state", 0).1.contains("100 rejected record(s) are kept"));

    let listing = folder.run("rejected t --state state", 0).0;
    assert!(listing.contains("the row is late") && listing.contains("raise max_delay and rebuild"), "{listing}");
    assert_eq!(folder.run("rejected t --state state --print", 0).0.lines().count(), 100);

    folder.write("t.toml", &file.replace("'5s'", "'29s'"));
    assert!(!folder.run("run t.toml --state state --rebuild", 0).1.contains("are kept"));
}

#[test]
fn a_written_on_late_drops_late_rows() {
    for line in ["run t.toml", "run t.toml --state state"] {
        let folder = disordered(&counting("10s", ", on_late = 'forward'", ""));
        let summary = folder.run(line, 0).1;
        assert!(summary.contains("dropped 100 late row(s)") && !summary.contains("are kept"), "{summary}");
    }
}

#[test]
fn a_query_with_late_rows_fails() {
    let file = "name = 't'\n[spout.s]\ntype = 'file'\npath = 'in.jsonl'\nfollow = true\n\
                fields = { n = 'int', at = 'timestamp' }\nevent_time = { field = 'at', max_delay = '5s' }\n\
                [sink.out]\ntype = 'stdout'\ninput = 's'";
    let folder = disordered(file);
    let sql = "SELECT count(*) AS n FROM TUMBLE(s, at, '10s') GROUP BY window_start";

    let output = folder.command("sql --with t.toml --for 3s").arg(sql).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && error.contains("row(s) were late"), "{error}");
}

#[test]
fn late_rows_go_to_the_stream_that_is_read_or_stop_the_run() {
    for (time_keys, input, archived) in
        [(", on_late = 'fail'", "q.late", 1_000), ("", "q.rejected", 1_000), ("", "s.late", 900)]
    {
        let folder = disordered(&counting("10s", time_keys, &sink(input)));
        assert!(!folder.run("run t.toml", 0).1.contains("warning"), "{input}");
        assert_eq!((delivered(&folder), folder.read("other.jsonl").lines().count()), ((900, archived), 100));
    }
    let error = disordered(&counting("10s", ", on_late = 'fail'", "")).run("run t.toml", 1).1;
    assert!(error.contains("2026-01-31T08:01:19Z is late") && error.contains("max_delay = \"29s\""), "{error}");
    let summary = disordered(&counting("1h", ", on_late = 'divert'", "")).run("run t.toml", 0).1;
    assert!(summary.contains("s: dropped 100 late row(s)"), "{summary}");
}

#[tokio::test]
async fn rows_after_a_stall_and_a_restart_are_counted() {
    let file = counting("2s", ", idle_after = '200ms'", "follow = true").replace("'5s'", "'0s'");
    let folder = Folder::with(&[("t.toml", &file), ("in.jsonl", &lines([0, 1, 1, 1]))]);
    assert!(folder.run("check t.toml", 0).0.contains("for the new rows alone"));
    for (appended, expected) in [(vec![], 4), (vec![1, 2, 3], 7)] {
        folder.append("in.jsonl", &lines(appended));
        let _run = Running(folder.command("run t.toml --state state").stderr(Stdio::null()).spawn().unwrap());
        let is_complete = || Some(delivered(&folder).0).filter(|rows| *rows == expected).ok_or("rows are missing");
        until("idleness has closed the windows", Duration::from_secs(60), || async { is_complete() }).await;
    }
}

#[test]
fn a_query_gives_event_time_to_log_lines_and_to_the_elements_of_an_array() {
    let file = |spout: &str, sql: &str| {
        format!(
            "name = 't'\n[spout.s]\ntype = 'file'\n{spout}\n\
             [bolt.timed]\nsql = '''{sql}'''\nevent_time = {{ field = 'at', max_delay = '5s' }}\n\
             [bolt.q]\nsql = \"SELECT count(*) AS n FROM TUMBLE(timed, at, '1m') GROUP BY window_start\"\n\
             [sink.out]\ntype = 'stdout'\ninput = 'q'\n"
        )
    };
    let log = |minutes: std::ops::Range<i64>| {
        Vec::from_iter(minutes.flat_map(|at| [200, 500, 503].map(|code| format!("2026-03-04T10:{at:02}:05Z {code}\n"))))
            .concat()
    };
    let sql = "SELECT CAST(split_part(line, ' ', 1) AS timestamp) AS at FROM s WHERE line LIKE '% 5__'";
    let logs = file("path = 'access.log*'\nformat = 'text'\nfields = { line = 'text' }\nparallelism = 1", sql);
    // The newer file is read first.
    let folder = Folder::with(&[("t.toml", &logs), ("access.log", &log(10..20)), ("access.log.1", &log(0..10))]);
    assert_eq!(column(&folder.run("run t.toml", 0).0, "n"), [2; 20]);
    folder.append("access.log", &log(0..1));
    assert!(folder.run("run t.toml", 1).1.contains("dropped 2 late row(s)"));

    let sql = "SELECT CAST(t AS timestamp) AS at FROM s CROSS JOIN UNNEST(times::text[]) AS t";
    folder.write("t.toml", &file("path = 'in.jsonl'\nfields = { times = 'json' }", sql));
    folder.write("in.jsonl", r#"{"times":["2026-03-04T10:01:10Z","2026-03-04T10:00:05Z","2026-03-04T10:01:20Z"]}"#);
    assert_eq!(column(&folder.run("run t.toml", 0).0, "n"), [1, 2]);
}

#[test]
fn a_row_can_get_its_arrival_time() {
    let run = |keys: &str, sql: &str| {
        let file = format!(
            "name = 't'\n[spout.s]\ntype = 'file'\npath = 'in.jsonl'\nfields = {{ n = 'int' }}\n{keys}\n\
             [bolt.q]\nsql = \"{sql}\"\n[sink.out]\ntype = 'stdout'\ninput = 'q'\n"
        );
        Folder::with(&[("t.toml", &file), ("in.jsonl", &lines(1..4))]).run("run t.toml", 0).0
    };
    let rows = run("", "SELECT *, proctime() FROM s WHERE n > 2 AND proctime() > TIMESTAMP '2026-01-01 00:00:00'");
    assert!(rows.starts_with("{\"n\":3,\"proctime\":\"2") && rows.lines().count() == 1, "{rows}");
    let keys = "arrival_column = 'arrived'\nevent_time = { field = 'arrived', max_delay = '0s' }";
    let sums = run(keys, "SELECT sum(n) AS n FROM TUMBLE(s, proctime(), '1h') WHERE n > 1 GROUP BY window_end");
    assert_eq!(column(&sums, "n").into_iter().sum::<i64>(), 5);
}
