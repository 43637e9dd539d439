//! Compares queries that read stored runs by key with the same queries over a list of all rows.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::Write as _;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{RngSeed, TestRunner};
use squall_sql::{NominalType, Parameter};
use squall_state::{MapState, Pool, PoolOptions, Run, SortKey, Store};
use squall_types::result::{FORMAT, Header, Layout, ROWS_TABLE};
use squall_types::{Column, DataType, Decimal, Timestamp, ToValue as _, Value};

use super::*;
use crate::error::Kind;
use crate::sql::engine::run_of;
use crate::sql::frames::{Description, JobTable};
use crate::sql::statement::{Form, Statement};
use crate::table::{RowFormat, StoredRows, take_row};

/// Few enough that the keys of a group fill several blocks.
const KEY_GROUPS: u16 = 4;
const TEXTS: [&str; 16] = [
    "",
    "a",
    "a\0",
    "ab",
    "abc",
    "a%",
    "b",
    "é",
    "\u{10ffff}",
    "\u{10ffff}z",
    "ab000000-0000-4000-8000-000000000001",
    "AB000000-0000-4000-8000-000000000001",
    "00000000-0000-0000-0000-000000000000",
    "ffffffff-ffff-ffff-ffff-ffffffffffff",
    "b1000000-0000-4000-8000-00000000000z",
    "b1000000-0000-4000-8000-00000000000a",
];

/// A result in two tasks, whose runs also have replaced rows, markers, tombstones and another table.
struct Fixture {
    layout: Layout,
    tasks: Vec<Vec<Run>>,
    rows: Vec<Vec<Value>>,
}

/// Returns the row with a number. The columns are `n, s, at, day, price, doc, v`.
fn row(number: i64, version: i64) -> Vec<Value> {
    let long = || "a".repeat(120 + number as usize % 20).into();
    let text: Value = TEXTS.get(number as usize % 17).map_or_else(long, |text| (*text).into());
    let doc = BTreeMap::from([("list".into(), Value::List([Value::Float(0.5), text.clone()].into()))]);
    let or_null = |every: i64, value: Value| if number % every == 1 { Value::Null } else { value };

    vec![
        or_null(97, Value::Int(number / 7 - 20)),
        or_null(53, text),
        or_null(41, Timestamp::from_millis(number % 23 * 3_600_000).into()),
        Timestamp::from_millis(number % 29 * 86_400_000).into(),
        Decimal::new(i128::from(number % 31) * 25, 2).unwrap().to_value(),
        Value::Map(doc.into()),
        Value::Int(number * 10 + version),
    ]
}

impl Fixture {
    fn new(key: &[usize], order: Option<usize>, others: &[usize], count: i64) -> Self {
        use DataType::{Date, Int, Json, Text};

        let price = DataType::decimal(12, 2).unwrap();
        let types = [Int, Text, DataType::Timestamp, Date, price, Json, Int];
        let names = ["n", "s", "at", "day", "price", "doc", "v"];
        let columns = names.into_iter().zip(types).map(|(name, data_type)| Column::new(name, data_type)).collect();
        let identity = [key, order.as_slice(), others].concat();
        let layout = Layout { format: FORMAT, columns, key: key.to_vec(), order, identity };

        // One task has its runs in files, and the other in memory.
        let pool = Pool::new(PoolOptions { memory: 32 << 10, ..PoolOptions::default() });
        let large = Pool::new(PoolOptions::default());
        let mut stores = [pool, large].map(|pool| Store::new(pool, 1));
        let places = StoredRows::open(RowFormat::Result, Vec::new(), KEY_GROUPS);
        let mut current = BTreeMap::new();
        let mut tasks = Vec::new();

        let open =
            |store: &mut Store, name| MapState::<(Header, Vec<Value>)>::open(store, name, None).unwrap().compact();
        let maps = stores.each_mut().map(|store| [ROWS_TABLE, "a", "b", "c"].map(|name| open(store, name)));

        for (version, every) in [(0, 1), (1, 5), (2, 11), (3, 43)] {
            for number in (0..count).step_by(every) {
                let row = row(number, version);
                let identity = Vec::from_iter(layout.identity.iter().map(|column| row[*column].clone()));
                let (key, rest) = identity.split_at(key.len());
                let sort = rest.iter().fold(SortKey::new(), |sort, value| sort.ordered(value, true, true));

                let (group, key) = places.locate(key);
                let task = usize::from(group.get() >= KEY_GROUPS / 2);
                let scope = &mut (&mut stores[task], group);
                let header = Header { stamp: 1, is_removed: version == 2, written_ms: 0 };
                let entry = (header, if header.is_removed { identity.clone() } else { row.clone() });

                if version == 3 {
                    maps[task][0].remove(scope, key, &sort).unwrap();
                } else {
                    maps[task][0].insert(scope, key, &sort, &entry).unwrap();
                    maps[task][1 + version as usize].insert(scope, key, &sort, &entry).unwrap();
                }
                if version < 2 {
                    current.insert(identity, row)
                } else {
                    current.remove(&identity)
                };
            }

            let seal = |store: &mut Store| store.seal().unwrap().wait().unwrap();
            tasks = stores.iter_mut().map(|store| seal(store).iter().map(|run| (**run).clone()).collect()).collect();
        }
        Self { layout, tasks, rows: current.into_values().collect() }
    }

    fn table<'a>(&'a self, is_stored: bool, files: &mut Vec<&'a File>) -> JobTable<'a> {
        if !is_stored {
            return JobTable::Supplied {
                columns: Cow::Borrowed(&self.layout.columns),
                rows: Cow::Borrowed(&self.rows),
            };
        }
        let tasks = self.tasks.iter().map(|runs| runs.iter().map(|run| run_of(run, files)).collect()).collect();
        let bytes = 100 * self.rows.len() as u64;
        let nominal = vec![NominalType::Own; self.layout.columns.len()].into();
        JobTable::Stored {
            layout: Cow::Borrowed(&self.layout),
            nominal,
            format: RowFormat::Result,
            key_groups: KEY_GROUPS,
            bytes,
            tasks,
        }
    }
}

struct Fixtures(BTreeMap<&'static str, Fixture>);

impl Fixtures {
    fn new(count: i64) -> Self {
        Self(BTreeMap::from([
            ("by_n", Fixture::new(&[0], Some(2), &[1], count)),
            ("by_s", Fixture::new(&[1], None, &[0], count)),
            ("by_n_s", Fixture::new(&[0, 1], None, &[], count)),
            ("by_s_n", Fixture::new(&[1, 0], Some(3), &[], count)),
            ("by_day", Fixture::new(&[3, 2], Some(0), &[], count)),
            ("by_price", Fixture::new(&[4], Some(1), &[], count)),
            ("by_nothing", Fixture::new(&[], Some(0), &[1], count)),
        ]))
    }

    /// Sends a job as a server does, and collects the reports.
    fn ask(&self, sql: &str, goal: Goal, is_stored: bool) -> Result<(Description, Vec<Vec<Value>>)> {
        let Form::Query(query) = Statement::single(sql, &mut Default::default())?.form else { panic!("{sql}") };
        let mut files = Vec::new();
        let names = query.needs.tables.iter().map(|table| table.name.as_str());
        let tables = names.map(|name| self.0[name].table(is_stored, &mut files)).collect();

        let text = |text: &str| Parameter { text: Some(text.to_owned()), data_type: None };
        let parameters = vec![text("{3,NULL,-20,3}"), text("{a,ab}"), text("{}")].into();
        let job = Job {
            sql: sql.into(),
            tables,
            directory: None,
            parameters,
            time_zone: "Europe/Berlin".into(),
            goal,
            memory: 512 << 20,
            files: files.len(),
        };

        let (mut own, other) = UnixStream::pair().unwrap();
        let process = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(|| serve(&Arc::new(other))).unwrap();
        let mut bytes = Vec::new();
        frames::encode(&job, &[], &mut bytes).unwrap();
        own.write_all(&bytes).unwrap();
        for some in files.chunks(2) {
            files::send(own.as_fd(), some).unwrap();
        }

        bytes.clear();
        own.read_to_end(&mut bytes).unwrap();
        process.join().unwrap().unwrap();

        let mut description = None;
        let mut rows = Vec::new();
        let mut rest = &bytes[..];
        while let Some(length) = rest.split_off(..4) {
            let body = rest.split_off(..u32::from_le_bytes(length.try_into().unwrap()) as usize).unwrap();
            match frames::decode(body).unwrap() {
                (Report::Planned(found), _) => description = Some(found),
                (Report::Rows { count, .. }, mut page) => rows.extend((0..count).map(|_| take_row(&mut page).unwrap())),
                (Report::Failed(error), _) => return Err(error),
            }
        }
        Ok((description.unwrap(), rows))
    }

    fn rows(&self, sql: &str) -> Vec<Vec<Value>> {
        self.ask(sql, Goal::Rows, true).unwrap_or_else(|error| panic!("{sql}: {error}")).1
    }

    /// Returns the number of rows, which must be the same with and without keys.
    fn compare(&self, sql: &str) -> usize {
        let [found, expected] = [true, false].map(|is_stored| {
            let (_, mut rows) = self.ask(sql, Goal::Rows, is_stored).unwrap_or_else(|error| panic!("{sql}: {error}"));
            rows.sort();
            rows
        });
        assert!(found == expected, "{sql}: {} rows for {}", found.len(), expected.len());
        found.len()
    }

    fn reads(&self, sql: &str) -> String {
        let (description, _) = self.ask(sql, Goal::Explain, true).unwrap_or_else(|error| panic!("{sql}: {error}"));
        Vec::from_iter(description.plan.iter().filter_map(|line| line.strip_prefix("read "))).join("; ")
    }
}

#[test]
fn conditions_and_joins_use_the_key() {
    const JOINED: &str = "the keys that the join needs, or else all rows";
    let fixtures = Fixtures::new(700);

    for (rest, expected) in [
        ("by_n WHERE n = 3 AND v * 2 > 0", "1 key"),
        ("by_n WHERE n IN (3, 4, 3, NULL) OR 7 = n", "3 keys"),
        ("by_n WHERE n = ANY($1)", "2 keys"),
        ("by_n WHERE n = ANY(ARRAY[1, 2 + 2])", "2 keys"),
        ("by_n WHERE n BETWEEN 1 AND 5 AND at >= '1970-01-01 05:00Z'", "5 keys"),
        ("by_n WHERE n > 70", "1 range of keys"),
        ("by_s WHERE s LIKE 'ab%'", "1 range of keys"),
        ("by_s WHERE s = ANY($2)", "2 keys"),
        ("by_n_s WHERE n = 3", "1 range of keys"),
        ("by_n_s WHERE (n, s) IN ((-20, 'ab'), (-20, 'abc'))", "2 keys"),
        ("by_day WHERE day = '1970-01-03' AND at < DATE '1970-01-02'", "1 range of keys"),
        ("by_day WHERE day = '1970-01-03' AND at = ANY('{1970-01-01 02:00Z}')", "1 key"),
        ("by_price WHERE price IN (1, 2.50)", "2 keys"),
        ("by_n WHERE n = 3 OR v = 50", "all rows"),
        ("by_n WHERE n IN (3, 2.5)", "all rows"),
        ("by_n WHERE n NOT IN (3)", "all rows"),
        ("by_n_s WHERE s = 'a'", "all rows"),
        ("by_s WHERE s LIKE '%b'", "all rows"),
        ("by_s WHERE s ILIKE 'ab%'", "all rows"),
    ] {
        let sql = format!("SELECT * FROM {rest}");
        assert_eq!(fixtures.reads(&sql).split_once(": ").unwrap().1, expected, "{sql}");
        assert!(fixtures.compare(&sql) > 0, "{sql}");
    }
    assert_eq!(fixtures.reads("SELECT 1 FROM by_n WHERE n = ANY($3)"), "by_n: 0 keys");

    for (rest, expected) in [
        ("by_s a JOIN by_n b ON a.n = b.n WHERE a.s = 'a'", format!("by_s: 1 key; by_n: {JOINED}")),
        ("by_n a JOIN by_n b ON a.n = b.n WHERE b.v < 99", format!("by_n: {JOINED}; by_n: all rows")),
        ("by_n WHERE n IN (SELECT n + 1 FROM by_s WHERE s = 'b')", format!("by_n: {JOINED}; by_s: 1 key")),
        ("(VALUES (3), (4)) a (n) LEFT JOIN by_n_s b USING (n)", format!("by_n_s: {JOINED}")),
        ("by_n a LEFT JOIN (VALUES (3)) b (n) USING (n)", "by_n: all rows".to_owned()),
    ] {
        let sql = format!("SELECT * FROM {rest}");
        assert_eq!(fixtures.reads(&sql), expected, "{sql}");
        assert!(fixtures.compare(&sql) > 0, "{sql}");
    }
}

/// Returns constants that a column can be compared with.
fn constant(column: &str) -> BoxedStrategy<String> {
    let texts = || select(&TEXTS[..]).prop_map(|text| format!("'{}'", text.replace('\0', " ")));
    let value = match column {
        "n" => prop_oneof![9 => (-22..40_i64).prop_map(|n| n.to_string()), 1 => Just("2.5".to_owned())].boxed(),
        "s" => texts().boxed(),
        "at" => (0..23_u8).prop_map(|hour| format!("'1970-01-01 {hour:02}:00Z'")).boxed(),
        "day" => ("(DATE |TIMESTAMP |)", 1..30_u8).prop_map(|(kind, day)| format!("{kind}'1970-01-{day:02}'")).boxed(),
        _ => "[0-7](\\.25|\\.500|\\.251|)".boxed(),
    };
    prop_oneof![15 => value, 1 => Just("NULL".to_owned())].boxed()
}

fn comparison(column: &'static str) -> BoxedStrategy<String> {
    let pattern = "(|a|ab|ab0|b1|f|0|\u{10ffff}|a\\\\%)(%|_%|)";
    let forms = ("(=|=|=|<|<=|>|>=|<>)", constant(column), constant(column), pattern, 0..7_u8);

    let write = move |(op, a, b, pattern, form): (String, String, String, String, u8)| match form {
        0 => format!("{column} IN ({a}, {b})"),
        1 => format!("{column} BETWEEN {a} AND {b}"),
        2 => format!("{a} {op} {column}"),
        3 | 4 if column == "s" => format!("s LIKE '{pattern}'"),
        _ => format!("{column} {op} {a}"),
    };
    forms.prop_map(write).boxed()
}

/// Returns a table, and a condition on the columns by which it is stored.
fn filtered() -> impl Strategy<Value = (&'static str, String)> {
    let tables: &[(&str, &[&str])] = &[
        ("by_n", &["n", "n", "at"]),
        ("by_s", &["s"]),
        ("by_n_s", &["n", "s"]),
        ("by_s_n", &["s", "s", "n", "day"]),
        ("by_day", &["day", "day", "at", "n"]),
        ("by_price", &["price", "s"]),
        ("by_nothing", &["n"]),
    ];

    select(tables.to_vec()).prop_flat_map(|(table, columns)| {
        let leaves = select(columns).prop_flat_map(comparison);
        let condition = leaves.prop_recursive(2, 4, 2, |inner| {
            (inner.clone(), "(AND|AND|AND|OR|OR|AND NOT)", inner).prop_map(|(a, op, b)| format!("({a} {op} {b})"))
        });
        (Just(table), condition)
    })
}

fn runner(cases: u32) -> TestRunner {
    TestRunner::new(ProptestConfig { cases, rng_seed: RngSeed::Fixed(1), max_shrink_iters: 0, ..Default::default() })
}

#[test]
fn a_condition_selects_the_rows_of_a_scan() {
    let fixtures = Fixtures::new(400);
    let check = |(table, condition): (&str, String)| {
        fixtures.compare(&format!("SELECT v FROM {table} WHERE {condition}"));
        Ok(())
    };
    runner(400).run(&filtered(), check).unwrap();
}

#[test]
fn a_join_gives_the_rows_of_a_scan() {
    let fixtures = Fixtures::new(150);
    let on = select(&["a.n = b.n", "a.n = b.n AND a.s = b.s", "a.s = b.s AND b.n = 3", "a.n = b.price"][..]);

    let check = |((left, condition), (right, _), on, form): ((&str, String), (&str, String), &str, u8)| {
        let left = format!("(SELECT * FROM {left} WHERE {condition} ORDER BY v LIMIT 20) a");
        let right = format!("{right} b");
        fixtures.compare(&match form {
            0 => format!("SELECT a.v, b.v AS w FROM {left} JOIN {right} ON {on}"),
            1 => format!("SELECT a.v, b.v AS w FROM {left} LEFT JOIN {right} ON {on}"),
            2 => format!("SELECT a.v, b.v AS w FROM {left} RIGHT JOIN {right} ON {on}"),
            3 => format!("SELECT a.v, b.v AS w FROM {left} FULL JOIN {right} ON {on}"),
            4 => format!("SELECT b.v FROM {right} WHERE EXISTS (SELECT 1 FROM {left} WHERE {on})"),
            5 => format!("SELECT a.v FROM {left} WHERE NOT EXISTS (SELECT 1 FROM {right} WHERE {on})"),
            _ => format!("SELECT a.v, a.n NOT IN (SELECT n FROM {right}) AS absent FROM {left}"),
        });
        Ok(())
    };
    runner(100).run(&(filtered(), filtered(), on, 0..7_u8), check).unwrap();
}

#[test]
fn a_read_continues_after_each_step() {
    let by_day = Fixture::new(&[3], None, &[6], 12_000);
    let fixtures = Fixtures(BTreeMap::from([("by_day", by_day), ("one", Fixture::new(&[], Some(6), &[], 12_000))]));

    for rest in [
        "by_day",
        "by_day WHERE day > '1970-01-03'",
        "by_day WHERE day IN (SELECT day FROM one WHERE v < 160)",
        "one WHERE v BETWEEN 1000 AND 100000",
    ] {
        assert!(fixtures.compare(&format!("SELECT v FROM {rest}")) > 5_000, "{rest}");
    }
}

#[test]
fn results_are_complete_when_the_run_ends() {
    let fixtures = Fixtures::new(700);
    let all = &fixtures.0["by_n"].rows;
    let ints = |sql: &str| Vec::from_iter(fixtures.rows(sql).concat().iter().map(|value| value.as_i64().unwrap()));

    let mut values = Vec::from_iter(all.iter().map(|row| row[6].as_i64().unwrap()));
    values.sort_unstable();
    let count = values.len() as i64;

    assert_eq!(ints("SELECT count(*), sum(v)::bigint FROM by_n"), [count, values.iter().sum()]);
    assert_eq!(ints("SELECT count(*) FROM by_n WHERE n = ANY($3)"), [0]);
    assert_eq!(ints("SELECT v FROM by_n ORDER BY -v DESC"), values);

    let list = Vec::from_iter(values[..20].iter().rev().map(i64::to_string)).join(",");
    assert_eq!(ints(&format!("SELECT v FROM by_n WHERE v = ANY('{{NULL,{list}}}') ORDER BY v")), values[..20]);
    assert_eq!(ints(&format!("SELECT count(*) FROM by_n WHERE NOT (v = ANY('{{NULL,{list}}}'))")), [0]);

    assert_eq!(ints("SELECT v FROM by_n ORDER BY v LIMIT 3 OFFSET 2"), values[2..5]);
    assert_eq!(ints("SELECT sum(c)::bigint FROM (SELECT count(*) AS c FROM by_n GROUP BY s)"), [count]);
    assert_eq!(ints("SELECT count(*) FROM (SELECT v FROM by_n WHERE random() < 2)"), [count]);
    assert_eq!(ints("SELECT 1 + 1 UNION ALL SELECT 3 ORDER BY 1"), [2, 3]);
    assert_eq!([0, 5].map(|rows| ints(&format!("SELECT v + 1 FROM by_n LIMIT {rows}")).len()), [0, 5]);

    let windows = ints("SELECT count(*) FROM TUMBLE(by_s, day, INTERVAL '1 day') GROUP BY window_start");
    assert_eq!((windows.len(), windows.iter().sum()), (29, fixtures.0["by_s"].rows.len() as i64));
}

#[test]
fn a_row_that_fails_ends_the_query() {
    let fixtures = Fixtures::new(700);
    for sql in [
        "SELECT v FROM by_n WHERE 1 / n > 0",
        "SELECT 1 / n FROM by_n",
        "SELECT sum(1 / n) FROM by_n",
        "SELECT 1 / (count(*) - count(*)) FROM by_n",
    ] {
        let Err(error) = fixtures.ask(sql, Goal::Rows, true) else { panic!("{sql}") };
        assert!(error.kind == Kind::BadRow && error.cause.ends_with("failed: division by zero"), "{sql}: {error}");
    }
}

#[test]
fn limit_and_offset_can_exceed_those_of_a_top_n() {
    let fixtures = Fixtures::new(700);
    let ints = |sql: &str| Vec::from_iter(fixtures.rows(sql).concat().iter().map(|value| value.as_i64().unwrap()));
    let all = ints("SELECT v FROM by_n ORDER BY v");
    assert_eq!(ints("SELECT v FROM by_n ORDER BY v LIMIT 1048575"), all);
    assert_eq!(ints("SELECT v FROM by_n ORDER BY -v DESC LIMIT 9223372036854775807 OFFSET 3"), all[3..]);
    assert_eq!(ints("SELECT v + 1 FROM by_n LIMIT 200000 OFFSET 3").len(), all.len() - 3);

    let many = "SELECT n FROM (SELECT a AS n FROM generate_series(0, 59999) a \
                UNION ALL SELECT b FROM generate_series(60000, 100999) b) AS both_halves";
    assert_eq!(ints(&format!("{many} ORDER BY n DESC LIMIT 2 OFFSET 100001")), [998, 997]);
    assert_eq!(ints(&format!("{many} ORDER BY n % 50000 DESC, n LIMIT 2 OFFSET 2000")), [48_999, 98_999]);

    let newest = "SELECT DISTINCT ON (n) v FROM by_n ORDER BY n DESC, v";
    assert_eq!(ints(&format!("{newest} LIMIT 5000 OFFSET 1")), ints(&format!("{newest} LIMIT 500 OFFSET 1")));
}

#[test]
fn a_column_can_be_qualified_by_its_pipeline() {
    let fixtures = Fixtures::new(700);
    let expected = fixtures.rows("SELECT v, doc['list'] FROM by_n ORDER BY v");

    for table in ["shop.by_n", "db.shop.by_n"] {
        let sql = format!("SELECT shop.by_n.v, {table}.doc['list'] FROM {table} ORDER BY {table}.v");
        assert_eq!(fixtures.rows(&sql), expected, "{sql}");
    }
}

#[test]
fn aggregates_and_top_rows_of_a_scan_equal_those_of_its_rows() {
    let fixtures = Fixtures::new(5_000);
    let rows = fixtures.rows("SELECT n, v FROM by_s WHERE v % 3 <> 0");

    let mut groups = BTreeMap::<Value, (i64, i64)>::new();
    for row in &rows {
        let (count, sum) = groups.entry(row[0].as_i64().map(|n| n % 5).into()).or_default();
        *count += 1;
        *sum += row[1].as_i64().unwrap();
    }
    let expected = Vec::from_iter(groups.into_iter().map(|(key, (count, sum))| vec![key, count.into(), sum.into()]));
    let sql = "SELECT n % 5, count(*), sum(v)::bigint FROM by_s WHERE v % 3 <> 0 GROUP BY 1 ORDER BY 1 NULLS FIRST";
    assert!(rows.len() > 128 && fixtures.rows(sql) == expected, "{}", rows.len());

    let mut expected = rows;
    expected.sort_by(|a, b| b[1].cmp(&a[1]));
    assert_eq!(fixtures.rows("SELECT n, v FROM by_s WHERE v % 3 <> 0 ORDER BY v DESC LIMIT 7"), expected[..7]);
}
