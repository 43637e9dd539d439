//! Parquet files in local folders, exchanged with DuckDB.

use serde_json::{Value, json};
use squall_test_servers::duckdb;

use crate::job::{Job, id_lines, ids};

fn reading(fields: Value) -> Job {
    Job::reading(json!({ "type": "file", "path": "*.parquet", "fields": fields }))
}

#[test]
fn duckdb_reads_every_type() {
    let fields =
        json!({ "b": "bool", "d": "bytes", "f": "float", "i": "int", "j": "json", "s": "text", "t": "timestamp" });
    let mut job = Job::writing(fields, json!({ "type": "file", "path": "out/", "format": "parquet" }));
    job.feed(r#"{"b":true,"d":"AP8=","f":0.5,"i":-9223372036854775808,"j":{"a":[1]},"s":"é","t":"1969-12-31T23:59:59.000001Z"}"#);
    job.feed("\n{}\n");
    job.run().unwrap();
    let types = duckdb(&job.path("out"), "SELECT string_agg(column_type, ',') FROM (DESCRIBE '*.parquet')");
    assert_eq!(types, "BOOLEAN,BLOB,DOUBLE,BIGINT,JSON,VARCHAR,TIMESTAMP WITH TIME ZONE");
    assert_eq!(
        duckdb(&job.path("out"), "SELECT b, hex(d), f, i, j, s, t FROM '*.parquet' ORDER BY b"),
        "true|00FF|0.5|-9223372036854775808|{\"a\":[1]}|é|1969-12-31 23:59:59.000001+00\nNULL|NULL|NULL|NULL|NULL|NULL|NULL"
    );
}

#[test]
fn decimals_dates_and_lists_keep_their_types() {
    let fields = json!({ "a": "decimal(30, 2)", "b": "decimal", "c": "date", "d": "int[]", "e": "decimal(3, 1)[]" });
    let row = r#"{"a":-12345678901234567890.10,"b":0.125,"c":"1969-12-31","d":[1,null],"e":[2.0]}"#;
    let mut writer = Job::writing(fields.clone(), json!({ "type": "file", "path": "out/", "format": "parquet" }));
    writer.feed(&format!("{row}\n{{\"b\":1e20}}\n"));
    writer.run().unwrap();
    assert!(writer.rejected()[0]["reason"].as_str().unwrap().contains("decimal(38, 18)"));
    let types = duckdb(&writer.path("out"), "SELECT string_agg(column_type, ' ') FROM (DESCRIBE '*.parquet')");
    assert_eq!(types, "DECIMAL(30,2) DECIMAL(38,18) DATE BIGINT[] DECIMAL(3,1)[]");
    assert_eq!(
        duckdb(&writer.path("out"), "SELECT a::text, c FROM '*.parquet'"),
        "-12345678901234567890.10|1969-12-31"
    );

    let mut reader = reading(fields);
    (reader.spec.source["path"], reader.spec.source["timezone"]) =
        (json!(writer.path("out/*.parquet")), "Asia/Tokyo".into());
    reader.run().unwrap();
    assert_eq!(std::fs::read_to_string(reader.path("out.json")).unwrap().trim_end(), row);
}

#[test]
fn the_source_reads_duckdbs_types_and_compressions() {
    let uuid = "00112233-4455-6677-8899-aabbccddeeff";
    let columns = [
        ("tiny", "-1::tinyint", "int", json!(-1)),
        ("huge", "18446744073709551615::ubigint", "text", json!("18446744073709551615")),
        ("single", "0.5::float", "float", json!(0.5)),
        ("widened", "7", "float", json!(7.0)),
        ("price", "-0.05::decimal(2, 2)", "float", json!(-0.05)),
        ("exact", "12345678901234567890.123::decimal(38, 3)", "text", json!("12345678901234567890.123")),
        ("day", "date '2026-01-31'", "timestamp", json!("2026-01-31T00:00:00Z")),
        ("millis", "timestamp_ms '2026-01-31 12:00:00.123'", "timestamp", json!("2026-01-31T12:00:00.123Z")),
        ("nanos", "timestamp_ns '2026-01-31 12:00:00.123456789'", "timestamp", json!("2026-01-31T12:00:00.123456Z")),
        ("written", "'2026-01-31 12:00'", "timestamp", json!("2026-01-31T12:00:00Z")),
        ("key", &format!("uuid '{uuid}'"), "text", json!(uuid)),
        ("document", "'{\"a\":1}'::json", "json", json!({ "a": 1 })),
        ("nested", "{a: [1, NULL], m: map {'k': 'v'}}", "json", json!({ "a": [1, null], "m": { "k": "v" } })),
        ("clock", "time_ns '01:02:03.000004005'", "text", json!("01:02:03.000004")),
        (
            "inside",
            &format!("[{{k: uuid '{uuid}', n: 1::bigint, t: map {{'a': [timestamp_ns '2026-01-31 12:00:00']}}}}]"),
            "json",
            json!([{ "k": uuid, "n": 1, "t": { "a": ["2026-01-31T12:00:00Z"] } }]),
        ),
        ("absent", "NULL::int", "int", Value::Null),
    ];
    let mut job = reading(columns.iter().map(|it| (it.0, it.2)).collect());
    let select: Vec<_> = columns.iter().map(|it| format!("{} AS {}", it.1, it.0)).collect();
    let codecs = ["uncompressed", "snappy", "gzip", "zstd", "lz4_raw"];
    let copy = |codec| {
        format!(
            "COPY (SELECT {}, interval 1 day AS unused) TO '{codec}.parquet' (COMPRESSION {codec});",
            select.join(", ")
        )
    };
    duckdb(&job.path(""), &codecs.map(copy).concat());
    job.run().unwrap();
    let row: Value = columns.iter().map(|it| (it.0, it.3.clone())).collect();
    assert_eq!((job.rows(), job.rejected()), (vec![row; codecs.len()], vec![]));
}

#[test]
fn a_bad_value_rejects_its_row_and_only_an_optional_column_may_be_missing() {
    let mut job = reading(json!({ "id": { "type": "int", "path": ["new", "old"] }, "tmep": "float" }));
    let rows = "(VALUES ('1', NULL, 0), (NULL, 2, 0), ('x', 3, 0)) AS t(new, old, temp)";
    duckdb(&job.path(""), &format!("COPY (FROM {rows}) TO 'a.parquet'"));
    let error = job.run().unwrap_err();
    assert!(error.contains("a.parquet: there is no column for the field `tmep`; did you mean \"temp\""), "{error}");

    job.spec.source["fields"]["tmep"] = json!({ "type": "float", "required": false });
    job.run().unwrap();
    assert_eq!(job.rows(), [json!({ "id": 1, "tmep": null }), json!({ "id": 2, "tmep": null })]);
    assert_eq!(job.rejected().iter().map(|row| &row["position"]).collect::<Vec<_>>(), ["a.parquet:3"]);

    std::fs::write(job.path("b.parquet"), id_lines(0..10)).unwrap();
    assert!(job.run().unwrap_err().contains("cannot read b.parquet as Parquet"));
}

#[test]
fn a_killed_source_resumes_inside_a_file_exactly_once() {
    let mut job = reading(json!({ "id": "int" }));
    duckdb(&job.path(""), "COPY (SELECT range AS id FROM range(20000)) TO 'a.parquet' (ROW_GROUP_SIZE 2048)");
    (job.spec.checkpoints, job.spec.durable, job.spec.rate) = (true, true, Some(4_000.0));
    job.start();
    job.wait_until("rows of the second row group", |job| job.metric("sink.written") > Some(3_000));
    job.spec.rate = None;
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), Vec::from_iter(0..20_000));
    assert!(job.metric("source.records") < Some(20_000));
}

#[test]
fn a_partly_read_file_may_not_disappear_before_a_restore() {
    let mut job = reading(json!({ "id": "int" }));
    duckdb(&job.path(""), "COPY (SELECT range AS id FROM range(4000)) TO 'a.parquet'");
    job.interrupt();
    duckdb(&job.path(""), "COPY (SELECT -1 AS id) TO 'a.parquet'");
    let error = job.run().unwrap_err();
    assert!(error.contains("a.parquet was deleted or replaced") && error.contains("on_loss"), "{error}");

    job.spec.source["on_loss"] = "skip".into();
    job.run().unwrap();
    assert_eq!(ids(&job.rows()).last(), Some(&-1));
}

#[test]
fn a_row_group_with_a_damaged_row_count_is_refused() {
    let mut job = reading(json!({ "id": "int" }));
    duckdb(&job.path(""), "COPY (SELECT range AS id FROM range(61)) TO 'a.parquet'");
    let mut bytes = std::fs::read(job.path("a.parquet")).unwrap();
    // Thrift writes the next 64-bit field as 0x16 and its doubled value. The row group's count is the last such field.
    let count = bytes.windows(2).rposition(|pair| pair == [0x16, 2 * 61]).unwrap();
    bytes[count + 1] = 2 * 60;
    std::fs::write(job.path("a.parquet"), bytes).unwrap();
    assert!(job.run().unwrap_err().contains("has 61 rows, but its row groups have 60"));
}

#[test]
fn a_source_reads_more_files_than_it_can_keep_positions_for() {
    // Long names use up the room for positions sooner.
    let (mut job, folder) = (reading(json!({ "id": "int" })), format!("{0}/{0}", "x".repeat(250)));
    (job.spec.source["path"], job.spec.durable) = (format!("{folder}/*.parquet").into(), true);
    duckdb(&job.path(""), "COPY (SELECT 1 AS id) TO 'one' (FORMAT parquet)");
    std::fs::create_dir_all(job.path(&folder)).unwrap();
    for numbers in [0..1_800, 1_800..1_810] {
        for number in numbers.clone() {
            std::fs::copy(job.path("one"), job.path(&format!("{folder}/{number}.parquet"))).unwrap();
        }
        job.run().unwrap();
        assert_eq!(job.rows().len(), numbers.end);
    }
}

#[test]
fn times_without_a_zone_are_in_the_timezone() {
    let mut job =
        reading(["day", "instant", "last", "local", "nanos"].into_iter().map(|it| (it, "timestamp")).collect());
    job.spec.source["timezone"] = "Europe/Paris".into();
    let select = "date '2026-01-31' AS day, timestamptz '2026-07-01 12:00:00Z' AS instant, timestamp '9999-12-31 23:59:59' \
                  AS last, timestamp '2026-07-01 12:00:00.5' AS local, timestamp_ns '2026-01-31 12:00:00' AS nanos";
    duckdb(&job.path(""), &format!("COPY (SELECT {select}) TO 'a.parquet'"));
    job.run().unwrap();
    let expected = json!({
        "day": "2026-01-30T23:00:00Z", "instant": "2026-07-01T12:00:00Z", "last": "9999-12-31T22:59:59Z",
        "local": "2026-07-01T10:00:00.500Z", "nanos": "2026-01-31T11:00:00Z",
    });
    assert_eq!(job.rows(), [expected]);
}

#[test]
fn the_last_day_of_9999_is_written_and_partitioned() {
    let sink =
        json!({ "type": "file", "path": "out/", "format": "parquet", "partition": { "field": "at", "by": "day" } });
    let mut job = Job::writing(json!({ "at": "timestamp" }), sink);
    job.feed("{\"at\":\"9999-12-31T23:59:59.999999Z\"}\n");
    job.run().unwrap();
    let found = duckdb(&job.path("out"), "SELECT epoch_us(\"at\"), date FROM '*/*.parquet'");
    assert_eq!(found, "253402300799999999|9999-12-31");
}

#[test]
fn a_trickle_of_rows_does_not_become_a_file_for_each() {
    let mut job = Job::writing(json!({ "id": "int" }), json!({ "type": "file", "path": "out/", "format": "parquet" }));
    job.spec.rate = Some(40.0);
    job.feed(&id_lines(0..60));
    job.run().unwrap();
    let found = duckdb(&job.path("out"), "SELECT count(*), count(DISTINCT filename) < 15 FROM '*.parquet'");
    assert_eq!(found, "60|true");
}

#[test]
fn records_and_maps_keep_their_types() {
    let fields =
        json!({ "l": "record(m map(date[]), p decimal(4, 2))[]", "r": "record(b bytes, j json, o record(n int))" });
    let rows = r#"{"l":[{"m":{"a":["2026-01-31",null],"b":[],"c":null},"p":1.50},null,{"m":{},"p":null}],"r":null}
{"l":[],"r":{"b":"AP8=","j":{"a":"x"},"o":{"n":7}}}
{"l":null,"r":{"b":null,"j":"text","o":null}}
"#;
    let mut writer = Job::writing(fields.clone(), json!({ "type": "file", "path": "out/", "format": "parquet" }));
    writer.feed(rows);
    writer.run().unwrap();

    let query = |sql| duckdb(&writer.path("out"), sql);
    assert_eq!(
        query("SELECT string_agg(column_type, ' ') FROM (DESCRIBE '*.parquet')"),
        "STRUCT(m MAP(VARCHAR, DATE[]), p DECIMAL(4,2))[] STRUCT(b BLOB, j JSON, o STRUCT(n BIGINT))"
    );
    assert_eq!(
        query("SELECT l::text, r.o.n FROM '*.parquet'"),
        "[{'m': {a=[2026-01-31, NULL], b=[], c=NULL}, 'p': 1.50}, NULL, {'m': {}, 'p': NULL}]|NULL\n[]|7\nNULL|NULL"
    );

    let member = json!({ "n": { "type": "int", "path": "r.o.n" } });
    for (fields, expected) in [(fields, rows), (member, "{\"n\":null}\n{\"n\":7}\n{\"n\":null}\n")] {
        let mut reader = reading(fields);
        reader.spec.source["path"] = json!(writer.path("out/*.parquet"));
        reader.run().unwrap();
        assert_eq!(std::fs::read_to_string(reader.path("out.json")).unwrap(), expected);
    }
}
