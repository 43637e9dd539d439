//! Patterns, positions, rotation and truncation.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::time::Duration;

use serde_json::json;
use squall::{EventTime, SourceSettings};
use squall_connectors::stdio::StdinOptions;
use squall_formats::{DecodeOptions, Fields, Format};
use squall_test_servers::wait_for;

use super::support::{Running, Scratch};

fn numbers(range: std::ops::Range<u32>) -> String {
    range.map(|n| format!("{n}\n")).collect()
}

#[test]
fn a_pattern_is_read_in_name_order_whatever_the_compression() {
    let (scratch, mut gzip) = (Scratch::new(), Vec::new());
    let text = numbers(20_000..30_000);
    flate2::read::GzEncoder::new(text.as_bytes(), flate2::Compression::fast()).read_to_end(&mut gzip).unwrap();
    scratch.write("in/c.zst", zstd::encode_all(&b"no final newline"[..], 1).unwrap());
    scratch.write("in/b/deep.gz", gzip);
    scratch.write("in/a", numbers(0..20_000));
    scratch.write("in/empty", "");
    scratch.write("in/.unfinished", "hidden\n");
    let expected = numbers(0..30_000) + "no final newline\n";
    for _ in 0..2 {
        scratch.copy("in/**/*", false).finish();
        assert!(scratch.read("out") == expected);
    }
}

#[test]
fn a_folder_or_a_name_with_brackets_needs_no_escaping() {
    for path in ["in[1]", "in[1]/a[2]"] {
        let scratch = Scratch::new();
        scratch.write("in[1]/a[2]", "x\n");
        scratch.copy(path, false).finish();
        assert_eq!(scratch.read("out"), "x\n");
    }
}

#[test]
fn wildcards_skip_names_that_start_with_an_underscore() {
    let expected = [("_in", "data\n"), ("_in/**/*", "data\n"), ("_in/_*", "marker\n"), ("_in/_SUCCESS", "marker\n")];
    for (path, expected) in expected {
        let scratch = Scratch::new();
        scratch.write("_in/part_0", "data\n");
        scratch.write("_in/_SUCCESS", "marker\n");
        scratch.write("_in/_temporary/part_1", "unfinished\n");
        scratch.copy(path, false).finish();
        assert_eq!(scratch.read("out"), expected, "{path}");
    }
}

#[test]
fn a_folder_of_csv_files_needs_a_format() {
    let scratch = Scratch::new();
    scratch.write("in/a.csv", "n\n1\n");
    let run = scratch.files(json!({ "path": "in", "fields": { "n": "int" } }), json!({ "path": "out" }));
    let fatal = run.wait().fatal().unwrap();
    assert!(fatal.contains("a.csv: this is a CSV file") && fatal.contains("format = \"csv\""), "{fatal}");
}

#[cfg(feature = "s3")]
#[test]
fn the_options_of_a_partitioned_parquet_folder_are_inferred() {
    let mut scratch = Scratch::new();
    scratch.resume = false;
    let row = r#"{"at":"2026-03-04T10:00:00Z","b":true,"f":0.5,"j":[1],"n":1,"raw":"AP8=","t":"007"}"#;
    scratch.write("in.jsonl", row);
    let mut fields =
        json!({ "at": "timestamp", "b": "bool", "f": "float", "j": "json", "n": "int", "raw": "bytes", "t": "text" });
    let lake = json!({ "path": "lake/", "format": "parquet", "partition": { "field": "at", "by": "day" } });
    scratch.files(json!({ "path": "in.jsonl", "fields": fields }), lake).finish();
    scratch.write("lake/_SUCCESS", "");
    let (path, sample) = squall_connectors::file::sample(scratch.path("lake").to_str().unwrap()).unwrap();
    fields["date"] = json!({ "type": "date", "folder": "date" });
    let row = row.replace('{', r#"{"date":"2026-03-04","#);
    assert_eq!(serde_json::to_value(&sample.options.fields).unwrap(), fields);
    let source = squall_connectors::file::FileSourceOptions::new(path, sample.options);
    scratch.start(&source, json!({ "path": "out" })).finish();
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&scratch.read("out")).unwrap(),
        row.parse::<serde_json::Value>().unwrap()
    );
}

#[test]
fn a_bounded_read_fails_without_usable_input() {
    let scratch = Scratch::new();
    scratch.write("events.log", "x\n");
    scratch.write("cut.gz", b"\x1F\x8B\x08\0");
    for (path, expected) in [("*.txt", "no file matches"), ("event.log", "\"events.log\"?"), ("cut.gz", "cannot read")]
    {
        let fatal = scratch.copy(path, false).wait().fatal().unwrap();
        assert!(fatal.contains(expected) && fatal.contains(path), "{fatal}");
    }
}

#[test]
fn rejected_records_keep_their_line_across_a_resume() {
    let scratch = Scratch::new();
    let run =
        || scratch.files(json!({ "path": "in.csv", "fields": { "n": "int" } }), json!({ "path": "out" })).finish();
    scratch.write("in.csv", "note;N\n\"a\nb\";1\n");
    run();
    scratch.append("in.csv", "c;two\nd;3\n");
    run();
    assert_eq!(scratch.read("out"), "{\"n\":1}\n{\"n\":3}\n");
    let rejected: serde_json::Value = serde_json::from_str(&scratch.read("rejected")).unwrap();
    assert_eq!(rejected["record"], "c;two");
    assert_eq!(rejected["position"], format!("{}:4", scratch.path("in.csv").display()));
}

#[test]
fn a_pipe_is_read_as_its_records_arrive() {
    let scratch = Scratch::new();
    let (reader, mut writer) = std::io::pipe().unwrap();
    let mut options = StdinOptions::new(DecodeOptions::new(Format::Text, Fields::new()));
    options.pipe = Some(format!("/dev/fd/{}", reader.as_raw_fd()).into());
    let run = scratch.start(&options, json!({ "path": "out", "format": "text" }));
    writer.write_all(b"a\nb").unwrap();
    scratch.expect("a\n");
    drop(writer);
    run.finish();
    assert_eq!(scratch.read("out"), "a\nb\n");
}

#[test]
fn a_huge_line_is_reported_and_the_next_is_read() {
    let scratch = Scratch::new();
    scratch.write("in", format!("a\n{}\nb\n", "x".repeat(1 << 20)));
    let source = json!({ "path": "in", "format": "text", "max_record_size": "4KiB" });
    scratch.files(source, json!({ "path": "out", "format": "text" })).finish();
    assert_eq!(scratch.read("out"), "a\nb\n");
    let rejected = scratch.read("rejected");
    assert!(rejected.contains("in:2") && rejected.contains("max_record_size") && rejected.len() < 2_000);
}

#[test]
fn another_file_with_the_same_first_lines_is_read_in_full() {
    let scratch = Scratch::new();
    let head = numbers(0..1_000);
    let (first, second) = (format!("{head}old\n"), format!("{head}new\nmore\n"));
    scratch.write("in", &first);
    scratch.copy("in", false).finish();
    scratch.write("new", &second);
    scratch.rename("new", "in");
    scratch.copy("in", false).finish();
    assert_eq!(scratch.read("out"), first + &second);
}

#[test]
fn a_file_that_is_replaced_by_a_longer_copy_is_continued() {
    for step in [10, 1_000] {
        let scratch = Scratch::new();
        // Each version ends inside a line.
        let replace = |version: u32| {
            scratch.write(".copy", format!("{}{}", numbers(0..version * step), &(version * step).to_string()[..1]));
            scratch.rename(".copy", "in");
        };
        replace(1);
        let run = scratch.copy("in", true);
        for version in [1, 2, 2, 3] {
            replace(version);
            scratch.expect(&numbers(0..version * step));
        }
        // `cp` empties the file first.
        scratch.write("in", numbers(0..4 * step));
        scratch.expect(&numbers(0..4 * step));
        run.stop();
        replace(5);
        let run = scratch.copy("in", true);
        scratch.expect(&numbers(0..5 * step));
        run.stop();
    }
}

#[test]
fn a_last_line_is_not_read_again_when_it_gains_its_line_ending() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    for (name, start, rest) in [
        ("in.jsonl", b"{\"n\":1}".to_vec(), b"\n{\"n\":2}\n".to_vec()),
        ("in.csv", b"n\r\n1".to_vec(), b"\r\n2\r\n".to_vec()),
        ("in.csv", utf16("\u{feff}n\n1"), utf16("\n2\n")),
    ] {
        for follow in [false, true] {
            let scratch = Scratch::new();
            let run = |follow| {
                scratch.files(
                    json!({ "path": name, "follow": follow, "fields": { "n": "int" } }),
                    json!({ "path": "out" }),
                )
            };
            scratch.write(name, &start);
            run(false).finish();
            let following = follow.then(|| run(true));
            File::options().append(true).open(scratch.path(name)).unwrap().write_all(&rest).unwrap();
            if !follow {
                run(false).finish();
            }
            scratch.expect("{\"n\":1}\n{\"n\":2}\n");
            following.into_iter().for_each(Running::stop);
            assert_eq!(scratch.read("rejected"), "");
        }
    }
}

#[test]
fn a_followed_csv_file_may_get_its_header_in_pieces() {
    let scratch = Scratch::new();
    scratch.write("in/a.csv", "");
    scratch.write("in/b.csv", "n\n");
    let run = scratch
        .files(json!({ "path": "in/*.csv", "follow": true, "fields": { "n": "int" } }), json!({ "path": "out" }));
    let mut expected = String::new();
    for piece in ["\u{feff}", "not", "e;\"", "n\"", "\r", "\n", "a,b;"] {
        scratch.append("in/a.csv", piece);
        // Files take turns, so two rows of the other file show that the source has looked at this piece.
        for _ in 0..2 {
            scratch.append("in/b.csv", "0\n");
            expected += "{\"n\":0}\n";
            scratch.expect(&expected);
        }
    }
    scratch.append("in/a.csv", "7\r\n");
    scratch.expect(&(expected + "{\"n\":7}\n"));
    run.stop();
    assert_eq!(scratch.read("rejected"), "");
}

#[test]
fn a_reused_inode_or_a_shorter_file_is_read_from_the_start() {
    let scratch = Scratch::new();
    let contents = ["old\n".to_owned(), numbers(0..2_000), numbers(0..1_000)];
    for content in &contents {
        // Writing in place keeps the inode.
        scratch.write("in", content);
        scratch.copy("in", false).finish();
    }
    assert_eq!(scratch.read("out"), contents.concat());
}

#[test]
fn following_waits_for_the_end_of_a_line() {
    let scratch = Scratch::new();
    let run = scratch.copy("in/*", true);
    // At this length the source waits for minutes, so a slow machine cannot end the wait.
    scratch.write("in/a", format!("one\n{}tw", "\n".repeat(4_090)));
    scratch.expect("one\n");
    // A file that appears later shows that the source has looked at the half line again.
    scratch.write("in/b", "other\n");
    scratch.expect("one\nother\n");
    run.stop();
    let run = scratch.copy("in/*", true);
    scratch.append("in/a", "o\n");
    scratch.expect("one\nother\ntwo\n");
    run.stop();
}

#[test]
fn a_renamed_or_deleted_file_is_drained_before_its_successor() {
    for delete in [false, true] {
        let scratch = Scratch::new();
        scratch.write("in", "same\n");
        let mut writer = File::options().append(true).open(scratch.path("in")).unwrap();
        let run = scratch.copy("in", true);
        scratch.expect("same\n");
        if delete {
            fs::remove_file(scratch.path("in")).unwrap();
        } else {
            scratch.rename("in", "in.1");
        }
        scratch.write("in", "");
        writer.write_all(b"late\nunterminated").unwrap();
        scratch.append("in", "same\nnew\n");
        scratch.expect("same\nlate\nunterminated\nsame\nnew\n");
        run.stop();
    }
}

#[test]
fn a_file_rotated_while_stopped_is_drained() {
    let scratch = Scratch::new();
    scratch.write("in", "a\n");
    let run = scratch.copy("in", true);
    scratch.expect("a\n");
    run.stop();
    scratch.append("in", "b\n");
    scratch.rename("in", "in.1");
    scratch.write("in", "c\n");
    let run = scratch.copy("in", true);
    scratch.expect("a\nb\nc\n");
    run.stop();
}

#[test]
fn a_pattern_that_matches_rotated_names_repeats_nothing() {
    let scratch = Scratch::new();
    scratch.write("in/log", "a\n");
    let run = scratch.copy("in/log*", true);
    scratch.expect("a\n");
    scratch.rename("in/log", "in/log.1");
    scratch.write("in/log", "b\n");
    scratch.expect("a\nb\n");
    scratch.append("in/log.1", "c\n");
    scratch.expect("a\nb\nc\n");
    run.stop();
    scratch.rename("in/log.1", "in/log.2");
    scratch.rename("in/log", "in/log.1");
    scratch.write("in/log", "d\n");
    let run = scratch.copy("in/log*", true);
    scratch.expect("a\nb\nc\nd\n");
    scratch.append("in/log.1", "e\n");
    scratch.expect("a\nb\nc\nd\ne\n");
    scratch.append("in/log.2", "f\n");
    scratch.expect("a\nb\nc\nd\ne\nf\n");
    run.stop();
}

#[test]
fn a_followed_file_is_read_again_after_truncation() {
    let scratch = Scratch::new();
    scratch.write("in", "first\n");
    let run = scratch.copy("in", true);
    scratch.expect("first\n");
    scratch.write("in", "x\n");
    scratch.expect("first\nx\n");
    scratch.write("in", "longer than before\n");
    scratch.expect("first\nx\nlonger than before\n");
    run.stop();
}

#[test]
fn more_files_are_followed_than_are_kept_open() {
    let scratch = Scratch::new();
    (0..200).for_each(|n| scratch.write(&format!("in/{n}"), format!("{n}\n")));
    let run = scratch.copy("in", true);
    let lines =
        |count| wait_for("all lines", || (scratch.read("out").lines().count() >= count).then_some(()).ok_or(""));
    lines(200);
    (0..200).for_each(|n| scratch.append(&format!("in/{n}"), &format!("{}\n", n + 200)));
    lines(400);
    run.stop();
    let mut found: Vec<u32> = scratch.read("out").lines().map(|line| line.parse().unwrap()).collect();
    found.sort_unstable();
    assert!(found.into_iter().eq(0..400));
}

#[test]
fn files_that_are_far_apart_in_event_time_are_all_read() {
    let mut scratch = Scratch::new();
    scratch.settings = SourceSettings::default().event_time(EventTime::new("at", Duration::ZERO));
    for file in 0..3 {
        let lines = (0..10_000).map(|n| format!("{{\"at\":{}}}\n", (2 - file) * 10_000_000 + n * 60));
        scratch.write(&format!("in/{file}"), lines.collect::<String>());
    }
    let source = json!({ "path": "in/", "fields": { "at": { "type": "timestamp", "unit": "s" } } });
    scratch.files(source, json!({ "path": "out" })).finish();
    assert_eq!(scratch.read("out").lines().count(), 30_000);
}

#[test]
fn a_half_written_last_line_is_read_again_when_the_file_grows() {
    let scratch = Scratch::new();
    let run =
        || scratch.files(json!({ "path": "in.csv", "fields": { "n": "int" } }), json!({ "path": "out" })).finish();
    scratch.write("in.csv", "k,n\nx,1\ny,12");
    run();
    run();
    assert_eq!(scratch.read("out"), "{\"n\":1}\n{\"n\":12}\n");
    scratch.append("in.csv", "345\n");
    run();
    run();
    assert_eq!(scratch.read("out"), "{\"n\":1}\n{\"n\":12}\n{\"n\":12345}\n");
    assert_eq!(scratch.read("rejected"), "");
}

#[test]
fn dots_and_repeated_slashes_do_not_change_the_saved_position() {
    let scratch = Scratch::new();
    scratch.write("in/a", "x\n");
    for path in ["in/a", "./in//a", "in/./*", "./in/"] {
        scratch.copy(path, false).finish();
        assert_eq!(scratch.read("out"), "x\n", "{path}");
    }
}

/// Returns `true` if this process has the file open.
#[cfg(target_os = "linux")]
fn is_open(path: &std::path::Path) -> bool {
    let path = path.canonicalize().expect("an existing file");
    let mut descriptors = fs::read_dir("/proc/self/fd").expect("a list of descriptors").flatten();
    descriptors.any(|entry| fs::read_link(entry.path()).is_ok_and(|target| target == path))
}

#[test]
#[cfg(target_os = "linux")]
fn files_that_rotate_under_back_pressure_are_all_read() {
    let scratch = Scratch::new();
    // The sink cannot write while its file is locked, and the input is larger than the queues before the sink.
    let lock = File::create(scratch.path("out")).unwrap();
    lock.lock().unwrap();
    let first = format!("{}\n", "x".repeat(16 << 10)).repeat(6 << 10);
    scratch.write("in", &first);
    let run = scratch.copy("in", true);
    for next in ["b\n", "c\n", "d\n"] {
        wait_for("the source to open the file", || is_open(&scratch.path("in")).then_some(()).ok_or("closed"));
        scratch.write("new", next);
        scratch.rename("new", "in");
    }
    drop(lock);
    let length = || fs::metadata(scratch.path("out")).unwrap().len();
    wait_for("all rows", || (length() >= first.len() as u64 + 6).then_some(()).ok_or("short"));
    run.stop();
    assert!(scratch.read("out").strip_prefix(&first) == Some("b\nc\nd\n"));
}

#[test]
fn an_ambiguous_decimal_stops_the_source_before_its_record() {
    let fields = json!({ "id": "int", "price": "decimal(10,2)" });
    let source =
        json!({ "type": "file", "path": "in.json", "format": "debezium-json", "fields": fields, "key": ["id"] });
    let mut job = crate::job::Job::reading(source);
    job.spec.checkpoints = true;
    job.spec.durable = true;
    job.feed("{\"op\":\"c\",\"after\":{\"id\":1,\"price\":\"1000\"}}\n");
    assert!(job.run().unwrap_err().contains("`decimal_encoding`"));

    job.spec.source["decimal_encoding"] = json!("string");
    job.run().unwrap();
    assert_eq!(job.rows()[0]["price"].as_f64(), Some(1_000.0));
}

#[test]
fn a_new_field_needs_a_column_only_in_files_with_unread_rows() {
    let scratch = Scratch::new();
    let run = |fields| scratch.files(json!({ "path": "*.csv", "fields": fields }), json!({ "path": "out" }));
    scratch.write("a.csv", "n\n1\n");
    run(json!({ "n": "int" })).finish();

    scratch.write("b.csv", "n,v\n2,5\n");
    run(json!({ "n": "int", "v": "int" })).finish();
    assert_eq!(scratch.read("out"), "{\"n\":1}\n{\"n\":2,\"v\":5}\n");

    scratch.append("a.csv", "3\n");
    let outcome = run(json!({ "n": "int", "v": "int" })).wait();
    let error = format!("{:?}", outcome.fatal());
    assert!(error.contains("a.csv: there is no column for the field `v`"), "{error}");
}
