//! Cases for lookup tables.

use serde_json::json;
use squall::{Decimal, Timestamp, Value};
use squall_connectors::mysql::MysqlTableOptions;
use squall_connectors::registry::TableConnector as _;
use squall_test_servers::Mysql;

use crate::job::with;

pub fn load(url: &str, options: serde_json::Value) -> Result<Vec<Vec<Value>>, String> {
    serde_json::from_value::<MysqlTableOptions>(with(json!({ "url": url }), options)).unwrap().load()
}

pub fn loads_every_type(server: &Mysql) {
    server.sql(
        r#"CREATE TABLE Devices (unread int, a smallint, b boolean, c float, d text, e blob, f timestamp(3) NULL, g json,
                                 h decimal(30, 2), i date, j bit(9), k time, l json) CHARACTER SET utf8mb4;
           INSERT INTO Devices VALUES (0, 7, 2, 1234567, ' é ', x'00ff', '1970-01-01 00:00:01.5', '[1, "x"]',
                                       12345678901234567890.1, '1970-01-02', 257, '-30:15:00', '["x"]');
           INSERT INTO Devices (unread) VALUES (1)"#,
    );
    let fields = json!({
        "a": "int", "b": "bool", "c": "float", "d": "text", "e": "bytes", "f": "timestamp", "g": "json",
        "h": "decimal(30, 2)", "i": "date", "j": "int", "k": "text", "l": "text[]",
    });

    let first = vec![
        Value::Int(7),
        Value::Bool(true),
        Value::Float(1_234_567.0),
        Value::Str(" é ".into()),
        Value::Bytes([0, 255].into()),
        Value::Timestamp(Timestamp::from_millis(1_500)),
        Value::List([Value::Int(1), Value::Str("x".into())].into()),
        "12345678901234567890.1".parse::<Decimal>().unwrap().into(),
        Value::Timestamp(Timestamp::from_millis(86_400_000)),
        Value::Int(257),
        Value::Str("-30:15:00".into()),
        Value::List([Value::Str("x".into())].into()),
    ];
    let rows = load(&server.url(), json!({ "table": "test.Devices", "fields": fields })).unwrap();
    assert_eq!(rows, [first, vec![Value::Null; 12]]);

    for query in ["SELECT a + 1 AS n FROM Devices WHERE b;\n", "SELECT 8.00 AS n -- a comment"] {
        let rows = load(&server.url(), json!({ "query": query, "fields": { "n": "int" } }));
        assert_eq!(rows.unwrap(), [[Value::Int(8)]]);
    }
}

pub fn errors_name_their_cause(server: &Mysql) {
    server.sql(
        "CREATE TABLE counter (n int); SET sql_mode = ''; CREATE TABLE zeros AS SELECT DATE '0000-00-00' AS n;
         DELIMITER //
         CREATE FUNCTION bump() RETURNS int BEGIN INSERT INTO counter VALUES (1); RETURN 1; END //",
    );

    for (options, cause) in [
        (json!({}), "either `table` or `query`"),
        (json!({ "table": "nowhere" }), "'test.nowhere' doesn't exist"),
        (json!({ "query": "SELECT 1 AS m" }), "Unknown column 'source.n'"),
        (json!({ "query": "SELECT 1.5 AS n" }), "column `n`"),
        (json!({ "query": "SELECT 18446744073709551615 AS n" }), "column `n`"),
        (json!({ "query": "SELECT bump() AS n" }), "READ ONLY"),
        (json!({ "table": "zeros", "fields": { "n": "date" } }), "0000-00-00"),
        (json!({ "query": "SELECT x'ff' AS n", "fields": { "n": "text" } }), "declare it as `bytes`"),
        (json!({ "table": "t", "fields": { "n": { "type": "int", "path": "m" } } }), "can only have a type"),
    ] {
        let error = load(&server.url(), with(json!({ "fields": { "n": "int" } }), options)).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}
