//! Input as people save it, damaged input, limits and positions.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::sync::Arc;

use serde_json::{Value as Json, json};
use squall::RecordBatch;
use squall_formats::{Reader, Step, read_all};

use crate::support::{decoder, drain, gzip, options, positions, read, read_in_pieces, rows, utf16};

const JSON: &str = "{\"id\":1,\"user_name\":\"Zoë\"}\n{\"id\":2,\"user_name\":\"a,{b\"}\n";
const CSV: &str = "id,user_name\n1,Zoë\n2,\"a,{b\"\n";
const ROWS: [&str; 2] = ["1,\"Zoë\"", "2,\"a,{b\""];

fn people(format: &str) -> Json {
    json!({ "format": format, "fields": { "id": "int", "user_name": "text" } })
}

fn with(mut options: Json, key: &str, value: Json) -> Json {
    options[key] = value;
    options
}

/// Returns the same text as different programs save it.
fn saved(text: &str) -> Vec<Vec<u8>> {
    let (first, rest) = text.as_bytes().split_at(9);
    vec![
        text.into(),
        format!("\u{feff}{text}").into(),
        utf16(text, u16::to_le_bytes),
        utf16(text, u16::to_be_bytes),
        text.replace('\n', "\r\n").into(),
        text.replace('\n', "\r").into(),
        text.trim_end().into(),
        format!("\n{}", text.replace('\n', "\n \n\n")).into(),
        gzip(text.as_bytes()),
        [gzip(first), gzip(rest)].concat(),
        gzip(&utf16(text, u16::to_le_bytes)),
        zstd::encode_all(text.as_bytes(), 1).expect("in memory"),
    ]
}

#[track_caller]
fn assert_clean(options: Json, input: impl AsRef<[u8]>) {
    let (batch, shown) = (read(options, &input), String::from_utf8_lossy(input.as_ref()));
    assert_eq!(batch.rejected(), [], "{shown}");
    assert_eq!(rows(&batch), ROWS, "{shown}");
}

#[test]
fn half_a_character_at_the_end_rejects_the_last_record() {
    let mut input = utf16("id,user_name\n1,Zoë\n2,Zoë", u16::to_le_bytes);
    input.pop();

    let batch = read(people("csv"), &input);
    assert_eq!(rows(&batch), ROWS[..1]);
    assert_eq!(batch.rejected().len(), 1);
}

#[test]
fn encodings_line_endings_and_compression_give_the_same_rows() {
    saved(JSON).iter().for_each(|input| assert_clean(people("json"), input));
    saved(CSV).iter().for_each(|input| assert_clean(people("csv"), input));
    for input in saved("first line\n  second\n") {
        assert_eq!(rows(&read(json!({ "format": "text" }), input)), ["\"first line\"", "\"  second\""]);
    }
}

#[test]
fn json_layouts_give_the_same_rows() {
    let values: Vec<Json> = JSON.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let layouts = [
        serde_json::to_string(&values).unwrap(),
        serde_json::to_string_pretty(&values).unwrap(),
        format!("{:#}\n{:#}\n", values[0], values[1]),
        format!("[{}]\n[{}]\n", values[0], values[1]),
        JSON.replace('\n', ""),
        JSON.replace('\n', ",\n"),
        JSON.replace(",\"user", ",\n \"user"),
        JSON.replace(":1", ":\"1\"").replace("user_name", "user\\u005fname"),
    ];
    for layout in layouts {
        saved(&layout).iter().for_each(|input| assert_clean(people("json"), input));
    }
}

#[test]
fn csv_layouts_give_the_same_rows() {
    for input in [
        "id, user_name, x\n1, Zoë, \n2, \"a,{b\", \"y\nz\"\n",
        "id;user_name\n1;Zoë\n2;a,{b\n",
        "id\tuser_name\n1\tZoë\n2\ta,{b\n",
        "sep=|\nid|user_name\n1|Zoë\n2|a,{b\n",
        "Report, by id\n,\nid,user_name\n1,Zoë\n,\n2,\"a,{b\"\n",
        " User Name ,extra, ID \nZoë,x, 1 \n\"a,{b\",\"y\n\"\"z\",2\n",
        "\"id\",\"user_name\",\n\"1\",\"Zoë\",\n\"id\",\"user_name\",\n2,\"a,{b\"\n",
    ] {
        assert_clean(people("csv"), input);
    }
    let headerless = with(people("csv"), "columns", json!(["user_name", "id"]));
    assert_clean(headerless, "Zoë,1\n\"a,{b\",2\n");
}

#[test]
fn empty_input_has_no_records() {
    for (format, input) in [("json", ""), ("json", "[]"), ("json", "\u{feff}"), ("csv", "\n"), ("csv", "id,user_name")]
    {
        assert_eq!(read(people(format), input).records(), 0, "{input:?}");
    }
}

#[test]
fn bytes_keep_everything_but_line_feeds() {
    assert_eq!(rows(&read(json!({ "format": "bytes" }), b"\xFF\xFE\r\n\nx")), ["\"//4N\"", "\"\"", "\"eA==\""]);
}

#[test]
fn an_unusable_csv_header_names_the_options() {
    let error =
        |input: &str| read_in_pieces(&mut decoder(people("csv")), input.as_bytes(), 99).unwrap_err().to_string();
    assert!(error("1,Zoë\n2,Bo\n").contains("set `columns`"));
    assert!(error("id,id,user_name\n1,2,x\n").contains("several columns are named \"id\""));
    assert!(error("PK\x03\x04rest").contains("Excel"));
}

#[test]
fn an_unsupported_file_is_named_for_what_it_is() {
    let starts: [(&[u8], &str); 4] = [
        (b"BZh91AY&SY\x01", "bzip2"),
        (b"BZh11AY&SY\x01", "bzip2"),
        (b"Obj\x01\x04", "Avro"),
        (b"\xD0\xCF\x11\xE0", "Excel"),
    ];
    for (start, cause) in starts {
        for (format, piece) in [("json", 1), ("csv", 99)] {
            let error = read_in_pieces(&mut decoder(people(format)), start, piece).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
    assert_eq!(read(json!({ "format": "text" }), "BZh9\nObj").len(), 2);
}

#[test]
fn text_that_is_not_utf8_names_the_option() {
    let input = b"id,user_name\n1,Zo\xEB\n2,\"a,{b\"\n";
    let batch = read(people("csv"), input);
    assert_eq!((rows(&batch), positions(&batch)), (vec![ROWS[1].to_owned()], vec!["in:2"]));
    assert_eq!(batch.rejected()[0].record, b"1,Zo\xEB");
    assert!(batch.rejected()[0].reason.contains("`encoding`"));
    assert_clean(with(people("csv"), "encoding", json!("windows-1252")), input);
    assert_eq!(positions(&read(people("json"), b"{\"id\":1,\"unused\":\"\xEB\"}")), ["in:1"]);
}

#[test]
fn a_bad_record_costs_only_itself() {
    let cases = [
        ("json", "{\"id\":1,\n{\"id\":2}\r\n\r\n7\n{\"id\":3} x\n{\"id\":4}", vec!["in:1", "in:4", "in:5"]),
        ("json", "[\n {\"id\":2},\n 7,\n {\"id\":\"x},\n {\"id\":4},\n {\"id\":", vec!["in:3", "in:4", "in:6"]),
        ("json", "{\n \"id\": 2\n}\n{\n \"id\": 3\n{\n \"id\": 4\n}", vec!["in:4"]),
        ("csv", "id,user_name,x\n2,,\"a\nb\"\n3\n3,a,b,c\n3,,\"open\n4,,5\" nail\n", vec!["in:4", "in:5", "in:6"]),
        ("csv", "id,user_name\n2,\n3,\"open\n4,\n", vec!["in:3"]),
    ];
    for (format, input, expected) in cases {
        let batch = read(people(format), input);
        assert_eq!(positions(&batch), expected, "{input}");
        assert_eq!(rows(&batch), ["2,null", "4,null"], "{input}");
    }
}

#[test]
fn a_truncated_archive_is_an_error() {
    for whole in [gzip(JSON.as_bytes()), zstd::encode_all(JSON.as_bytes(), 1).unwrap()] {
        let error = read_in_pieces(&mut decoder(people("json")), &whole[..whole.len() - 3], 99).unwrap_err();
        assert!(error.to_string().starts_with("cannot read in: "), "{error}");
    }
}

#[test]
fn a_record_over_the_limit_is_rejected_in_every_framing() {
    let long = "x".repeat(3_000);
    for (format, input) in [
        ("json", format!("{{\"id\":1}}\n{{\"user_name\":\"{long}\"}}\n{{\"id\":2}}\n")),
        ("json", format!("[{{\"id\":1}},\n{{\"user_name\":\"{long}\"}},{{\"id\":2}}]")),
        ("csv", format!("id,user_name\n9,\"{long}\"\"\n8,inside\n\"\n1,\n2,\n")),
    ] {
        let batch = read(with(people(format), "max_record_size", json!("2KiB")), input);
        assert_eq!((rows(&batch), positions(&batch)), (vec!["1,null".into(), "2,null".into()], vec!["in:2"]));
        assert_eq!(batch.rejected()[0].record.len(), 1024);
        assert!(batch.rejected()[0].reason.contains("`max_record_size`"));
    }
}

#[test]
fn a_huge_record_is_not_buffered() {
    let mut decoder = decoder(json!({ "format": "text", "max_record_size": "1MiB" }));
    let mut reader = Reader::new(io::repeat(b'x').take(64 << 20).chain(&b"\nnext"[..]), "in", &decoder);
    let mut batch = RecordBatch::new(1);
    while let Step::Chunk(chunk) = reader.next(false).unwrap() {
        assert!(chunk.memory() < 2 << 20);
        decoder.chunk(&chunk, &mut batch);
    }
    assert_eq!((rows(&batch), positions(&batch)), (vec!["\"next\"".into()], vec!["in:1"]));
}

#[test]
fn nesting_is_limited_to_64_levels() {
    let nested = |depth: usize| format!("{{\"a\":{}1{}}}\n", "[".repeat(depth - 1), "]".repeat(depth - 1));
    for fields in [json!({ "a": "json" }), json!({ "other": "int" })] {
        let batch = read(json!({ "fields": fields }), [nested(64), nested(65), nested(5_000)].concat());
        assert_eq!((batch.len(), positions(&batch)), (1, vec!["in:2", "in:3"]));
        assert!(batch.rejected()[1].reason.contains("64 levels"));
    }
}

#[test]
fn reading_resumes_after_any_chunk() {
    let folder = tempfile::tempdir().unwrap();
    let numbers = || (0..9_000).map(|id| id.to_string()).chain(["bad".to_owned()]);
    let objects: Vec<String> = numbers().map(|id| format!("{{\"id\":{id},\"pad\":\"{}\"}}", "x".repeat(20))).collect();
    let csv = format!("title\nuser_name;id\n;{}", numbers().collect::<Vec<_>>().join("\r\n;"));
    let inputs = [
        ("json", objects.join("\n").into_bytes(), "in:9001"),
        ("json", gzip(format!("[{}]", objects.join(",\n")).as_bytes()), "in:9001"),
        ("csv", utf16(&csv, u16::to_le_bytes), "in:9003"),
        ("csv", format!("\u{feff}{csv}").into_bytes(), "in:9003"),
    ];
    for (format, input, bad) in inputs {
        let (path, mut decoder) = (folder.path().join("in"), decoder(people(format)));
        fs::write(&path, input).unwrap();
        let (mut batch, mut cursor, mut chunks) = (RecordBatch::new(2), Default::default(), 0);
        while let Step::Chunk(chunk) =
            Reader::resume(Arc::new(File::open(&path).unwrap()), "in", &decoder, cursor).next(false).unwrap()
        {
            decoder.chunk(&chunk, &mut batch);
            (cursor, chunks) = (chunk.end(), chunks + 1);
        }
        assert!(chunks > 2);
        assert!(batch.rows().map(|row| row[0].as_i64().unwrap()).eq(0..9_000));
        assert_eq!(positions(&batch), [bad]);
    }
}

#[test]
fn following_holds_back_an_unfinished_record() {
    let inputs = [("json", JSON.into()), ("csv", CSV.into()), ("csv", utf16(CSV, u16::to_le_bytes))];
    for (format, input) in inputs {
        let (mut file, mut decoder) = (tempfile::NamedTempFile::new().unwrap(), decoder(people(format)));
        let mut reader = Reader::new(file.reopen().unwrap(), "in", &decoder);
        let mut batch = RecordBatch::new(2);
        for byte in input {
            assert!(batch.records() < 2);
            file.write_all(&[byte]).unwrap();
            while let Step::Chunk(chunk) = reader.next(true).unwrap() {
                decoder.chunk(&chunk, &mut batch);
            }
        }
        assert_eq!(rows(&batch), ROWS);
        assert_eq!(drain(reader, &mut decoder).unwrap().records(), 0);
    }
}

#[test]
fn a_table_is_read_whole_or_not_at_all() {
    let folder = tempfile::tempdir().unwrap();
    let (path, options) = (folder.path().join("t.csv"), options(json!({ "fields": { "id": "int" } })));
    fs::write(&path, CSV).unwrap();
    assert_eq!(read_all(&path, &options).unwrap(), [[squall::Value::Int(1)], [squall::Value::Int(2)]]);
    fs::write(&path, "id\n1\nx\n").unwrap();
    assert!(read_all(&path, &options).unwrap_err().to_string().contains("t.csv:3: field `id`"));
}

#[test]
fn a_stray_quote_does_not_swallow_the_rows_before_the_next_quote() {
    for middle in ["plain", "\"\""] {
        let lines: String = (1..500).map(|id| format!("{id},{middle}\n")).collect();
        let batch = read(people("csv"), format!("id,user_name\n0,\"stray\n{lines}500,\"quoted text\"\n501,\"a\nb\""));
        assert!(batch.rows().map(|row| row[0].as_i64().unwrap()).eq(1..502));
        assert_eq!(positions(&batch), ["in:2"]);
        assert_eq!(batch.rejected()[0].record, b"0,\"stray");
    }
}

#[test]
fn an_array_without_its_closing_bracket_is_reported() {
    for input in ["[{\"id\":1},{\"id\":2},", "[{\"id\":1},{\"id\":2}", "[{\"id\":1}] [{\"id\":2} "] {
        let batch = read(people("json"), input);
        assert_eq!((batch.len(), positions(&batch)), (2, vec!["in:1"]), "{input}");
        assert!(batch.rejected()[0].reason.contains("closing `]`"));
    }
}

#[test]
fn a_missing_bracket_is_reported_after_a_resume() {
    let (file, mut decoder) = (tempfile::NamedTempFile::new().unwrap(), decoder(people("json")));
    fs::write(&file, "[{\"id\":1},").unwrap();
    let open = |cursor| Reader::resume(Arc::new(file.reopen().unwrap()), "in", &decoder, cursor);
    let Step::Chunk(chunk) = open(Default::default()).next(true).unwrap() else { panic!("no chunk") };
    let batch = drain(open(chunk.end()), &mut decoder).unwrap();
    assert_eq!((batch.len(), positions(&batch)), (0, vec!["in:1"]));
}

#[test]
fn a_wrapped_array_is_one_record() {
    let batch = read(json!({ "fields": { "data": "json" } }), "{\"data\":[{\"id\":1},{\"id\":2}]}");
    assert_eq!(rows(&batch), ["[{\"id\":1},{\"id\":2}]"]);
}
