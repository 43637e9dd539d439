//! Ad hoc queries over files and over the components of a pipeline file.

mod guesses;
mod notes;
mod tables;

use std::fmt::Write as _;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use squall::{Cause, Options, Runner, Value};
use squall_pipeline::{AdHocQuery, Form, InvalidFile, Session, Statement, codes, scaffold};
use tempfile::TempDir;

use crate::valid;

/// The rows are not in the order of their times, and one lies in the future.
const TRIPS: &str = "\
payment,tip,zone,at
card,2.5,1,2024-03-02T10:00:00Z
cash,0.0,2,2024-03-01T09:00:00Z
card,1.5,2,2999-03-01T10:30:00Z
,9.0,1,2024-03-01T09:59:00Z
card,5.0,3,2024-03-02T10:10:00Z
";

struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        folder.write("trips.csv", TRIPS);
        folder.write("zones.jsonl", "{\"id\": 1, \"name\": \"north\"}\n{\"id\": 2, \"name\": \"south\"}\n");
        folder
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.path().join(name), text).unwrap();
    }

    /// Replaces `@` with the folder's path.
    fn expand(&self, text: &str) -> String {
        text.replace('@', &format!("{}/", self.0.path().display()))
    }

    fn session(&self, file: &str) -> Session {
        Session::with_file("t.toml", self.expand(file).as_bytes(), &[]).unwrap_or_else(|error| panic!("{error}"))
    }

    #[track_caller]
    fn prepare(&self, session: &Session, sql: &str) -> AdHocQuery {
        session.prepare(&self.expand(sql)).unwrap_or_else(|error| panic!("{error}"))
    }

    #[track_caller]
    fn answer(&self, session: &Session, sql: &str) -> String {
        run(&mut self.prepare(session, sql), false).0
    }

    /// Returns the first error of a query, and the text at its place.
    #[track_caller]
    fn refusal(&self, session: &Session, sql: &str) -> (InvalidFile, String) {
        let sql = self.expand(sql);
        let error = session.prepare(&sql).err().expect("the query is accepted");
        let text = error.problems()[0].range().map(|range| sql[range].to_owned());
        (error, text.unwrap_or_default())
    }
}

/// Returns the result, with spaces between values and commas between rows.
#[track_caller]
fn run(query: &mut AdHocQuery, has_view: bool) -> (String, squall::Outcome) {
    let (topology, _, mut results) = query.build(2, false, has_view).unwrap_or_else(|error| panic!("{error}"));
    let options = Options { cores: 2, ..Options::default() };
    let value = |value: &Value| value.as_str().map_or_else(|| value.to_string().to_lowercase(), str::to_owned);
    let (line, mut lines) = (|row: &[Value]| Vec::from_iter(row.iter().map(value)).join(" "), Vec::new());
    let runner = Runner::new(topology.build().unwrap()).options(options).without_signals();
    let outcome = results.run(runner, |results| {
        lines.extend(results.new_rows().map(line));
        true
    });
    let outcome = outcome.unwrap();
    assert!(outcome.is_success() && results.failure().is_none(), "{}", outcome.report());
    if results.form() == Form::Table {
        lines.extend(results.table(usize::MAX).into_iter().map(line));
    }
    (lines.join(", "), outcome)
}

#[test]
fn a_temporal_join_takes_its_event_times_from_the_files() {
    let folder = Folder::new();
    folder.write("fares.csv", "zone,fare,since\n1,20,2024-03-02T00:00:00Z\n1,10,2024-03-01T00:00:00Z\n");
    let sql =
        "SELECT fare FROM '@trips.csv' t JOIN '@fares.csv' FOR SYSTEM_TIME AS OF t.at f ON f.zone = t.zone ORDER BY 1";
    assert_eq!(folder.answer(&Session::default(), sql), "10, 20");
}

#[test]
fn a_query_over_files_gives_the_batch_answer() {
    let (folder, session) = (Folder::new(), Session::default());
    for (sql, expected) in [
        ("SELECT payment, count(*) AS n FROM '@trips.csv' GROUP BY ALL ORDER BY n DESC", "card 3, cash 1, null 1"),
        ("SELECT zone FROM '@trips.csv' ORDER BY trips.tip DESC; -- by a column that is not selected", "1, 3, 1, 2, 2"),
        ("SELECT zone FROM '@trips.csv' GROUP BY zone ORDER BY sum(tip) DESC LIMIT 2", "1, 3"),
        ("WITH a AS (SELECT DISTINCT zone FROM '@trips.csv' ORDER BY zone DESC LIMIT 3) SELECT * FROM a", "3, 2, 1"),
        ("WITH a AS (SELECT DISTINCT zone FROM '@trips.csv' ORDER BY zone DESC LIMIT 3) SELECT * FROM a LIMIT 1", "3"),
        ("SELECT * FROM (SELECT * FROM (SELECT zone FROM '@trips.csv' GROUP BY zone ORDER BY -zone LIMIT 2))", "3, 2"),
        ("SELECT count(b.tip) FROM '@trips.csv' a ASOF JOIN '@trips.csv' b ON a.zone = b.zone AND a.at >= b.at", "5"),
        ("SELECT DISTINCT payment FROM '@trips.csv' ORDER BY 1 NULLS FIRST", "null, card, cash"),
        ("SELECT count(*) FROM '@trips.csv' WHERE tip > 100", "0"),
        ("SELECT zone FROM '@trips.csv' LIMIT 2", "1, 2"),
        ("SELECT zone FROM (SELECT * FROM '@trips.csv' ORDER BY tip DESC) t", "1, 3, 1, 2, 2"),
        ("SELECT array_to_string(ARRAY(SELECT zone FROM '@trips.csv' UNION SELECT 7 ORDER BY 1 DESC), '')", "7321"),
        ("SELECT to_jsonb(ARRAY(SELECT ROW(zone) FROM '@trips.csv' WHERE zone > 9))::text", "[]"),
        ("SELECT zone, count(*) FROM '@trips.csv' GROUP BY zone LIMIT 1", "1 2"),
        ("SELECT zone FROM '@trips.csv' LIMIT 0", ""),
        ("SELECT zone FROM '@trips.csv' ORDER BY tip DESC LIMIT 2 OFFSET 1", "3, 1"),
        ("SELECT zone FROM '@trips.csv' ORDER BY tip DESC OFFSET 1", "3, 1, 2, 2"),
        ("SELECT zone FROM '@trips.csv' ORDER BY zone LIMIT ALL OFFSET 3", "2, 3"),
        ("SELECT zone FROM '@trips.csv' ORDER BY zone OFFSET 0", "1, 1, 2, 2, 3"),
        ("SELECT zone FROM '@trips.csv' OFFSET 9", ""),
        ("SELECT payment, count(*) FROM '@trips.csv' GROUP BY 1 ORDER BY 1 OFFSET 1", "cash 1, null 1"),
        ("SELECT count(*), sum(zone) FROM (SELECT zone FROM '@trips.csv' ORDER BY zone OFFSET 1)", "4 8"),
        ("SELECT * FROM (SELECT zone FROM '@trips.csv' ORDER BY tip DESC OFFSET 1)", "3, 1, 2, 2"),
        ("SELECT * FROM (SELECT '[0, 7, 9]'::json -> zone FROM '@trips.csv' ORDER BY 1 OFFSET 1)", "7, 9, 9, null"),
        ("(SELECT zone FROM '@trips.csv' UNION SELECT 7 ORDER BY 1 OFFSET 2) ORDER BY 1 DESC", "7, 3"),
        (
            "SELECT id, (SELECT tip FROM '@trips.csv' WHERE zone = id ORDER BY tip OFFSET 1) FROM '@zones.jsonl' ORDER BY 1",
            "1 9.0, 2 1.5",
        ),
        ("(SELECT zone FROM '@trips.csv' ORDER BY tip DESC LIMIT 2) ORDER BY zone DESC", "3, 1"),
        ("SELECT zone FROM '@trips.csv' UNION SELECT id + 5 FROM '@zones.jsonl' ORDER BY zone DESC", "7, 6, 3, 2, 1"),
        ("SELECT DISTINCT ON (zone) zone FROM '@trips.csv' ORDER BY zone DESC, tip", "3, 2, 1"),
        ("SELECT zone FROM '@trips.csv' WINDOW w AS (ORDER BY tip DESC) ORDER BY rank() OVER w", "1, 3, 1, 2, 2"),
        (
            "SELECT count(*) FROM '@trips.csv' GROUP BY TUMBLE(at, INTERVAL '1' DAY) \
             ORDER BY TUMBLE_START(at, INTERVAL '1' DAY) DESC",
            "1, 2, 2",
        ),
        ("SELECT DISTINCT '[0, 9, 10, 2.5]'::json -> zone FROM '@trips.csv' ORDER BY 1 DESC LIMIT 1", "10"),
        ("SELECT zone FROM '@trips.csv' ORDER BY '[0, 7, null]'::json -> zone", "2, 2, 1, 1, 3"),
        ("SELECT id, id, '[0, 7, null]'::json -> id AS \"A b\" FROM '@zones.jsonl' ORDER BY 3", "2 2 null, 1 1 7"),
        ("SELECT n FROM (VALUES (1, '[1, 1]'::json), (2, '[2]'), (3, 'null')) t(n, j) ORDER BY j", "3, 2, 1"),
        (
            "SELECT count(*) FROM TUMBLE('@trips.csv', at, INTERVAL '1 hour') GROUP BY window_start ORDER BY window_start",
            "2, 2, 1",
        ),
        ("SELECT count(*) AS n FROM '@t*.csv' GROUP BY tumble(INTERVAL '1' DAY) ORDER BY n", "1, 2, 2"),
        (
            "SELECT name, count(*) FROM '@trips.csv' t LEFT JOIN '@zones.jsonl' z ON t.zone = z.id GROUP BY 1",
            "north 2, south 2, null 1",
        ),
        ("WITH trips AS (SELECT 7 AS x) SELECT max(x + zone) FROM trips, '@trips.csv'", "10"),
        ("SELECT 1 + 1, '${x}\"\"\"\\'", "2 ${x}\"\"\"\\"),
    ] {
        assert_eq!(folder.answer(&session, sql), expected, "{sql}");
    }
}

#[test]
fn unused_json_values_reject_no_record_and_user_can_be_grouped() {
    let (folder, session) = (Folder::new(), Session::default());
    folder.write("posts.jsonl", "{\"user\": \"a\", \"x\": [{}]}\n{\"x\": 1}\n{\"user\": \"a\"}\n");
    assert_eq!(folder.answer(&session, "SELECT user, count(*) FROM '@posts.jsonl' GROUP BY ALL"), "a 2, null 1");
    assert_eq!(folder.answer(&session, "SELECT count(*) FROM '@posts.jsonl'"), "3");
}

#[test]
fn a_log_is_recognised() {
    let (folder, session) = (Folder::new(), Session::default());
    let line =
        |status| format!("10.0.0.1 - - [01/Mar/2024:10:00:00 +0000] \"GET /a HTTP/1.1\" {status} 5 \"-\" \"curl\"\n");
    folder.write("access.log", &[200, 404, 200].map(line).concat());
    assert_eq!(folder.answer(&session, "SELECT status, count(*) FROM '@access.log' GROUP BY ALL"), "200 2, 404 1");
    let file = scaffold("log", &folder.0.path().join("access.log")).unwrap();
    assert!(file.contains("format = \"regex\"") && file.contains("[view.chart]"), "{file}");
}

#[test]
fn errors_point_into_the_text_that_the_user_wrote() {
    let (folder, session) = (Folder::new(), Session::default());
    for (sql, text, message) in [
        ("SELECT 'é\\\"' FROM '@trips.csv' WHERE tpi > 1", "tpi", "did you mean"),
        ("SELECT zone FROM '@trips.csv'\nORDER BY 1 + nope", "nope", "nope"),
        ("SELECT zone FROM '@trips.csv' ORDER BY 3", "3", "position"),
        ("SELECT DISTINCT zone FROM '@trips.csv' ORDER BY tip", "tip", "DISTINCT"),
        ("SELECT 1, sum(zone) / 2 FROM '@trips.csv'", "sum(zone) / 2", "SQ9015"),
        ("SELECT * FROM trips", "trips", "single quotes"),
        ("SELECT * FROM 'absent.csv'", "'absent.csv'", "SQ9006"),
        ("SELECT * FROM stdin", "stdin", "SQ9007"),
        ("SELECT * FROM '@trips.csv' WHERE )", ")", "syntax error"),
        ("SELECT * FROM read_csv('absent.csv', sep = ';') t", "read_csv('absent.csv', sep = ';')", "SQ9006"),
        ("SELECT * FROM read_csv('@trips.csv', header => maybe)", "maybe", "true or false"),
        ("SELECT 1; SELECT 2", ";", "one statement"),
    ] {
        let (error, found) = folder.refusal(&session, sql);
        assert!(found == text && error.to_string().contains(message), "{sql}: {found:?}\n{error}");
    }
    assert!(folder.refusal(&session, &"x".repeat(40_000)).0.to_string().contains("longer than 32 KiB"));
}

#[test]
fn values_beyond_the_sample_lose_no_rows() {
    let (folder, session) = (Folder::new(), Session::default());
    folder.write("late.csv", &format!("n,unused\n{}0.5,word\n", "1,2\n".repeat(1_200)));
    assert_eq!(folder.answer(&session, "SELECT count(*), sum(n) FROM '@late.csv'"), "1201 1200.5");
}

#[test]
fn inference_that_is_stopped_says_so() {
    let folder = Folder::new();
    folder.write("long.csv", &format!("n,t\n{}", format!("1,{}\n", "x".repeat(2_000)).repeat(1_000)));
    for is_stopped in [false, true] {
        let query =
            Session::default().prepare_until(&folder.expand("SELECT n FROM '@long.csv'"), &|| is_stopped).unwrap();
        assert_eq!(query.notes().any(|note| note.contains("the start of the input")), is_stopped);
    }
}

#[track_caller]
fn define(session: &Session, sql: &str) {
    let Ok(Statement::Define(definition)) = session.parse(sql) else { panic!("not a definition: {sql}") };
    session.define(&definition, &|| false).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn errors_point_into_the_query_or_the_view_and_never_into_the_file() {
    let folder = Folder::new();
    let session = folder.session(PLANT);
    define(&session, &folder.expand("CREATE VIEW tips AS\nSELECT tip FROM '@trips.csv'"));

    let (error, text) = folder.refusal(&session, "SELECT 1\nFROM tips WHERE nope");
    assert_eq!((text.as_str(), error.position(&error.problems()[0])), ("nope", Some((2, 17))));

    folder.write("trips.csv", "fare\n1\n");
    let error = session.prepare("SELECT count(*) FROM tips").err().unwrap().to_string();
    assert!(error.contains("CREATE VIEW tips") && !error.contains("out.jsonl"), "{error}");
}

#[test]
fn a_saved_query_keeps_its_text_and_has_its_views() {
    let folder = Folder::new();
    let session = Session::default();
    let view = "CREATE VIEW v (n) AS SELECT zone FROM read_csv('@trips.csv', types => {'zone': 'int'})t ORDER BY 1";
    define(&session, &folder.expand(view));

    let sql = "with z AS (SELECT * FROM'@zones.jsonl') -- all\nselect n, 'a''''b' FROM v JOIN z ON n = id ORDER BY n;";
    let file = folder.prepare(&session, sql).to_file("saved").unwrap();
    let expected = "WITH v(n) AS (SELECT zone FROM trips t),\n z AS (SELECT * FROM zones) -- all\n\
                    select n, 'a''''b' FROM v JOIN z ON n = id\n\"\"\"";
    assert!(file.contains(expected), "{file}");
    valid(&file, &[]);
}

#[test]
fn views_cannot_grow_without_limit() {
    let session = Session::default();
    define(&session, "CREATE VIEW v0 AS SELECT 1 AS n");
    for level in 1..48 {
        define(&session, &format!("CREATE VIEW v{level} AS SELECT n FROM v{}", level - 1));
    }

    let Ok(Statement::Define(deeper)) = session.parse("CREATE VIEW w AS SELECT n FROM v47") else { panic!() };
    assert!(session.define(&deeper, &|| false).unwrap_err().to_string().contains("more than 48"));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn errors_of_other_statements_point_into_their_text(
        sql in r"(COPY |CREATE VIEW |DROP VIEW )(v |AS |TO 'a.csv' |HEADER |IF |SELECT 1 |[(),'é]){0,7}",
    ) {
        let session = Session::default();
        define(&session, "CREATE VIEW earlier AS\nSELECT 1");

        let place = session.parse(&sql).err().and_then(|error| error.problems()[0].range());
        prop_assert!(place.is_none_or(|range| sql.get(range).is_some()));
    }
}

const PLANT: &str = r#"
name = "plant"
[params]
least = 1.0
[source.trips]
type = "file"
path = "@trips.csv"
fields = { tip = "float", zone = "int", at = "timestamp" }
event_time = { field = "at", max_delay = "1s", max_future = "999999d", on_late = "divert" }
[spout.ticks]
type = "generator"
fields = { n = { type = "sequence" } }
[spout.topic]
type = "kafka"
brokers = "localhost:1"
topic = "t"
group = "production"
fields = { n = "int" }
[spout.queue]
type = "redis"
server = "localhost:1"
stream = "s"
group = "production"
fields = { n = "int" }
[spout.durable]
type = "nats"
servers = "localhost:1"
stream = "s"
consumer = "production"
fields = { n = "int" }
[table.zones]
type = "file"
path = "@zones.jsonl"
fields = { id = "int", name = "text" }
[bolt.named]
sql = "SELECT name, tip FROM trips JOIN zones ON zone = id WHERE tip > $least"
[bolt.queued]
sql = "SELECT n FROM queue"
[sink.out]
type = "file"
input = "named"
path = "@out.jsonl"
"#;

#[test]
fn a_query_reads_the_components_of_a_file_without_its_sinks() {
    let folder = Folder::new();
    let session = folder.session(PLANT);
    for (sql, expected) in [
        ("SELECT name, count(*) FROM named GROUP BY ALL", "north 2, south 1"),
        ("SELECT count(*) AS n FROM TUMBLE(trips, at, INTERVAL '1 day') GROUP BY window_start ORDER BY n", "1, 2, 2"),
        ("SELECT name FROM Zones ORDER BY id DESC", "south, north"),
        ("SELECT count(*) FROM '@trips.csv' JOIN zones ON zone = id", "4"),
    ] {
        assert_eq!(folder.answer(&session, sql), expected, "{sql}");
    }
    assert!(!folder.0.path().join("out.jsonl").exists());
    let mut endless = folder.prepare(&session, "SELECT 1 FROM ticks LIMIT 3");
    let (rows, outcome) = run(&mut endless, false);
    assert_eq!((rows.as_str(), outcome.cause, endless.is_live()), ("1, 1, 1", Cause::Stopped, true));
}

#[test]
fn a_query_never_takes_data_from_the_file_s_own_topology() {
    let folder = Folder::new();
    let session = folder.session(PLANT);
    for name in ["queue", "queued", "durable"] {
        let (error, text) = folder.refusal(&session, &format!("SELECT * FROM {name}"));
        assert_eq!((error.problems()[0].code, text.as_str()), (codes::INPUT_NOT_QUERYABLE, name));
    }
    let file = folder.prepare(&session, "SELECT * FROM topic").to_file("saved").unwrap();
    assert!(file.contains("type = \"kafka\"") && !file.contains("production"), "{file}");
}

#[test]
fn a_saved_query_is_a_valid_file_with_a_suitable_view() {
    let (folder, session) = (Folder::new(), Session::default());
    for (sql, view) in [
        ("SELECT zone, count(*) AS n FROM '@trips.csv' GROUP BY ALL ORDER BY max(tip)", "bar"),
        ("SELECT date_trunc('day', at) AS day, payment, sum(tip) FROM '@trips.csv' GROUP BY ALL", "line"),
        ("SELECT sum(tip) FROM '@trips.csv'", "number"),
        ("SELECT payment, tip FROM '@trips.csv' LIMIT 2", "table"),
    ] {
        let mut query = folder.prepare(&session, sql);
        let outline = valid(&query.to_file("saved").unwrap(), &[]).outline();
        assert!(outline.components.iter().any(|it| it.name == "chart" && it.type_name == view), "{sql}: {outline}");
        assert!(!run(&mut query, true).0.is_empty(), "{sql}");
    }
}

#[test]
fn completion_offers_the_columns_of_the_named_inputs_and_paths() {
    let folder = Folder::new();
    let session = folder.session(PLANT);
    assert_eq!(session.complete(&folder.expand("SELECT pay FROM '@trips.csv' WHERE"), "pay"), ["payment"]);
    assert_eq!(session.complete("SELECT * FROM named GROUP BY na", "nam"), ["name", "named", "named_struct("]);
    assert_eq!(session.complete("", "date_tr"), ["date_trunc("]);
    assert_eq!(session.complete("", "SEL"), ["SELECT"]);
    assert_eq!(session.complete("", &folder.expand("'@tr")), [folder.expand("'@trips.csv'")]);
}

#[test]
fn a_new_file_charts_a_summary_that_suits_the_sample() {
    let folder = Folder::new();
    let mut posts = "user,select,records,time\n".to_owned();
    for hour in 0..240 {
        writeln!(posts, "u{},{hour}.5,x{hour},2024-01-{:02}T{:02}:00:00Z", hour % 2, hour / 24 + 1, hour % 24).unwrap();
    }
    folder.write("posts.csv", &posts);
    folder.write("lists.jsonl", "{\"a\": [1, {}]}\n");
    for (sample, expected) in [
        ("posts.csv", "type = \"line\"\nx = \"day\"\ny = \"avg_select\"\nseries = \"user\"\n"),
        ("zones.jsonl", "type = \"bar\"\nx = \"name\"\ny = \"records\"\n"),
        ("lists.jsonl", "type = \"number\"\n"),
    ] {
        let file = scaffold("new", &folder.0.path().join(sample)).unwrap();
        assert!(file.contains(expected), "{file}");
    }
}

#[test]
fn source_is_another_name_for_spout() {
    let file = crate::with_query("SELECT k FROM s", "");
    let outline = |file: &str| valid(file, &[]).outline().to_string();
    assert_eq!(outline(&file.replace("[spout.", "[source.")), outline(&file));
    let twice = crate::invalid(&format!("{file}[source.s]\ntype = 'stdin'"), &[]);
    assert!(twice.to_string().contains("`s` is already used"), "{twice}");
}
