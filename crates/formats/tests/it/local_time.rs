//! Local times in the hour that occurs twice. In Paris, 02:00 to 03:00 on 2025-10-26 starts at 00:00 and at 01:00 UTC.

use std::io::{self, Seek, Write};
use std::sync::Arc;

use serde_json::{Value, json};
use squall::{RecordBatch, Timestamp};
use squall_formats::{Reader, Step};

use crate::support::{Pieces, decoder, drain, read, rows};

/// 2025-10-26T00:00:00Z.
const FIRST_PASS: i64 = 1_761_436_800;

fn options() -> Value {
    json!({ "format": "text", "timezone": "Europe/Paris", "fields": { "at": "timestamp" } })
}

/// Returns the local time at this many seconds after the start of the first pass.
fn local(second: i64) -> String {
    let offset = if second < 3_600 { 7_200 } else { 3_600 };
    Timestamp::from_millis((FIRST_PASS + second + offset) * 1_000).to_string().replace('Z', "")
}

fn lines(seconds: &[i64]) -> String {
    seconds.iter().map(|second| local(*second) + "\n").collect()
}

fn seconds(batch: &RecordBatch) -> Vec<i64> {
    batch.rows().map(|row| row[0].as_timestamp().expect("a time").millis() / 1_000 - FIRST_PASS).collect()
}

fn every(step: usize) -> Vec<i64> {
    (-10_800..14_400).step_by(step).collect()
}

#[test]
fn a_file_gives_the_true_instants_in_chunks_of_any_size() {
    let three_sensors = every(1_800).into_iter().flat_map(|second| [second; 3]).collect();
    let newest_first = every(900).into_iter().rev().collect();
    let shuffled = every(60).into_iter().map(|second| second - second.rem_euclid(180) * 5).collect();
    for expected in [every(60), every(3_600), three_sensors, newest_first, shuffled] {
        assert_eq!(seconds(&read(options(), lines(&expected))), expected);
    }
}

#[test]
fn chunks_can_be_decoded_in_any_order_and_a_position_keeps_the_order() {
    let (expected, decoder) = (every(20), decoder(options()));
    let text = lines(&expected).into_bytes();
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&text).unwrap();
    let (file, mut reader) = (Arc::new(file), Reader::new(Pieces(io::Cursor::new(text), 1_000), "in", &decoder));
    let mut read = 0;
    while let Step::Chunk(chunk) = reader.next(false).unwrap() {
        let mut batch = RecordBatch::new(1);
        decoder.clone().chunk(&chunk, &mut batch);
        assert_eq!(seconds(&batch), expected[read..][..batch.len()]);
        read += batch.len();

        let saved = serde_json::from_value(serde_json::to_value(chunk.end()).unwrap()).unwrap();
        (&*file).rewind().unwrap();
        let rest = drain(Reader::resume(file.clone(), "in", &decoder, saved), &mut decoder.clone()).unwrap();
        assert_eq!(seconds(&rest), expected[read..]);
    }
    assert_eq!(read, expected.len());
}

#[test]
fn each_split_of_messages_has_its_own_order() {
    let (all, decoder) = (every(120), decoder(options()));
    let batches: Vec<_> = all.chunks(10).collect();
    // The second split is an hour behind the first.
    let interleaved = batches[3..].iter().zip(&batches).flat_map(|(first, second)| [(0, *first), (1, *second)]);
    let jobs: Vec<_> = interleaved
        .map(|(split, expected)| {
            let messages: Vec<_> = expected.iter().map(|second| local(*second)).collect();
            (decoder.for_messages(split, messages.len(), |index| Some(messages[index].as_bytes())), messages, expected)
        })
        .collect();
    for (mut decoder, messages, expected) in jobs.into_iter().rev() {
        let mut batch = RecordBatch::new(1);
        messages.iter().for_each(|message| decoder.message(message.as_bytes(), &[], String::new, &mut batch));
        assert_eq!(seconds(&batch), expected);
    }
}

#[test]
fn offsets_win_and_other_fields_follow_the_first() {
    let fields = json!({ "begin": "timestamp", "end": "timestamp" });
    let input = "begin,end\nT02:50,T02:10\nT02:20+02:00,T02:25\n2026-01-01T12:00,T02:30\n";
    let input = input.replace("\nT", "\n2025-10-26T").replace(",T", ",2025-10-26T");
    let batch = read(json!({ "format": "csv", "timezone": "Europe/Paris", "fields": fields }), input);
    let found = rows(&batch).join(" ").replace("2025-10-26T", "").replace(":00Z", "").replace('"', "");
    assert_eq!(found, "00:50,01:10 00:20,00:25 2026-01-01T11:00,00:30");
}
