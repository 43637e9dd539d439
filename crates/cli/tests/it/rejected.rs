//! `squall rejected` with the state folder of a local run.

use std::process::Stdio;

use serde_json::Value;
use squall_test_servers::wait_for;

use crate::pipeline::{Folder, Running, column};

const RUN: &str = "run p.toml --state state";

fn pipeline(source: &str, rest: &str) -> String {
    format!("name = 'p'\nsource.pay = {{ type = 'file', {source} }}\n{rest}\n")
}

/// A pipeline that copies payments whose amount has this type.
fn copying(path: &str, amount: &str, rest: &str) -> String {
    let source = format!("path = '{path}', fields = {{ id = 'int', amount = '{amount}' }}");
    pipeline(&source, &format!("sink.out = {{ type = 'file', input = 'pay', path = 'out.jsonl' }}\n{rest}"))
}

fn payments(ids: std::ops::Range<i64>, amount: &str) -> String {
    ids.map(|id| format!("{{\"id\":{id},\"amount\":{amount}}}\n")).collect()
}

fn listing(folder: &Folder) -> Value {
    serde_json::from_str(&folder.run("-o json rejected p --state state", 0).0).unwrap()
}

fn written(folder: &Folder) -> Vec<i64> {
    let mut ids = column(&folder.read("out.jsonl"), "id");
    ids.sort_unstable();
    ids
}

#[test]
fn a_record_is_kept_and_resent_once_after_an_edit() {
    let input = payments(0..2, "1") + &payments(2..202, "2.5") + "{\"id\":\n";
    let folder = Folder::with(&[("in.jsonl", &input), ("p.toml", &copying("in.jsonl", "int", ""))]);
    assert!(folder.run(RUN, 0).1.contains("201 rejected record(s) are kept"));

    let causes = listing(&folder)["components"][0]["causes"].clone();
    assert_eq!([&causes[0]["records"], &causes[1]["records"]], [200, 1]);
    let table = folder.run("rejected p --state state", 0).0;
    assert!(table.contains("pay") && table.contains("field `amount`"), "{table}");
    let printed = folder.run("rejected p --state state --print", 0).0;
    let first: Value = serde_json::from_str(printed.lines().next().unwrap()).unwrap();
    assert_eq!([&first["record"], &first["position"]], ["{\"id\":2,\"amount\":2.5}", "in.jsonl:3"]);

    // Without the edit, the records are only rejected again.
    folder.run("rejected p --state state --resend", 0);
    folder.run(RUN, 0);
    assert_eq!((listing(&folder)["records"].as_u64(), written(&folder)), (Some(201), vec![0, 1]));

    folder.write("p.toml", &copying("in.jsonl", "float", ""));
    folder.run("rejected p --state state --resend", 0);
    for _ in 0..2 {
        folder.run(RUN, 0);
        assert_eq!((listing(&folder)["records"].as_u64(), written(&folder)), (Some(1), Vec::from_iter(0..202)));
    }

    assert!(folder.run("rejected p --state state --discard --component pai", 1).1.contains("\"pai\""));
    assert!(folder.run("rejected q --state state", 1).1.contains("belongs to topology \"p\""));
    assert_eq!(folder.run("rejected p --state state --discard", 0).0, "discarded 1 record(s)\n");
    assert_eq!(folder.run(RUN, 0).1.matches("kept").count(), 0);
}

#[test]
fn a_savepoint_carries_the_records_to_another_folder() {
    let file = |amount| copying("in.jsonl", amount, "").replace("'out.jsonl'", "'out.jsonl', if_exists = 'append'");
    let folder =
        Folder::with(&[("in.jsonl", &(payments(0..1, "1") + &payments(1..3, "2.5"))), ("p.toml", &file("int"))]);
    folder.run("run p.toml --state old", 0);
    folder.run("savepoint --state old --to saved", 0);

    for _ in 0..2 {
        folder.run(&format!("{RUN} --from saved"), 0);
        assert_eq!(listing(&folder)["records"], 2);
    }

    folder.write("p.toml", &file("float"));
    folder.run("rejected p --state state --resend", 0);
    folder.run(RUN, 0);
    assert_eq!((listing(&folder)["records"].as_u64(), written(&folder)), (Some(0), vec![0, 1, 2]));
}

#[test]
fn a_csv_record_is_resent_under_its_own_header_without_checkpoints() {
    let file = |amount| copying("in.csv", amount, "checkpoints.enabled = false");
    let folder = Folder::with(&[("in.csv", "amount;note;id\n1;a;1\n2.5;\"b;c\";2\n"), ("p.toml", &file("int"))]);
    folder.run(RUN, 0);

    folder.write("p.toml", &file("float"));
    folder.run("rejected p --state state --resend", 0);
    folder.run(RUN, 0);
    assert!(folder.read("out.jsonl").ends_with("{\"id\":2,\"amount\":2.5}\n"), "{}", folder.read("out.jsonl"));
    assert_eq!((listing(&folder)["records"].as_u64(), written(&folder)), (Some(0), vec![1, 2]));
}

#[test]
fn a_query_takes_its_row_again_unless_that_lacks_a_field() {
    let file = |select: &str| {
        let rest = format!(
            "bolt.q.sql = 'SELECT id, {select} FROM pay'\nsink.out = {{ type = 'file', input = 'q', path = 'out.jsonl' }}"
        );
        pipeline("path = 'in.jsonl', fields = { id = 'int', amount = 'int', note = 'text' }", &rest)
    };
    let input = payments(0..1, "5") + &payments(1..3, "0");
    let folder = Folder::with(&[("in.jsonl", &input), ("p.toml", &file("10 / amount AS x"))]);
    folder.run(RUN, 0);

    folder.write("p.toml", &file("length(note) AS x"));
    folder.run("rejected p --state state --resend", 0);
    folder.run(RUN, 0);
    let table = folder.run("rejected p --state state", 0).0;
    assert!(table.contains("q: 2 record(s) were not resent: it lacks the field `note`"), "{table}");

    folder.write("p.toml", &file("10 / nullif(amount, 0) AS x"));
    folder.run("rejected p --state state --resend", 0);
    folder.run(RUN, 0);
    assert_eq!((listing(&folder)["records"].as_u64(), written(&folder)), (Some(0), vec![0, 1, 2]));
}

#[test]
fn a_resent_row_has_an_unused_field_that_the_source_has_checked() {
    let file = |select: &str| {
        let rest = format!(
            "bolt.q.sql = 'SELECT {select} FROM pay'\nsink.out = {{ type = 'file', input = 'q', path = 'out.jsonl' }}"
        );
        pipeline("path = 'in.jsonl', fields = { id = 'int', amount = 'int' }", &rest)
    };
    let folder = Folder::with(&[("in.jsonl", &payments(1..3, "0")), ("p.toml", &file("10 / amount AS id"))]);
    folder.run(RUN, 0);

    folder.write("p.toml", &file("id"));
    folder.run("rejected p --state state --resend", 0);
    folder.run(RUN, 0);
    assert_eq!((listing(&folder)["records"].as_u64(), written(&folder)), (Some(0), vec![1, 2]));
}

#[test]
fn nothing_is_kept_of_records_that_are_read_or_skipped() {
    let read = copying("in.jsonl", "int", "sink.bad = { type = 'stdout', input = 'pay.rejected' }");
    let skipped = copying("in.jsonl", "int", "")
        .replace("type = 'file', path = 'in", "on_error = 'skip', type = 'file', path = 'in");

    for file in [read, skipped] {
        let folder = Folder::with(&[("in.jsonl", &payments(0..3, "2.5")), ("p.toml", &file)]);
        folder.run(RUN, 0);
        assert_eq!(listing(&folder)["records"], 0, "{file}");
    }
}

#[test]
fn kills_change_no_count_and_a_rebuild_replaces_the_records() {
    let file = |amount: &str| {
        let source =
            format!("path = 'in.jsonl', follow = true, rate = 2000, fields = {{ id = 'int', amount = '{amount}' }}");
        let rest =
            "bolt.q.sql = 'SELECT count(*) AS n FROM pay'\nresult.counted.input = 'q'\ncheckpoints.interval = '100ms'";
        pipeline(&source, rest)
    };
    let folder = Folder::with(&[("in.jsonl", &(payments(0..3_000, "2.5") + "bad\n")), ("p.toml", &file("int"))]);
    std::fs::create_dir(folder.path("state")).unwrap();
    assert!(folder.run("rejected p --state state", 1).1.contains("is not the state folder of a run"));
    folder.write("state/lock", "");
    let run_until = |line: &str, condition: &dyn Fn(u64) -> bool| {
        let _killed = Running(folder.command(line).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        wait_for("the records", || {
            let records = listing(&folder)["records"].as_u64().unwrap();
            if condition(records) { Ok(()) } else { Err(format!("{records} records")) }
        });
    };

    for least in [500, 1_200, 2_000, 3_001] {
        run_until(RUN, &|records| records >= least);
    }
    let printed = folder.run("rejected p --state state --print", 0).0;
    let position = |line| serde_json::from_str::<Value>(line).unwrap()["position"].to_string();
    let positions = std::collections::BTreeSet::from_iter(printed.lines().map(position));
    assert_eq!((printed.lines().count(), positions.len()), (3_001, 3_001));

    folder.write("p.toml", &file("float"));
    run_until(&format!("{RUN} --rebuild"), &|records| records == 1);
}

#[test]
fn a_full_store_stops_a_file_and_loses_none_of_it() {
    let file = |amount: &str| {
        let file = copying("in.jsonl", amount, "state.max_rejected = '10KiB'");
        file.replace("path = 'in.jsonl'", "path = 'in.jsonl', max_record_size = '1KiB'")
    };
    let padded = |id| format!("{{\"id\":{id},\"amount\":2.5,\"pad\":\"{}\"}}\n", "x".repeat(900));
    let input = String::from_iter((0..6_000).map(padded));
    let folder = Folder::with(&[("in.jsonl", &input), ("p.toml", &file("int"))]);

    assert!(folder.run(RUN, 1).1.contains("the store of rejected records is full"));
    let kept = listing(&folder)["records"].as_u64().unwrap();
    assert!((1..6_000).contains(&kept), "{kept}");

    folder.write("p.toml", &file("float"));
    folder.run("rejected p --state state --resend", 0);
    folder.run(RUN, 0);
    assert_eq!((listing(&folder)["records"].as_u64(), written(&folder)), (Some(0), Vec::from_iter(0..6_000)));
}

#[test]
fn a_full_store_counts_the_records_of_a_source_that_cannot_wait() {
    let file = "name = 'p'\nsource.pay = { type = 'stdin', fields = { id = 'int', amount = 'int' } }\n\
        sink.out = { type = 'stdout', input = 'pay' }\nstate.max_rejected = '1KiB'";
    let folder = Folder::with(&[("in.jsonl", &(payments(0..100, "2.5") + &payments(100..101, "1"))), ("p.toml", file)]);

    let output = folder.command(RUN).stdin(std::fs::File::open(folder.path("in.jsonl")).unwrap()).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && stderr.contains("SQ8048"), "{stderr}");
    assert_eq!(column(&String::from_utf8(output.stdout).unwrap(), "id"), [100]);

    let counts = listing(&folder)["components"][0].clone();
    let [kept, lost] = ["records", "not_kept"].map(|name| counts[name].as_u64().unwrap());
    assert!(kept > 0 && lost > 0 && kept + lost == 100, "{counts}");

    folder.run(RUN, 1);
    assert_eq!(folder.run("accept-loss p --state state", 0).0, format!("accepted the loss of {lost} record(s)\n"));
    folder.run(RUN, 0);
}
