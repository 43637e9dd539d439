//! Existing files, torn tails and rolled folders.

use std::fs::File;

use serde_json::{Value as Json, json};
use squall::{Column, DataType};
use squall_connectors::file::FileSinkOptions;
use squall_connectors::registry::SinkConnector;
use squall_test_servers::wait_for;

use super::support::{Running, Scratch};

fn write(scratch: &Scratch, sink: Json) -> Running {
    scratch.files(json!({ "path": "in", "format": "text" }), sink)
}

#[test]
fn an_existing_file_is_changed_only_on_request() {
    let mut scratch = Scratch::new();
    scratch.resume = false;
    scratch.write("in", "new\n");
    scratch.write("out.csv", "line\nunterminated");
    let fatal = write(&scratch, json!({ "path": "out.csv" })).wait().fatal().unwrap();
    assert!(fatal.contains("already exists") && fatal.contains("`if_exists`"), "{fatal}");
    assert_eq!(scratch.read("out.csv"), "line\nunterminated");
    write(&scratch, json!({ "path": "out.csv", "if_exists": "append" })).finish();
    assert_eq!(scratch.read("out.csv"), "line\nunterminated\nnew\n");
    write(&scratch, json!({ "path": "out.csv", "if_exists": "overwrite" })).finish();
    assert_eq!(scratch.read("out.csv"), "line\nnew\n");
    scratch.write("out.csv", "lines,other\n");
    let fatal = write(&scratch, json!({ "path": "out.csv", "if_exists": "append" })).wait().fatal().unwrap();
    assert!(fatal.contains("header"), "{fatal}");
}

#[test]
fn a_resumed_sink_cuts_a_torn_tail_and_continues() {
    let cases = [
        ("new/out.jsonl", "{\"line\":\"to", "{\"line\":\"a\"}\n{\"line\":\"b\"}\n"),
        ("out.csv", "\"torn\n\"\"inside\n", "line\na\nb\n"),
    ];
    for (path, torn, expected) in cases {
        let (scratch, sink) = (Scratch::new(), json!({ "path": path, "if_exists": "overwrite" }));
        scratch.write("in", "a\n");
        write(&scratch, sink.clone()).finish();
        scratch.append(path, torn);
        scratch.append("in", "b\n");
        write(&scratch, sink).finish();
        assert_eq!(scratch.read(path), expected);
    }
}

#[test]
fn a_resumed_sink_refuses_a_file_that_replaced_its_own() {
    let scratch = Scratch::new();
    scratch.write("in", "a\n");
    scratch.copy("in", false).finish();
    scratch.write("other", "precious");
    scratch.rename("other", "out");
    assert!(scratch.copy("in", false).wait().fatal().unwrap().contains("already exists"));
    assert_eq!(scratch.read("out"), "precious");
}

#[test]
fn an_empty_run_writes_the_header() {
    let scratch = Scratch::new();
    scratch.write("in", "");
    write(&scratch, json!({ "path": "out.csv" })).finish();
    assert_eq!(scratch.read("out.csv"), "line\n");
}

#[test]
fn a_wrong_path_ends_the_run() {
    let scratch = Scratch::new();
    scratch.write("in", "a\n");
    scratch.write("folder/file", "");
    for (path, expected) in [("folder", "end `path` with `/`"), ("in/out", "change `path`"), ("in/", "change `path`")] {
        let fatal = write(&scratch, json!({ "path": path })).wait().fatal().unwrap();
        assert!(fatal.contains(expected), "{fatal}");
    }
}

#[test]
fn a_file_in_a_folder_has_a_dot_until_it_is_finished() {
    let scratch = Scratch::new();
    scratch.write("in", "../../escape\n");
    let source = json!({ "path": "in", "format": "text", "follow": true });
    let run = scratch.files(source, json!({ "path": "parts/", "format": "csv" }));
    let written = |name: &String| scratch.read(&format!("parts/{name}")) == "line\n../../escape\n";
    let name = wait_for("a file", || scratch.list("parts").into_iter().find(written).ok_or("none"));
    assert!(name.starts_with(".part-") && name.ends_with(".csv") && !name.contains("escape"), "{name}");
    run.stop();
    assert_eq!(scratch.list("parts"), [&name[1..]]);
}

#[test]
fn files_roll_by_size_or_age_without_further_rows() {
    for (key, limit) in [("roll_size", "1B"), ("roll_interval", "10ms")] {
        let scratch = Scratch::new();
        scratch.write("in", "");
        let source = json!({ "path": "in", "format": "text", "follow": true });
        let run = scratch.files(source, json!({ "path": "parts/", "format": "csv", key: limit }));
        let finished = || scratch.list("parts").into_iter().filter(|name| name.starts_with("part-"));
        for (count, line) in [(1, "a\n"), (2, "b\n")] {
            scratch.append("in", line);
            wait_for("a finished file", || (finished().count() == count).then_some(()).ok_or("none"));
        }
        run.stop();
        let contents: Vec<String> = finished().map(|name| scratch.read(&format!("parts/{name}"))).collect();
        assert_eq!(contents, ["line\na\n", "line\nb\n"]);
    }
}

#[test]
fn files_left_by_a_crash_are_finished_and_others_are_left_alone() {
    let scratch = Scratch::new();
    let [crashed, empty, live] = [1, 2, 3].map(|n| format!(".part-20260101T000000.000000Z-0-{n}.txt"));
    scratch.write("in", "");
    scratch.write(&format!("parts/{crashed}"), "acked\nto");
    scratch.write(&format!("parts/{empty}"), "to");
    scratch.write(&format!("parts/{live}"), "in progr");
    scratch.write("parts/.part-notes.txt", "mine");
    let writer = File::open(scratch.path(&format!("parts/{live}"))).unwrap();
    writer.lock().unwrap();
    write(&scratch, json!({ "path": "parts/" })).finish();
    assert_eq!(scratch.list("parts"), [&live, ".part-notes.txt", &crashed[1..]]);
    assert_eq!(scratch.read(&format!("parts/{}", &crashed[1..])), "acked\n");
    assert_eq!(scratch.read(&format!("parts/{live}")), "in progr");
}

#[test]
fn options_that_would_have_no_effect_are_refused() {
    let keys = |options: Json| {
        let options: FileSinkOptions = serde_json::from_value(options).unwrap();
        let columns = [Column::new("a", DataType::Int), Column::new("b", DataType::Int)];
        options.check(&columns).into_iter().map(|error| error.key).collect::<Vec<_>>()
    };
    assert_eq!(keys(json!({ "path": "a.gz", "roll_size": 1, "format": "text" })), ["path", "roll_size", "format"]);
    assert_eq!(keys(json!({ "path": "a/", "if_exists": "append", "delimiter": ";" })), ["if_exists", "delimiter"]);
}

#[test]
fn overwrite_keeps_the_old_content_until_there_is_a_result() {
    let (scratch, sink) = (Scratch::new(), json!({ "path": "out.csv", "if_exists": "overwrite" }));
    scratch.write("out.csv", "line\nold\n");
    assert!(write(&scratch, sink.clone()).wait().fatal().unwrap().contains("no file matches"));
    assert_eq!(scratch.read("out.csv"), "line\nold\n");
    scratch.write("in", "");
    let _ = std::fs::remove_file(scratch.path("rejected"));
    let run = scratch.files(json!({ "path": "in", "format": "text", "follow": true }), sink.clone());
    wait_for("the run to start", || scratch.path("rejected").exists().then_some(()).ok_or("no sink"));
    run.stop();
    assert_eq!(scratch.read("out.csv"), "line\nold\n");
    write(&scratch, sink).finish();
    assert_eq!(scratch.read("out.csv"), "line\n");
}

#[test]
fn an_idle_sink_does_not_block_another_version() {
    let mut scratch = Scratch::new();
    scratch.resume = false;
    scratch.write("standby", "a\n");
    scratch.write("in", "b\n");
    let standby = scratch.copy("standby", true);
    scratch.expect("a\n");
    let active = write(&scratch, json!({ "path": "out", "format": "text", "if_exists": "append" }));
    scratch.expect("a\nb\n");
    active.finish();
    scratch.append("out", "torn");
    scratch.append("standby", "after the rollback\n");
    scratch.expect("a\nb\nafter the rollback\n");
    standby.stop();
}

#[test]
fn a_folder_refuses_an_older_copy_of_the_state() {
    use crate::job::{Job, id_lines};

    let mut job = Job::writing(json!({ "id": "int" }), json!({ "type": "file", "path": "out/" }));
    (job.spec.durable, job.spec.checkpoints) = (true, true);
    let copy = |from: std::path::PathBuf, to: std::path::PathBuf| {
        assert!(std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
    };
    job.feed(&id_lines(0..1));
    job.run().unwrap();
    copy(job.path("state"), job.path("state.old"));
    job.feed(&id_lines(1..2));
    job.run().unwrap();
    std::fs::remove_dir_all(job.path("state")).unwrap();
    copy(job.path("state.old"), job.path("state"));
    for _ in 0..2 {
        let error = job.run().unwrap_err();
        assert!(error.contains("SQ9011"), "{error}");
    }
    let pattern = job.path("out/part-*");
    let files =
        glob::glob(pattern.to_str().unwrap()).unwrap().map(|path| std::fs::read_to_string(path.unwrap()).unwrap());
    assert_eq!(files.collect::<String>(), id_lines(0..2));
}
