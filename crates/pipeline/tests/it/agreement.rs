//! A query has one final result: in an ad hoc query, in a pipeline with each kind of sink, and split over two bolts.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;

use proptest::prelude::Rng as _;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::{Value as Json, json};
use squall::{Options, Runner, Value};
use squall_pipeline::{Form, Session};
use squall_test_servers::Postgres;
use tempfile::TempDir;

use crate::{parse, valid};

/// Queries from and to the columns `k`, `n` and `x`. `@` is the input, and `[a|b]` is a choice.
const QUERIES: &[&str] = &[
    "SELECT k, n, x FROM @ t WHERE [true|k <> 1|k > 5]",
    "SELECT k, [sum(n)|count(*)|count(DISTINCT n)|max(n)|sum(DISTINCT n % 5)] AS n, [sum(x)|avg(x)|min(x)|sum(DISTINCT x)] AS x \
     FROM @ t GROUP BY k [||HAVING count(*) % 3 > 0]",
    "SELECT k, sum(n) AS n, sum(x) AS x FROM @ t GROUP BY k",
    "SELECT k % 2 + 1 AS k, [sum(n)|count(x)] AS n, [sum(x)|median(x)] AS x FROM @ t GROUP BY t.k",
    "SELECT count(*) AS k, [sum(n)|min(n)] AS n, [sum(x)|avg(x)] AS x FROM @ t WHERE [true|k > 5]",
    "SELECT DISTINCT k, n % 3 AS n, x FROM @ t",
    "SELECT DISTINCT ON (k) k, n, x FROM @ t ORDER BY k, n [|DESC], x",
    "SELECT k, [rank()|count(*)|dense_rank()] OVER (PARTITION BY k ORDER BY x) AS n, x FROM @ t",
    "SELECT * FROM (SELECT * FROM @ t ORDER BY x DESC, n, k LIMIT 4) u",
    "SELECT coalesce(t.k, r.k) AS k, r.n, t.x FROM @ t [LEFT|FULL|RIGHT] JOIN s r ON t.k = r.k + 1 AND t.x = r.x",
    "SELECT k, n, x FROM @ t WHERE [|NOT] EXISTS (SELECT 1 FROM s r WHERE r.k = t.k + 1 AND r.x > t.x) [|OR k = 0]",
];

/// The columns `k`, `n` and the bits of `x`.
type Row = (i64, Option<i64>, Option<u64>);

fn row(k: &Json, n: &Json, x: &Json) -> Row {
    (k.as_i64().unwrap(), n.as_i64(), x.as_f64().map(f64::to_bits))
}

fn object_row(object: &Json) -> Row {
    row(&object["k"], &object["n"], &object["x"])
}

fn sorted(rows: impl IntoIterator<Item = Row>) -> Vec<Row> {
    let mut rows = Vec::from_iter(rows);
    rows.sort_unstable();
    rows
}

struct Case<'a> {
    folder: TempDir,
    postgres: &'a Postgres,
}

impl<'a> Case<'a> {
    fn new(postgres: &'a Postgres, input: &[Json]) -> Self {
        let case = Self { folder: tempfile::tempdir().unwrap(), postgres };
        fs::write(case.path("in.jsonl"), String::from_iter(input.iter().map(|row| format!("{row}\n")))).unwrap();
        case
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Returns a pipeline in which the last of the bolts is `q`.
    fn file(&self, bolts: &[(&str, &str)], sink: &str) -> String {
        let bolts = String::from_iter(bolts.iter().map(|(id, sql)| format!("[bolt.{id}]\nsql = \"{sql}\"\n")));
        format!(
            "name = 't'\n[spout.s]\ntype = 'file'\npath = '{}'\nfields = {{ k = 'int', n = 'int', x = 'float' }}\n\
             {bolts}[sink.out]\ninput = 'q'\n{sink}\n",
            self.path("in.jsonl")
        )
    }

    fn ad_hoc(&self, sql: &str, skips_partial_results: bool) -> Vec<Row> {
        let file = self.file(&[("q", "SELECT * FROM s")], "type = 'stdout'");
        let session = Session::with_file("t.toml", file.as_bytes(), &[]).unwrap();
        let mut query = session.prepare(sql).unwrap_or_else(|error| panic!("{error}"));
        if skips_partial_results {
            query.skip_partial_results();
        }

        let convert =
            |values: &[Value]| (values[0].as_i64().unwrap(), values[1].as_i64(), values[2].as_f64().map(f64::to_bits));
        let (topology, _, mut results) = query.build(2, false, false).unwrap();
        let mut rows = Vec::new();
        let outcome = results.run(runner(topology), |results| {
            rows.extend(results.new_rows().map(convert));
            true
        });
        assert!(outcome.unwrap().is_success(), "{sql}");

        if results.form() == Form::Table {
            rows.extend(results.table(usize::MAX).into_iter().map(convert));
        }
        sorted(rows)
    }

    fn run(&self, file: &str, has_state: bool) {
        let mut runner = runner(valid(file, &[]).local(2, has_state).unwrap());
        let state = tempfile::tempdir().unwrap();
        if has_state {
            runner = runner.state_dir(state.path());
        }

        let outcome = runner.run().unwrap();
        assert!(outcome.is_success(), "{file}\n{}", outcome.report());
    }

    fn file_sink(&self, option: &str) -> String {
        format!("type = 'file'\npath = '{}'\n{option}", self.path("out.jsonl"))
    }

    fn written(&self, bolts: &[(&str, &str)], option: &str, has_state: bool) -> Vec<Json> {
        self.run(&self.file(bolts, &self.file_sink(option)), has_state);

        let text = fs::read_to_string(self.path("out.jsonl")).unwrap_or_default();
        let _ = fs::remove_file(self.path("out.jsonl"));
        text.lines().map(|line| line.parse().unwrap()).collect()
    }

    fn final_rows(&self, bolts: &[(&str, &str)], has_state: bool) -> Vec<Row> {
        sorted(self.written(bolts, "emit = 'final'", has_state).iter().map(object_row))
    }

    fn change_log(&self, bolts: &[(&str, &str)]) -> Vec<Row> {
        let mut copies = BTreeMap::<Row, i64>::new();
        for change in self.written(bolts, "format = 'debezium-json'", false) {
            for (side, weight) in [("before", -1), ("after", 1)].into_iter().filter(|it| !change[it.0].is_null()) {
                *copies.entry(object_row(&change[side])).or_default() += weight;
            }
        }

        copies.into_iter().flat_map(|(row, count)| vec![row; usize::try_from(count).unwrap()]).collect()
    }

    /// Returns the last row of each key that a sink without deletions gets, if the query emits upserts.
    fn upserts(&self, sql: &str) -> Option<Vec<Row>> {
        let bolts = [("q", sql)];
        let outline = parse(&self.file(&bolts, &self.file_sink("")), &[]).ok()?.outline();
        let key = outline.components.iter().find(|it| it.name == "q")?.update_key.clone()?;

        let rows = self.written(&bolts, "", false);
        let last: BTreeMap<_, _> = rows.iter().map(object_row).map(|row| (key.first().map(|_| row.0), row)).collect();
        Some(sorted(last.into_values()))
    }

    /// Returns the rows of a PostgreSQL table with the key `k`, if that identifies a row of an updating result.
    fn table(&self, sql: &str) -> Option<Vec<Row>> {
        let sink = format!("type = 'postgres'\nurl = '{}'\ntable = 'result'\nkey = ['k']", self.postgres.url());
        let file = self.file(&[("q", sql)], &sink);
        let outline = parse(&file, &[]).ok()?.outline();
        outline.components.iter().find(|it| it.name == "q")?.update_key.as_ref().filter(|key| **key == ["k"])?;

        self.postgres.psql("DROP TABLE IF EXISTS result; CREATE TABLE result (k int8 PRIMARY KEY, n int8, x float8)");
        self.run(&file, false);
        let rows = self.postgres.psql("SELECT to_json(result) FROM result");
        Some(sorted(rows.lines().map(|line| object_row(&line.parse().unwrap()))))
    }

    /// Checks that every way to run `outer` over `inner` gives the same rows, and returns them.
    fn agreed(&self, inner: &str, outer: &str) -> Vec<Row> {
        let sql = outer.replace('@', &if inner.is_empty() { "s".to_owned() } else { format!("({inner})") });
        let expected = self.ad_hoc(&sql, false);
        let check = |way: &str, actual: Vec<Row>| assert_eq!(actual, expected, "{way}: {sql}");

        let bolts = [("q", sql.as_str())];
        check("ad hoc, at the end", self.ad_hoc(&sql, true));
        check("final rows", self.final_rows(&bolts, false));
        check("final rows, with checkpoints", self.final_rows(&bolts, true));
        check("change log", self.change_log(&bolts));

        // An upsert cannot remove the row of a key whose result has failed, or has stopped passing HAVING.
        let is_expected = |row: &Row| expected.iter().any(|it| it.0 == row.0);
        for (way, rows) in [("upserts", self.upserts(&sql)), ("table", self.table(&sql))] {
            rows.into_iter().for_each(|rows| check(way, rows.into_iter().filter(is_expected).collect()));
        }

        if !inner.is_empty() {
            let outer = outer.replace('@', "first");
            let bolts = [("first", inner), ("q", outer.as_str())];
            check("two bolts, final rows", self.final_rows(&bolts, false));
            check("two bolts, change log", self.change_log(&bolts));
        }

        expected
    }
}

fn runner<'a>(topology: squall::TopologyBuilder) -> Runner<'a> {
    Runner::new(topology.build().unwrap()).options(Options { cores: 2, ..Options::default() }).without_signals()
}

fn pick<'a, T>(random: &mut TestRng, choices: &'a [T]) -> &'a T {
    &choices[random.next_u32() as usize % choices.len()]
}

fn random_query(random: &mut TestRng) -> String {
    let mut sql = (*pick(random, QUERIES)).to_owned();
    while let Some((start, end)) = sql.find('[').zip(sql.find(']')) {
        let choice = (*pick(random, &Vec::from_iter(sql[start + 1..end].split('|')))).to_owned();
        sql.replace_range(start..=end, &choice);
    }
    sql
}

/// Returns rows whose sums depend on the order unless they are exact, and leave the range of ints on the way.
fn random_input(random: &mut TestRng) -> Vec<Json> {
    let floats = [json!(1e16), json!(-1e16), json!(1.0), json!(0.1), json!(2.5), Json::Null];
    let mut input = Vec::new();

    for _ in 0..*pick(random, &[0, 3, 12, 30]) {
        let k = *pick(random, &[0, 1, 2, 3]);
        let numbers = [vec![json!(i64::MAX), json!(7), json!(-i64::MAX)], vec![json!(2)], vec![json!(3), Json::Null]];
        for n in pick(random, &numbers).clone() {
            input.push(json!({ "k": k, "n": n, "x": pick(random, &floats) }));
        }
    }
    input
}

fn check_seeds(seeds: Range<u8>) {
    let postgres = Postgres::start();

    for seed in seeds {
        let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
        let case = Case::new(&postgres, &random_input(&mut random));
        let inner = if seed % 3 == 0 { String::new() } else { random_query(&mut random).replace('@', "s") };

        eprintln!("seed {seed}");
        case.agreed(&inner, &random_query(&mut random));
    }
}

#[test]
fn random_queries_have_one_final_result() {
    check_seeds(0..12);
}

#[test]
fn sums_are_exact_and_may_leave_their_range_on_the_way() {
    let postgres = Postgres::start();
    let input = [(i64::MAX, 1e16), (1, 1.0), (-5, -1e16)].map(|(n, x)| json!({ "k": 1, "n": n, "x": x }));
    let case = Case::new(&postgres, &input);
    let expected = |n: i64| [row(&json!(1), &json!(n), &json!(1.0))];

    assert_eq!(case.agreed("", "SELECT k, sum(n) AS n, sum(x) AS x FROM @ GROUP BY k"), expected(i64::MAX - 4));
    assert_eq!(
        case.agreed("", "SELECT k, count(*) AS n, sum(x) AS x FROM @ GROUP BY k HAVING sum(n) > 0"),
        expected(3)
    );
}

#[test]
fn an_aggregate_without_keys_has_a_result_without_rows() {
    let postgres = Postgres::start();
    let case = Case::new(&postgres, &[]);
    let total = "SELECT count(*) AS k, sum(n) AS n, sum(x) AS x FROM @";

    assert_eq!(case.agreed("", total), [(0, None, None)]);
    assert_eq!(case.agreed(&total.replace('@', "s"), "SELECT * FROM @ t"), [(0, None, None)]);
}

mod soak {
    #[test]
    #[ignore = "soak"]
    fn many_random_queries_have_one_final_result() {
        super::check_seeds(12..255);
    }
}
