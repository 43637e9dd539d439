//! The `regex` format and its ready patterns.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use squall::{RecordBatch, Value};
use squall_formats::{Decoder, Pushdown, infer_stream};

use crate::support::{decoder, options, positions, read, read_in_pieces, rows};

/// Checks that a log is recognized, and returns its rows and the positions of its rejected lines.
fn recognized(pattern: &str, log: &str) -> (Vec<String>, Vec<String>) {
    let sample = infer_stream(std::io::Cursor::new(log.to_owned()), "a.log").unwrap();
    assert_eq!(sample.options.pattern.as_deref(), Some(pattern));
    let mut decoder = Decoder::new(&sample.options, &Pushdown::default()).unwrap();
    let batch = read_in_pieces(&mut decoder, log.as_bytes(), 7).unwrap();
    let rows = rows(&batch).iter().map(|row| row.replace('"', "'")).collect();
    (rows, positions(&batch).into_iter().map(str::to_owned).collect())
}

#[test]
fn groups_become_fields() {
    let pattern = r"^(?<level>[A-Z]+) (?:(?<ms>\S+)ms|took (?<other>\d+)) ?(?<message>.*)";
    let log = "\u{feff}INFO 12ms déjà vu\r\n\r\n  at Main.run\r\nWARN took 7\r\nWARN xms";
    let all = read(json!({ "format": "regex", "pattern": pattern }), log);
    assert_eq!(rows(&all)[..2], [r#""INFO","12",null,"déjà vu""#, r#""WARN",null,"7",null"#]);
    let fields = json!({ "time": { "type": "int", "path": ["ms", "other"] } });
    let typed = read(json!({ "format": "regex", "pattern": pattern, "fields": fields }), log);
    assert_eq!((rows(&typed), positions(&typed)), (vec!["12".to_owned(), "7".to_owned()], vec!["in:3", "in:5"]));
}

#[test]
fn invalid_patterns_are_refused_with_the_cause() {
    for (declared, cause) in [
        (json!({ "format": "regex" }), "needs a `pattern`"),
        (json!({ "pattern": "syslog", "fields": { "a": "int" } }), "set `format = \"regex\"`"),
        (json!({ "format": "regex", "pattern": "ngnix" }), "did you mean \"nginx\""),
        (json!({ "format": "regex", "pattern": r"(\d+) (\w+)" }), "no named group"),
        (json!({ "format": "regex", "pattern": "(?<a>x" }), "unclosed group"),
        (json!({ "format": "regex", "pattern": "(?<a>(x{1000}){1000})" }), "size limit"),
        (json!({ "format": "regex", "pattern": "(?<a>x)", "fields": { "b": "int" } }), "no group \"b\"; it has a"),
        (json!({ "format": "regex", "pattern": "logfmt" }), "no fields are declared"),
    ] {
        let errors = options(declared).check().unwrap_err();
        assert!(matches!(&errors[..], [only] if only.message.contains(cause)), "{errors:?}");
    }
}

#[test]
fn access_logs_are_recognized() {
    let log = r#"192.0.2.1 - - [04/Mar/2026:10:00:05 +0100] "GET /a b?c=1,2 HTTP/1.1" 200 512
2001:db8::1 - ann [04/Mar/2026:10:00:06 +0000] "POST / HTTP/2.0" 304 - "-" "Bot \"x\" (a, b)" "-" 0.003
192.0.2.3 - - [04/Mar/2026:10:00:07 +0000] "\x16\x03\x01" 400 0 "http://a/" ""
192.0.2.4 - - [04/Mar/2026:10:0"#;
    let expected = [
        "'2026-03-04T09:00:05Z','192.0.2.1',null,'GET','/a b?c=1,2','HTTP/1.1',200,512,null,null",
        r"'2026-03-04T10:00:06Z','2001:db8::1','ann','POST','/','HTTP/2.0',304,null,null,'Bot \\\'x\\\' (a, b)'",
        "'2026-03-04T10:00:07Z','192.0.2.3',null,null,null,null,400,0,'http://a/',null",
    ];
    assert_eq!(recognized("apache", log), (expected.map(str::to_owned).into(), vec!["in:4".to_owned()]));
}

#[test]
fn error_logs_are_recognized() {
    let apache = "[Wed Mar 04 10:00:05.250000 2026] [core:error] [pid 7:tid 9] [client 192.0.2.1:80] AH1: gone\n\
                  [Wed Mar 04 10:00:06 2026] [notice] resuming\n";
    let rows = recognized("apache-error", apache).0;
    assert!(rows[0].starts_with("'2026-03-04T10:00:05.25"), "{rows:?}");
    assert!(rows[0].ends_with("Z','core','error',7,'192.0.2.1:80','AH1: gone'"), "{rows:?}");
    assert_eq!(rows[1], "'2026-03-04T10:00:06Z',null,'notice',null,null,'resuming'");
    let nginx = recognized("nginx-error", "2026/03/04 10:00:05 [error] 7#7: *3 open() failed, client: a\n");
    assert_eq!(nginx.0, ["'2026-03-04T10:00:05Z','error',7,3,'open() failed, client: a'"]);
}

#[test]
fn the_three_forms_of_syslog_are_recognized() {
    let log = "Mar  4 10:00:05 web sshd[12]: Accepted: key\n\
               2026-03-04T11:00:06+01:00 web kernel: [1.5] up\n\
               <34>1 2026-03-04T10:00:07Z web su - ID7 [a@1 b=\"]\"] \u{feff}failed\n\
               <13>Mar 14 10:00:08 web last message repeated 2 times\n";
    let rows = recognized("syslog", log).0;
    assert_eq!(&rows[0][5..], "-03-04T10:00:05Z','web','sshd','12','Accepted: key',null,null,null");
    assert_eq!(rows[1], "'2026-03-04T10:00:06Z','web','kernel',null,'[1.5] up',null,null,null");
    assert_eq!(rows[2], r"'2026-03-04T10:00:07Z','web','su',null,'failed',34,'ID7','[a@1 b=\']\']'");
    assert_eq!(&rows[3][5..], "-03-14T10:00:08Z','web',null,null,'last message repeated 2 times',13,null,null");
}

#[test]
fn logfmt_is_recognized_and_typed() {
    let log = "ts=2026-03-04T10:00:05Z level=info msg=\"a, \\\"b\\\"\" http.status=200\n\
               level=warn ts=2026-03-04T10:00:06Z msg= cached\n\
               ts=2026-03-04T10:00:07Z level=info msg=\"C:\\dir\" http.status=404\n\
               panic: no pairs\n";
    let expected = [
        r"'2026-03-04T10:00:05Z','info','a, \'b\'',200",
        "'2026-03-04T10:00:06Z','warn',null,null",
        r"'2026-03-04T10:00:07Z','info','C:\\dir',404",
    ];
    assert_eq!(recognized("logfmt", log), (expected.map(str::to_owned).into(), vec!["in:4".to_owned()]));
}

#[test]
fn other_text_is_not_taken_for_a_known_log() {
    for text in ["2026-03-04T10:00:05Z INFO server: started\n", "url,n\n/a?b=1 c=2,3\n/d?e=1 f=2,4\n"] {
        assert_eq!(infer_stream(std::io::Cursor::new(text), "a.log").unwrap().options.pattern, None, "{text}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn logfmt_returns_any_quoted_value(value in "[a= \"\\\\\n\té😀]{1,12}", noise in "[a= \"\\\\é]{0,12}") {
        let mut decoder = decoder(json!({ "format": "regex", "pattern": "logfmt", "fields": { "v": "text" } }));
        let mut batch = RecordBatch::new(1);
        decoder.message(format!("a=1 v={} flag\n", json!(value)).as_bytes(), &[], String::new, &mut batch);
        prop_assert_eq!(batch.rows().next(), Some(&[Value::Str(value.into())][..]));
        decoder.message(noise.as_bytes(), &[], String::new, &mut batch);
        prop_assert_eq!(batch.records(), 2);
    }
}
