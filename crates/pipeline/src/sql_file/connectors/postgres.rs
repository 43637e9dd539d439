//! Translates the `jdbc`, `postgres` and `postgres-cdc` connectors.

use std::time::Duration;

use squall::DataType;

use super::shape::{self, Reading, SourceKind, Updates, Writing};
use crate::sql_file::options::Options;
use crate::sql_file::syntax::ast::{Dialect, Table, Word};
use crate::sql_file::text::identifier;

const URL: [&str; 2] = ["url", "jdbc.url"];
const USER: [&str; 2] = ["username", "user"];
/// The interval at which a lookup table is loaded again, unless its cache has an expiry.
const REFRESH: Duration = Duration::from_secs(10);

const JDBC_TUNING: [&str; 9] = [
    "connection.max-retry-timeout",
    "lookup.cache",
    "lookup.cache.max-rows",
    "lookup.max-retries",
    "lookup.partial-cache.max-rows",
    "scan.auto-commit",
    "scan.fetch-size",
    "sink.buffer-flush.*",
    "sink.max-retries",
];
const CDC_TUNING: [&str; 8] = [
    "changelog-mode",
    "connect.*",
    "debezium.decimal.handling.mode",
    "debezium.plugin.name",
    "decoding.plugin.name",
    "heartbeat.interval.ms",
    "scan.incremental.*",
    "scan.snapshot.fetch.size",
];

/// Writes the URL and the password, and returns the name of the table.
fn connect(table: &Table, options: &mut Options<'_>) -> Word {
    let mut schema = options.text(&["schema-name", "schema.name", "schema"]).map(|schema| schema.text.clone());
    let is_jdbc = table.option("connector").is_some_and(|connector| connector.value.is("jdbc"));

    if let Some(secret) = options.get(&URL).filter(|url| url.reference.is_some()) {
        options.set("url", secret);
        USER.iter().for_each(|name| options.unsupported(name, "put the user in the secret's postgres:// URL"));
    } else {
        let has_url = is_jdbc || options.get(&URL).is_some();
        let (base, mut parameters) = if has_url { from_jdbc(&mut schema, options) } else { from_host(options) };
        parameters.extend(options.text(&USER).map(|user| format!("user={}", encode(&user.text))));

        // A URL counts as a secret. Its place is empty, so that the host stays visible in errors and stored text.
        let url = format!("{}?{}", base.text, parameters.join("&"));
        options.set("url", &Word::new(url.trim_end_matches('?'), &(base.span.start..base.span.start)));
    }
    options.copy(&["password"], "password");

    let mut name = options.require(&["table-name", "table.name", "table"]);
    if let Some(schema) = schema.filter(|_| !name.text.contains('.')) {
        name.text = format!("{schema}.{}", name.text);
    }
    name
}

/// Returns a JDBC URL in libpq's form, and its parameters.
fn from_jdbc(schema: &mut Option<String>, options: &mut Options<'_>) -> (Word, Vec<String>) {
    let Word { text, span } = options.require(&URL);
    let url = text.strip_prefix("jdbc:").unwrap_or(&text);
    if !url.is_empty() && !url.starts_with("postgresql://") && !url.starts_with("postgres://") {
        options.refuse(&span, "only PostgreSQL is supported", "write jdbc:postgresql://HOST:5432/DATABASE");
    }

    let (base, query) = url.split_once('?').unwrap_or((url, ""));
    let mut parameters = Vec::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        match parameter.split_once('=').unwrap_or((parameter, "true")) {
            ("currentSchema", value) => _ = schema.get_or_insert_with(|| value.to_owned()),
            ("ApplicationName", value) => parameters.push(format!("application_name={value}")),
            ("connectTimeout", value) => parameters.push(format!("connect_timeout={value}")),
            ("ssl", "true") if !query.contains("sslmode=") => parameters.push("sslmode=verify-full".to_owned()),
            ("ssl" | "stringtype" | "reWriteBatchedInserts" | "prepareThreshold" | "tcpKeepAlive", _) => {}
            _ => parameters.push(parameter.to_owned()),
        }
    }
    (Word::new(base, &span), parameters)
}

/// Returns the URL for separate options, and its parameters.
fn from_host(options: &mut Options<'_>) -> (Word, Vec<String>) {
    let host = options.require(&["hostname", "host"]);
    let port: u16 = options.number(&["port"]).unwrap_or(5432);
    let database = options.require(&["database-name", "database.name", "database"]);
    let url = format!("postgres://{}:{port}/{}", encode(&host.text), encode(&database.text));

    let mode = options.text(&["debezium.database.sslmode", "ssl.mode", "ssl_mode"]).map(|mode| match &*mode.text {
        "disabled" => "disable",
        "preferred" => "prefer",
        "required" => "require",
        other => other,
    });
    (Word::new(url, &host.span), Vec::from_iter(mode.map(|mode| format!("sslmode={}", encode(mode)))))
}

/// Percent-encodes a part of a URL.
fn encode(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

/// Returns a name as the server reads it. Flink's JDBC connector sends names without quotes.
fn folded(table: &Table, name: &str) -> String {
    let fold = |part: &str| match part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.to_owned(),
        None if table.dialect == Dialect::Flink => part.to_ascii_lowercase(),
        None => part.to_owned(),
    };
    Vec::from_iter(name.split('.').map(fold)).join(".")
}

fn jdbc(table: &Table, options: &mut Options<'_>) -> Word {
    options.set("type", "postgres");
    options.choice(&["driver"], &["org.postgresql.Driver"]);
    options.ignore(&JDBC_TUNING);

    let name = connect(table, options);
    Word::new(folded(table, &name.text), &name.span)
}

pub(super) fn sink(table: &Table, options: &mut Options<'_>) -> Writing {
    let name = jdbc(table, options);
    options.set("table", &name);

    let mut key = shape::key(table, &["primary_key"], options);
    match table.option("type") {
        Some(kind) if kind.value.is("append-only") => key.clear(),
        Some(kind) if kind.value.is("upsert") && key.is_empty() => shape::refuse_missing_key(table, options),
        _ => {}
    }

    let mut writing = Writing::new(table, if key.is_empty() { Updates::Refused } else { Updates::Upserted });
    writing.key = key.iter().map(|column| folded(table, &column.name.text)).collect();
    writing.columns.iter_mut().for_each(|column| column.name = folded(table, &column.name));
    writing
}

pub(super) fn lookup(table: &Table, is_temporal: bool, options: &mut Options<'_>) -> Reading {
    let name = jdbc(table, options);

    let mut columns = Vec::new();
    for (column, declared) in table.physical() {
        options.set(&format!("fields.{}", column.field()), declared.to_string());

        let mut value = identifier(&folded(table, &column.name.text));
        let item = declared.data_type.item().unwrap_or(declared.data_type);
        if matches!(item, DataType::Decimal { .. }) && !table.is_in_key(column) {
            // The server rounds to the declared scale.
            value = format!("CAST({value} AS {declared})");
        }
        columns.push(format!("{value} AS {}", identifier(&column.field())));
    }
    let from = Vec::from_iter(name.text.split('.').map(identifier)).join(".");
    options.set("query", format!("SELECT {} FROM {from}", columns.join(", ")));

    // Without `FOR SYSTEM_TIME`, Flink also reads the table only once.
    match options.duration(&["lookup.partial-cache.expire-after-write", "lookup.cache.ttl"]) {
        _ if !is_temporal => {}
        Some(expiry) => options.set("refresh", expiry),
        None => {
            options.set("refresh", REFRESH);
            options.warnings.push(format!(
                "is loaded every {}s, and not queried for each row; set 'lookup.partial-cache.expire-after-write' to \
                 choose the interval",
                REFRESH.as_secs()
            ));
        }
    }
    Reading { kind: SourceKind::Lookup, ..Reading::default() }
}

pub(super) fn changes(table: &Table, options: &mut Options<'_>) -> Reading {
    options.set("type", "postgres-cdc");
    let name = connect(table, options);
    if name.text.contains(['*', '+', '|', '[', '(', '\\']) {
        options.refuse(
            &name.span,
            "a pattern of tables is not supported",
            "create a table for each, and use UNION ALL",
        );
    }
    options.set("table", &name);

    for (column, declared) in table.physical() {
        let field = column.field();
        options.set(&format!("fields.{field}.type"), declared.to_string());
        if declared.has_scale() && !table.is_in_key(column) {
            options.set(&format!("fields.{field}.round"), true);
        }
        if field != column.name.text {
            options.set(&format!("fields.{field}.path"), &column.name);
        }
    }
    shape::set_source_key(table, options);

    // Flink needs a slot for each table, but the tables of one database share a slot here. Choosing one of the names
    // would change the slot when an edit adds or removes a table.
    if options.get(&["slot.name"]).or(options.get(&["debezium.slot.name"])).is_some() {
        let warning = "uses the pipeline's own replication slot, and not `slot.name`; 'squall.slot' renames that slot";
        options.warnings.push(warning.to_owned());
    }
    options.copy(&["debezium.publication.name", "publication.name"], "publication");
    options.choice(&["debezium.publication.autocreate.mode"], &["filtered", "all_tables"]);

    let help = "remove it, and filter old rows with WHERE; the source always starts with a snapshot";
    options.parsed(&["scan.startup.mode", "debezium.snapshot.mode"], help, |it| {
        it.eq_ignore_ascii_case("initial").then_some(())
    });
    options.ignore(&CDC_TUNING);

    Reading { kind: SourceKind::Updating, ..Reading::default() }
}
