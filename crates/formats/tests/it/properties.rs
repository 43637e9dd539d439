//! Seeded property tests against independent parsers.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use squall::{RecordBatch, Timestamp, Value};
use squall_formats::{Decoder, EncodeOptions, Encoder, Format, parse_timestamp, write_json};

use crate::support::{decoder, options, read_in_pieces, rows};

fn row() -> impl Strategy<Value = Vec<Value>> {
    let years = -62_000_000_000_000_000..250_000_000_000_000_000_i64;
    (any::<i64>(), "[a\"\\\\,;{}\\[\r\n\t\0 é😀]{1,12}", prop::num::f64::ANY, years).prop_map(|(a, b, c, d)| {
        vec![Value::Int(a), Value::Str(b.into()), Value::Float(c), Value::Timestamp(Timestamp::from_micros(d))]
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        max_global_rejects: 10_000,
        ..Default::default()
    })]

    #[test]
    fn rows_survive_encoding_and_decoding(written in vec(row(), 1..6), piece in 1..200_usize) {
        for (format, name) in [(Format::Json, "json"), (Format::Csv, "csv")] {
            let fields = json!({ "a": "int", "b": "text", "c": "float", "d": "timestamp" });
            let declared = json!({ "format": name, "fields": fields });
            let columns = options(declared.clone()).check().unwrap();
            let encoder = Encoder::new(&EncodeOptions::new(format), &columns).unwrap();
            let mut bytes = encoder.header().map_or_default(|line| [line, vec![b'\n']].concat());
            written.iter().for_each(|row| encoder.line(row, &mut bytes).unwrap());
            let batch = read_in_pieces(&mut decoder(declared), &bytes, piece).unwrap();
            prop_assert_eq!(batch.rows().collect::<Vec<_>>(), written.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
    }

    #[test]
    fn csv_records_match_the_csv_crate(body in "([ab\"]{0,3},[ab\",]{0,4}(\n|\r\n|\r)){0,6}", piece in 1..20_usize) {
        let input = format!("x,y\n{body}z\"\"\",z\"\n");
        let declared = json!({ "format": "csv", "fields": { "x": "text", "y": "text" } });
        let batch = read_in_pieces(&mut decoder(declared), input.as_bytes(), piece).unwrap();
        // The csv crate accepts malformed quoting.
        prop_assume!(batch.rejected().iter().all(|it| !it.reason.starts_with("a quoted value")));
        let records = csv::ReaderBuilder::new().flexible(true).from_reader(input.as_bytes()).into_records();
        let expected: Vec<Vec<String>> = records
            .map(|record| record.unwrap().iter().map(str::to_owned).collect::<Vec<_>>())
            .filter(|cells| cells.len() >= 2 && cells[2..].iter().all(|cell| cell.trim().is_empty()))
            .filter(|cells| cells.iter().any(|cell| !cell.trim().is_empty()))
            .map(|cells| cells[..2].to_vec())
            .collect();
        let cells = |row: &[Value]| row.iter().map(|it| it.as_str().unwrap_or("").to_owned()).collect::<Vec<_>>();
        prop_assert_eq!(batch.rows().map(cells).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn tsv_from_the_encoder_is_read_back(
        cells in vec(vec("[a\"\t\n]{0,6}b", 3), 1..5),
        width in 1..4_usize,
        piece in 1..50_usize,
    ) {
        let names = ["x", "y", "z"];
        let fields: serde_json::Map<_, _> = names[..width].iter().map(|&it| (it.into(), json!("text"))).collect();
        let declared = json!({ "format": "csv", "delimiter": "\t", "fields": fields });
        let tabs = serde_json::from_value(json!({ "format": "csv", "delimiter": "\t" })).unwrap();
        let encoder = Encoder::new(&tabs, &options(declared.clone()).check().unwrap()).unwrap();
        let text = |cell: &String| Value::Str(cell.as_str().into());
        let written: Vec<Vec<Value>> = cells.iter().map(|row| row[..width].iter().map(text).collect()).collect();
        let mut bytes = [encoder.header().unwrap(), vec![b'\n']].concat();
        written.iter().for_each(|row| encoder.line(row, &mut bytes).unwrap());
        let batch = read_in_pieces(&mut decoder(declared), &bytes, piece).unwrap();
        prop_assert_eq!(batch.rows().collect::<Vec<_>>(), written.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }

    #[test]
    fn quotes_in_plain_tsv_never_join_rows(cells in vec(("[a\" ]{0,4}", "[a\" ]{0,4}"), 1..20), piece in 1..50_usize) {
        let body: String = cells.iter().enumerate().map(|(n, (y, z))| format!("{n}\t{y}\t-\t{z}\n")).collect();
        let declared = json!({ "format": "csv", "fields": { "n": "int" } });
        let batch = read_in_pieces(&mut decoder(declared), format!("n\ty\tx\tz\n{body}").as_bytes(), piece).unwrap();
        prop_assert_eq!(batch.rejected(), []);
        prop_assert_eq!(rows(&batch), (0..cells.len()).map(|n| n.to_string()).collect::<Vec<_>>());
    }

    #[test]
    fn damaged_csv_gives_the_same_result_for_any_read_size(
        body in "[a\"\"\\\\,\t \n\r]{0,40}",
        delimiter in "[,\t]",
        escape in prop::option::of(Just('\\')),
        piece in 1..9_usize,
    ) {
        let input = format!("x{delimiter}y\n{body}");
        let declared = json!({ "format": "csv", "escape": escape, "fields": { "x": "text", "y": "text" } });
        let read = |piece| read_in_pieces(&mut decoder(declared.clone()), input.as_bytes(), piece).unwrap();
        let (whole, pieces) = (read(usize::MAX), read(piece));
        prop_assert_eq!((rows(&whole), whole.rejected()), (rows(&pieces), pieces.rejected()));
    }

    #[test]
    fn damaged_json_gives_the_same_result_for_any_read_size(
        start in "|\\[\\{\"a\":1\\}|\\{\n",
        body in "(\\{\"a\":[0-9]\\}|[{}\\[\\],:\"\\\\ \n\r1é]){0,30}",
        piece in 1..9_usize,
    ) {
        let input = format!("{start}{body}");
        let declared = json!({ "fields": { "a": "json" }, "max_record_size": 20 });
        let read = |piece| read_in_pieces(&mut decoder(declared.clone()), input.as_bytes(), piece).unwrap();
        let (whole, pieces) = (read(usize::MAX), read(piece));
        prop_assert_eq!(rows(&whole), rows(&pieces));
        prop_assert_eq!(crate::support::positions(&whole), crate::support::positions(&pieces));
    }

    #[test]
    fn earlier_json_records_do_not_affect_later_ones(
        edits in vec((any::<prop::sample::Index>(), 0..3_usize, "[\"\\\\,:{}\\[\\] \t0-2.eé-]{0,2}|null"), 1..30),
    ) {
        let model = r#"{"a": 1,"b":"x","c":{"d":[true,"y"]},"a":20,"e":null}"#;
        let fields = json!({ "a": "float", "b": "text", "d": { "type": "json", "path": "c.d[1]" }, "e": "json" });
        let mut reused = decoder(json!({ "fields": fields }));
        for (at, removed, inserted) in edits {
            let (mut record, at) = (model.to_owned(), at.index(model.len() - 1));
            record.replace_range(at..at + removed, &inserted);
            let decode = |decoder: &mut Decoder, record: &str| {
                let mut batch = RecordBatch::new(4);
                decoder.message(record.as_bytes(), &[], String::new, &mut batch);
                (rows(&batch), batch.rejected().to_vec())
            };
            (0..4).for_each(|_| drop(decode(&mut reused, model)));
            prop_assert_eq!(decode(&mut reused.clone(), &record), decode(&mut reused, &record));
        }
    }

    #[test]
    fn timestamps_match_the_sdk(micros in -62_000_000_000_000_000..250_000_000_000_000_000_i64, digits in 0..7_u32) {
        let time = Timestamp::from_micros(micros - micros.rem_euclid(10_i64.pow(digits)));
        let mut text = Vec::new();
        write_json(&Value::Timestamp(time), &mut text);
        prop_assert_eq!(String::from_utf8(text).unwrap(), format!("\"{time}\""));
        prop_assert_eq!(parse_timestamp(&time.to_string()), Ok(time));
    }
}
