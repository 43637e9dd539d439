//! Errors and warnings about inputs that lack a field.

use std::io::{self, Seek, Write};
use std::sync::Arc;

use serde_json::json;
use squall::RecordBatch;
use squall_formats::{Decoder, Reader, Step};

use crate::support::{decoder, drain, read_in_pieces, rows};

const BOTH: &str = "{\"n\":1,\"v\":2}\n";
const ONE: &str = "{\"n\":1}\n";

fn watching(format: &str) -> Decoder {
    decoder(
        json!({ "format": format, "fields": { "n": "int", "v": "int", "w": { "type": "int", "required": false } } }),
    )
}

/// Reads each file with its own clone of `decoder`, and returns the warnings.
fn warnings(decoder: &Decoder, files: &[(&str, &str)]) -> Vec<String> {
    for (name, content) in files {
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(content.as_bytes()).and_then(|()| file.rewind()).expect("a writable file");
        drain(Reader::resume(Arc::new(file), name, decoder, Default::default()), &mut decoder.clone())
            .expect("valid input");
    }
    decoder.input_warnings()
}

#[test]
fn the_json_file_that_lacks_a_field_is_named_once() {
    for files in [[("good", BOTH), ("bad", ONE), ("bad", ONE)], [("bad", ONE), ("good", BOTH), ("empty", "")]] {
        let found = warnings(&watching("json"), &files);
        assert!(matches!(&found[..], [it] if it.contains("bad ") && it.contains("`v`")), "{found:?}");
    }
}

#[test]
fn csv_must_have_a_column_for_each_field_that_is_not_optional() {
    let read = |input: &str| read_in_pieces(&mut watching("csv"), input.as_bytes(), 3).map(|batch| rows(&batch));

    let error = read("n,u\n1,2\n").unwrap_err().to_string();
    assert!(error.starts_with("in: there is no column for the field `v`;"), "{error}");
    assert!(error.contains("`required = false`"), "{error}");

    assert_eq!(read("n,v\n1,2\n").unwrap(), ["1,2,null"]);
    assert_eq!(read("n,u\n").unwrap(), [""; 0]);
}

#[test]
fn a_rare_json_field_causes_no_warning() {
    let rare = format!("{}{BOTH}", ONE.repeat(150)).repeat(6) + &ONE.repeat(150);
    assert_eq!(warnings(&watching("json"), &[("a", &rare), ("b", ONE)]), [""; 0]);
}

#[test]
fn a_field_that_disappears_is_reported_in_any_order_of_decoding() {
    for (input, expected) in [(BOTH.repeat(9_000) + &ONE.repeat(5), 1), (ONE.repeat(50) + &BOTH.repeat(9_000), 0)] {
        let mut decoder = watching("json");
        let mut reader = Reader::new(io::Cursor::new(input), "feed", &decoder);
        let mut chunks = Vec::new();
        while let Step::Chunk(chunk) = reader.next(true).unwrap() {
            chunks.push(chunk);
        }
        assert!(chunks.len() > 2);
        chunks.iter().rev().for_each(|chunk| decoder.chunk(chunk, &mut RecordBatch::new(3)));
        let found = decoder.input_warnings();
        assert_eq!(found.len(), expected, "{found:?}");
        assert!(found.iter().all(|it| it.contains("`v` has disappeared from feed")), "{found:?}");
    }
}

#[test]
fn many_files_cause_few_warnings() {
    let names: Vec<String> = (0..100).map(|n| format!("f{n}")).collect();
    let mut files = vec![("good", BOTH)];
    files.extend(names.iter().map(|name| (name.as_str(), ONE)));

    let found = warnings(&watching("json"), &files);
    assert_eq!(found.len(), 18);
    assert!(found[17].contains(" f63 ") && found[17].contains("64 inputs so far"), "{found:?}");
}

#[test]
fn a_field_that_disappears_from_messages_or_requests_is_reported_once() {
    let message = |decoder: &Decoder, text: &str| {
        decoder.clone().message(text.as_bytes(), &[], String::new, &mut RecordBatch::new(3));
    };
    let request = |decoder: &Decoder, text: &str| {
        drain(Reader::body(text.into(), "request", decoder), &mut decoder.clone()).expect("valid input");
    };
    for send in [&message as &dyn Fn(&Decoder, &str), &request] {
        let decoder = watching("json");
        [BOTH; 10].iter().chain(&[ONE; 4]).for_each(|text| send(&decoder, text));
        assert_eq!(decoder.input_warnings(), [""; 0]);
        [ONE; 200].iter().for_each(|text| send(&decoder, text));
        let found = decoder.input_warnings();
        assert!(matches!(&found[..], [it] if it.contains("`v` has disappeared from the messages")), "{found:?}");
    }
}
