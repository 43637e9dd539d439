//! Quotes and escapes in CSV and TSV.

use serde_json::{Value as Json, json};
use squall::RecordBatch;
use squall_formats::{Reader, Step};

use crate::support::{decoder, options, positions, read, rows};

/// Reads the columns `n` and `t`. Returns the text of each row and the positions of rejected records.
fn texts(mut options: Json, input: &str) -> (Vec<String>, String) {
    (options["format"], options["fields"]) = (json!("csv"), json!({ "n": "int", "t": "text" }));
    let batch = read(options, input);
    let text = |row: &[squall::Value]| row.iter().find_map(|it| it.as_str()).unwrap_or_default().to_owned();
    (batch.rows().map(text).collect(), positions(&batch).join(" "))
}

fn file(delimiter: char, cells: &[&str]) -> String {
    let rows: String = cells.iter().enumerate().map(|(n, cell)| format!("{n}{delimiter}{cell}\n")).collect();
    format!("n{delimiter}t\n{rows}")
}

#[track_caller]
fn check(options: Json, input: &str, expected: &[&str], rejected: &str) {
    let (found, positions) = texts(options, input);
    assert_eq!(found, expected, "{input}");
    assert_eq!(positions, rejected, "{input}");
}

#[test]
fn giving_up_a_stray_quote_releases_only_whole_lines() {
    let mut decoder = decoder(json!({ "format": "csv", "fields": { "n": "int", "t": "text" } }));
    let mut reader = Reader::new(&b"n,t\n1,\"a\n2,b\n3,c"[..], "in", &decoder);
    assert!(matches!(reader.next(true).unwrap(), Step::End));
    assert!(reader.is_inside_record() && reader.give_up_quote());

    let mut batch = RecordBatch::new(2);
    while let Step::Chunk(chunk) = reader.next(true).unwrap() {
        decoder.chunk(&chunk, &mut batch);
    }
    assert_eq!(rows(&batch), [r#"2,"b""#]);
    assert_eq!(batch.rejected().len(), 1);
    assert!(reader.is_inside_record() && !reader.give_up_quote());
}

#[test]
fn stray_quotes_in_tsv_are_text() {
    let cases: [&[&str]; 5] = [
        &["\"Blue\" (remix)", "a \"b\"", "\"a\" and \"b\""],
        &["\"open", "between", "pipe 3\"", "after"],
        &["\"open", "pipe 3\""],
        &["\"", "\"", "\""],
        &["\"open", "never closed"],
    ];
    for cells in cases {
        let input = file('\t', cells);
        for input in [input.replace('\n', "\r\n"), input.trim_end().to_owned(), input] {
            check(json!({}), &input, cells, "");
        }
    }
    check(json!({}), "t\tn\n\"open\t1\nend\"\t2\n", &["\"open", "end\""], "");
}

#[test]
fn a_stray_quote_in_tsv_does_not_make_a_huge_record() {
    let cells = [vec!["\"open"], vec!["plain"; 500]].concat();
    check(json!({ "max_record_size": "1KiB" }), &file('\t', &cells), &cells, "");
}

#[test]
fn well_formed_quoting_in_tsv_is_removed() {
    let cells = ["\"a, b\"", "\"3\"\" pipe\"", "\"a\tb\"", "\"one\ntwo\"", "\"Error\n\tat f\n\tat g\""];
    let expected = ["a, b", "3\" pipe", "a\tb", "one\ntwo", "Error\n\tat f\n\tat g"];
    check(json!({}), &file('\t', &cells), &expected, "");
}

#[test]
fn the_quote_option_decides_ambiguous_tsv() {
    let input = "n\tt\n1\t\"Title\"\n2\t\"a\n3\tb\"\n";
    check(json!({}), input, &["Title", "\"a", "b\""], "");
    check(json!({ "quote": "" }), input, &["\"Title\"", "\"a", "b\""], "");
    check(json!({ "quote": "\"" }), input, &["Title", "a\n3\tb"], "");
    check(json!({}), &input.replacen("n\tt", "\"n\"\t\"t\"", 1), &["Title", "a\n3\tb"], "");
}

#[test]
fn malformed_csv_quoting_rejects_only_its_row() {
    for cell in [
        r#""a \"b\" c""#,
        r#""a \"b\", c""#,
        r#""a "b" c""#,
        r#""3" pipe""#,
        r#""Blue" (remix)"#,
        r#""pipe 3\"""#,
        r#"""a"""#,
        "\"a \\\"b\\\"\n7,c\"",
    ] {
        check(json!({}), &file(',', &["first", cell, "\"last, quoted\""]), &["first", "last, quoted"], "in:3");
    }
    check(
        json!({}),
        &file(',', &["3\" pipe", "\"padded\"  ", r#""C:\dir\""#]),
        &["3\" pipe", "padded", "C:\\dir\\"],
        "",
    );
}

#[test]
fn other_quote_and_escape_characters_can_be_set() {
    let cells = [r#""a \"b\", c""#, r#""end\\""#, r#"a\,"b"#, "a\\\nb", r#""x""y""#, r"C:\temp", "\"a\\\"\nb\""];
    let expected = ["a \"b\", c", "end\\", "a,\"b", "a\nb", "x\"y", r"C:\temp", "a\"\nb"];
    check(json!({ "escape": "\\" }), &file(',', &cells), &expected, "");
    check(json!({ "quote": "'" }), &file(',', &["'it''s,\nok'", "\"a"]), &["it's,\nok", "\"a"], "");
    check(json!({ "quote": "" }), &file(',', &["\"a", "b\""]), &["\"a", "b\""], "");
    check(json!({ "escape": "\"" }), &file(',', &["\"a\"\"b\""]), &["a\"b"], "");
}

#[test]
fn unusable_quote_and_escape_characters_are_refused() {
    for (format, key, value) in
        [("csv", "quote", "ab"), ("csv", "quote", ";"), ("csv", "escape", "\n"), ("json", "quote", "")]
    {
        let errors = options(json!({ "format": format, "fields": { "a": "int" }, key: value })).check().unwrap_err();
        assert_eq!(errors[0].key, key);
    }
}
