//! Cases for lookup tables.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use serde_json::json;
use squall::{Timestamp, Value};
use squall_connectors::postgres::load_table;
use squall_test_servers::Postgres;

use crate::job::{Job, with};

pub fn load(url: &str, options: serde_json::Value) -> Result<Vec<Vec<Value>>, String> {
    load_table(&serde_json::from_value(with(json!({ "url": url }), options)).unwrap())
}

pub fn a_load_that_is_cut_off_releases_its_locks(server: &Postgres) {
    server.psql("CREATE TABLE abandoned (id int)");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://postgres@{}/postgres?sslmode=disable", listener.local_addr().unwrap());

    thread::scope(|scope| {
        let loading = scope.spawn(|| load(&url, json!({ "table": "abandoned", "fields": { "id": "int" } })));
        let (client, _) = listener.accept().unwrap();
        let upstream = TcpStream::connect(server.address()).unwrap();
        let mut answers = (upstream.try_clone().unwrap(), client.try_clone().unwrap());
        scope.spawn(move || io::copy(&mut answers.0, &mut answers.1));

        // Forward all requests before the commit, and then keep the connection open.
        let mut buffer = [0; 4_096];
        loop {
            let length = (&client).read(&mut buffer).unwrap();
            if length == 0 || buffer[..length].ends_with(b"COMMIT\0") {
                break;
            }
            (&upstream).write_all(&buffer[..length]).unwrap();
        }

        let dropped = server.try_psql("SET lock_timeout = '100s'; DROP TABLE abandoned");
        for socket in [client, upstream] {
            // The other end may have closed it.
            let _ = socket.shutdown(Shutdown::Both);
        }
        dropped.unwrap();
        assert!(loading.join().unwrap().is_err());
    });
}

pub fn loads_every_type(server: &Postgres) {
    server.psql(
        r#"CREATE TABLE "Devices" (unread int, a smallint, b boolean, c numeric, d uuid, e bytea, f timestamp, g jsonb);
           INSERT INTO "Devices" VALUES (0, 7, true, 1.5, '00000000000000000000000000000001', '\x00ff',
                                         '1970-01-01 00:00:01.5', '[1, "x"]'),
                                        (0, NULL, NULL, NULL, NULL, NULL, NULL, NULL)"#,
    );
    let fields =
        json!({ "a": "int", "b": "bool", "c": "float", "d": "text", "e": "bytes", "f": "timestamp", "g": "json" });
    let rows = load(&server.url(), json!({ "table": "public.Devices", "fields": fields })).unwrap();
    let first = vec![
        Value::Int(7),
        Value::Bool(true),
        Value::Float(1.5),
        Value::Str("00000000-0000-0000-0000-000000000001".into()),
        Value::Bytes([0, 255].into()),
        Value::Timestamp(Timestamp::from_millis(1_500)),
        Value::List([Value::Int(1), Value::Str("x".into())].into()),
    ];
    assert_eq!(rows, [first, vec![Value::Null; 7]]);

    for query in ["SELECT a + 1 AS n FROM \"Devices\" WHERE b;\n", "SELECT 8 AS n -- a comment"] {
        assert_eq!(
            load(&server.url(), json!({ "query": query, "fields": { "n": "int" } })).unwrap(),
            [[Value::Int(8)]]
        );
    }
}

pub fn decimals_dates_and_lists_are_written_and_loaded(server: &Postgres) {
    let fields = json!({
        "a": "decimal(30, 2)", "b": "decimal(3, 2)", "c": "date", "d": "date[]", "e": "bytes[]", "f": "json", "g": "decimal[]",
    });
    let values = [
        "12345678901234567890.1",
        "5",
        "\"2026-03-04\"",
        "[\"2026-03-04\",null]",
        "[\"AP8=\"]",
        "[18446744073709551616]",
        "[0.1]",
    ];
    let names = || fields.as_object().unwrap().iter();
    let members = Vec::from_iter(names().zip(values).map(|((name, _), value)| format!("\"{name}\":{value}")));
    server.psql("CREATE TABLE typed (a numeric, b int, c timestamptz, d date[], e bytea[], f jsonb, g numeric[])");
    let mut job = Job::writing(fields.clone(), json!({ "type": "postgres", "url": server.url(), "table": "typed" }));
    job.feed(&format!("{{{}}}\n{{}}\n", members.join(",")));
    job.run().unwrap();
    assert_eq!(
        server.psql("SELECT a, b, d, f FROM typed WHERE b = 5"),
        "12345678901234567890.10|5|{2026-03-04,NULL}|[18446744073709551616]"
    );

    let parse = |((_, kind), json): ((_, &serde_json::Value), _)| {
        let kind: squall_formats::FieldType = serde_json::from_value(kind.clone()).unwrap();
        squall_formats::parse_json(json, kind.into()).unwrap()
    };
    let rows = load(&server.url(), json!({ "table": "typed", "fields": fields })).unwrap();
    assert_eq!(rows, [names().zip(values).map(parse).collect(), vec![Value::Null; 7]]);
}

pub fn errors_name_their_cause(server: &Postgres) {
    server.psql("CREATE SEQUENCE counter");
    for (options, cause) in [
        (json!({}), "either `table` or `query`"),
        (json!({ "table": "nowhere" }), "\"nowhere\" does not exist"),
        (json!({ "query": "SELECT 1 AS m" }), "source.n does not exist"),
        (json!({ "query": "SELECT 1.5 AS n" }), "invalid input syntax"),
        (json!({ "query": "SELECT nextval('counter') AS n" }), "read-only"),
        (json!({ "query": "SELECT 'infinity' AS n", "fields": { "n": "timestamp" } }), "infinite"),
        (json!({ "table": "t", "fields": { "n": { "type": "int", "path": "m" } } }), "can only have a type"),
    ] {
        let error = load(&server.url(), with(json!({ "fields": { "n": "int" } }), options)).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}
