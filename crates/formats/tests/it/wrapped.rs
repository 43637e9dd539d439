//! Arrays of records inside a JSON object.

use std::fs;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use squall::RecordBatch;
use squall_formats::{Reader, Step};

use crate::support::{decoder, options, positions, read, rows};

fn wrapped() -> Json {
    json!({ "records": "r.items", "fields": { "n": "int" } })
}

#[test]
fn only_the_array_at_the_path_is_read() {
    let document = json!({
        "a": { "items": [{ "n": 7 }], "r": { "items": [{ "n": 8 }] } },
        "b": "\"r\":{\"items\":[",
        "items": [{ "n": 9 }],
        "r": { "a": [[], { "items": [] }], "items": [{ "n": 1, "items": [] }, { "n": 2 }], "z": [{ "n": 6 }] },
        "z": "]}",
    });
    let batch = read(wrapped(), format!("{document}\n{document:#}{{\"r\":{{\"\\u0069tems\":[]}}}}"));
    assert_eq!(batch.rejected(), []);
    assert_eq!(rows(&batch), ["1", "2", "1", "2"]);
}

#[test]
fn a_missing_or_unfinished_array_is_reported() {
    for (input, count, reason) in [
        ("{\"r\":{\"items\":null}}", 0, "no array"),
        ("[{\"n\":1}]", 0, "no array"),
        ("n,m", 0, "no array"),
        ("{\"r\":{\"items\":[{\"n\":1},", 1, "closing `]`"),
    ] {
        let batch = read(wrapped(), input);
        assert_eq!((batch.len(), positions(&batch)), (count, vec!["in:1"]), "{input}");
        assert!(batch.rejected()[0].reason.contains(reason), "{input}");
    }
    let csv = options(json!({ "format": "csv", "records": "r", "fields": { "n": "int" } }));
    assert_eq!(csv.check().unwrap_err()[0].key, "records");
}

#[test]
fn reading_resumes_at_any_length_of_a_growing_file() {
    let page = |n| format!("{{\"r\":{{\"items\":[{{\"n\":{n}}},{{\"n\":{n}}}],\"x\":[{{\"n\":0}}]}},\"y\":\"[\"}}\n");
    let (input, file) = (page(1) + &page(2), tempfile::NamedTempFile::new().unwrap());
    for length in 1..input.len() {
        let (mut decoder, mut batch, mut cursor) = (decoder(wrapped()), RecordBatch::new(1), Default::default());
        for content in [&input[..length], &input] {
            fs::write(&file, content).unwrap();
            let mut reader = Reader::resume(Arc::new(file.reopen().unwrap()), "in", &decoder, cursor);
            while let Step::Chunk(chunk) = reader.next(true).unwrap() {
                decoder.chunk(&chunk, &mut batch);
                cursor = chunk.end();
            }
        }
        assert_eq!((rows(&batch).concat(), batch.records()), ("1122".to_owned(), 4), "{length}");
    }
}
