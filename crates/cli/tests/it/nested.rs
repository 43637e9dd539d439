//! Records, lists and maps, from sources through queries to sinks.

use std::fs;

use crate::inference::{check, folder, long, refuse};
use crate::sql::{output, sql};

const ORDERS: &str = r#"{"id":1,"user":{"name":"ann","home":{"zip":75}},"items":[{"sku":"a","price":0.1,"qty":3,"at":"2026-01-02 03:04:05"},{"sku":"b","price":0.4,"qty":1}],"tags":["x","y"],"stock":{"n":1,"s":2}}
{"id":2,"user":{"name":"bob"},"items":[{"sku":"a","price":0.2,"qty":1}],"tags":[],"stock":{"n":4}}
{"id":3,"user":null,"items":[]}
"#;

const SOURCE: &str = r#"name = "shop"
[source.orders]
type = "file"
path = "orders.jsonl"
[source.orders.fields]
id = "int"
user = "record(name text, home record(zip int))"
items = "record(sku text, price decimal(4, 1), qty int, at timestamp)[]"
tags = "text[]"
stock = "map(int)"
[bolt.copied]
sql = "SELECT * FROM orders"
[sink.out]
type = "file"
input = "copied"
"#;

/// Queries over the orders `@`, and their rows.
const QUERIES: &[(&str, &str)] = &[
    ("SELECT sum(i.price * i.qty), max(i.at) FROM @, UNNEST(items) i WHERE i.sku = 'a'", "0.5,2026-01-02T03:04:05Z"),
    (
        "SELECT user.name, o.user.home.zip + 1, user->>'name', user->'home'->>'zip' FROM @ o",
        "ann,76,ann,75 bob,,bob, ,,,",
    ),
    ("SELECT items[2].sku, items->0->>'sku', tags[1], tags->>1, stock['s'] * 2 FROM @ WHERE id = 1", "b,a,x,y,4"),
    (
        "SELECT cardinality(items), 'y' = ANY(tags), tags @> ARRAY['x'], (items[2:])[1].qty FROM @ WHERE id = 1",
        "2,true,true,1",
    ),
    ("SELECT o.items[1].sku AS sku, count(*) FROM @ o GROUP BY o.items[1].sku ORDER BY 1", "a,2 ,1"),
    ("SELECT o.user.NAME, count(*) FROM @ o WHERE user ? 'name' GROUP BY user.name ORDER BY 1", "ann,1 bob,1"),
    ("SELECT k, sum(v) FROM @, UNNEST(stock) t(k, v) GROUP BY k ORDER BY k", "n,5 s,2"),
    (
        "SELECT s, p, n FROM @ LEFT JOIN UNNEST(items) WITH ORDINALITY t(s, p, q, a, n) ON true",
        "a,0.1,1 b,0.4,2 a,0.2,1 ,,",
    ),
    ("SELECT sum(qty), max(upper(tag)) FROM @, UNNEST(items), UNNEST(tags) tag", "8,Y"),
    ("SELECT i.* FROM @, UNNEST(items) i WHERE id = 2", "a,0.2,1,"),
    ("SELECT (SELECT sum(i.qty) FROM UNNEST(o.items) i) FROM @ o ORDER BY id", "4 1 \"\""),
    ("SELECT id FROM @ a WHERE EXISTS (SELECT 1 FROM @ b WHERE b.id = a.stock.s AND a.stock['n'] = 1)", "1"),
    ("WITH g AS (SELECT array_agg(i ORDER BY i.price) l FROM @, UNNEST(items) i) SELECT l[3].sku FROM g", "b"),
    ("SELECT sum(i.qty) FROM (SELECT coalesce(items[2], items[1]) i FROM @ UNION SELECT items[1] FROM @)", "5"),
    ("CREATE VIEW v AS SELECT id, lag(user) OVER (ORDER BY id) u FROM @; SELECT max(u.name) FROM v", "bob"),
];

#[test]
fn a_query_means_the_same_for_declared_and_inferred_types() {
    let has_parquet = cfg!(feature = "s3");
    let sink = format!("path = 'out/'\nformat = '{}'\n", if has_parquet { "parquet" } else { "json" });
    let folder = folder(&[("orders.jsonl", ORDERS), ("shop.toml", &format!("{SOURCE}{sink}"))]);
    folder.run("run shop.toml", 0);

    for input in ["copied", "'orders.jsonl'"].into_iter().chain(has_parquet.then_some("'out/'")) {
        let run = |query: &str, code| {
            let query = query.replace("FROM @", &format!("FROM {input}"));
            output(&mut sql(&folder, "-o csv --with shop.toml", &query), code)
        };
        for (query, expected) in QUERIES {
            assert_eq!(Vec::from_iter(run(query, 0).0.lines().skip(1)).join(" "), *expected, "{input}: {query}");
        }

        assert!(run("SELECT user.hom.zip FROM @", 2).1.contains("did you mean `home`"));
        assert!(run("SELECT i.prise FROM @, UNNEST(items) i", 2).1.contains("did you mean `price`"));
        if input != "copied" {
            assert_eq!(run("SELECT max(user_home_zip) FROM @", 0).0, "max\n75\n");
        }
    }
}

#[test]
fn inferred_json_stays_as_it_is_written() {
    let late =
        long("{\"pad\":\"~\",\"l\":[{\"n\":1}],\"o\":{\"a\":1}}\n").repeat(2) + r#"{"l":[{"n":0.5}],"o":{"b":0.5}}"#;
    let folder = folder(&[("a.jsonl", ORDERS), ("late.jsonl", &late), ("b.jsonl", r#"{"u":{"id":1},"u_id":2}"#)]);

    check(&folder, "SELECT items->0->>'at', items->1 ? 'at' FROM 'a.jsonl' WHERE id = 1", "2026-01-02 03:04:05,false");
    refuse(&folder, "SELECT items[0]->>'sku' FROM 'a.jsonl' WHERE id = 1", "count from 1");
    check(&folder, "SELECT items[1]->>'sku' FROM 'a.jsonl' WHERE id = 1", "a");
    check(&folder, "SELECT tags[1], stock.n FROM 'a.jsonl' WHERE id = 1", "x,1");
    assert!(check(&folder, "SELECT id FROM 'a.jsonl' ORDER BY items", "3 2 1").contains("sort as JSON"));
    check(&folder, "SELECT u.id, u->>'id', u_id FROM 'b.jsonl'", "1,1,2");
    check(&folder, "SELECT sum(i.n) FROM 'late.jsonl', UNNEST(l) i", "2200.5");
    check(&folder, "SELECT sum(v) FROM 'late.jsonl', UNNEST(o) t(k, v)", "2200.5");
    refuse(&folder, "SELECT items[0].sku FROM 'a.jsonl'", "count from 1");

    folder.write("c.jsonl", r#"{"n":1,"l":["2026-01-02","2 Jan 2026"]}"#);
    assert!(check(&folder, "SELECT upper(l[2]) FROM 'c.jsonl'", "2 JAN 2026").contains("not ISO 8601"));
    refuse(&folder, "SELECT items.sku FROM 'a.jsonl'", "UNNEST");

    output(&mut sql(&folder, "--save saved.toml", "SELECT sum(i.price) FROM 'a.jsonl', UNNEST(items) i"), 0);
    assert_eq!(folder.run("run saved.toml", 0).0, "{\"sum\":0.7}\n");
}

#[test]
fn values_are_built_and_cast() {
    let folder = folder(&[]);
    for (values, expected) in [
        (
            "(ROW(1, 'a')).f2, (named_struct('d', DATE '2026-01-31')).d + 1, (MAP[1, 0.5, 2, 3])[2] * 2",
            "a,2026-02-01,6.0",
        ),
        ("(CAST(ROW(1.25, ARRAY['7']) AS ROW<p DECIMAL(3, 1), l ARRAY<INT>>)).l[1] + 1", "8"),
        (r#"('[{"n": "2"}]'::record(n int)[])[1].n, TRY_CAST('{"n": "x"}' AS map(int)) IS NULL"#, "2,true"),
        ("(named_struct('b', 1, 'a', 2)::record(a int, b int)).a, (ROW(1, NULL) = ROW(1, NULL)) IS NULL", "2,true"),
    ] {
        check(&folder, &format!("SELECT {values}"), expected);
    }

    refuse(&folder, "SELECT named_struct('net', 100, 'tax', 19)::record(tax int, total int)", "moves no name");
    refuse(&folder, "SELECT ROW(1)::record(a int, b int)", "cannot cast");
    refuse(&folder, "SELECT (ARRAY[ROW(1)])[0]", "count from 1");
}

#[test]
fn a_sql_file_declares_nested_sources_and_sinks() {
    let script = "
        SET 'squall.dialect' = 'squall';
        CREATE TABLE orders (id INT, `user` ROW<name STRING>, items ARRAY<ROW<sku STRING, price DECIMAL(5, 2)>>,
          stock MAP<STRING, INT>, buyer AS `user`.name)
          WITH ('connector' = 'filesystem', 'path' = 'orders.jsonl', 'format' = 'json');
        CREATE TABLE lines (line ROW<who STRING, cost DECIMAL(6, 3)>, counts MAP<STRING, DOUBLE>, none ROW<n INT>)
          WITH ('connector' = 'filesystem', 'path' = 'out', 'format' = 'json');
        CREATE VIEW second AS SELECT * FROM orders WHERE id = 2;
        INSERT INTO lines (line, counts)
        SELECT ROW(buyer, price * 3), MAP[sku, stock['n']] FROM second CROSS JOIN UNNEST(items) AS t(sku, price);";
    let folder =
        folder(&[("orders.jsonl", ORDERS), ("job.sql", script), ("bad.sql", &script.replace(".name", ".nme"))]);
    folder.run("run job.sql", 0);

    let files = fs::read_dir(folder.path("out")).unwrap().filter_map(|it| fs::read_to_string(it.unwrap().path()).ok());
    assert_eq!(
        String::from_iter(files).trim(),
        r#"{"line":{"cost":0.600,"who":"bob"},"counts":{"a":4.0},"none":null}"#
    );
    assert!(folder.run("check bad.sql", 2).1.contains("unknown member"));
}

#[test]
fn a_new_member_is_refused_only_if_the_state_holds_its_record() {
    for (query, is_refused) in [
        ("SELECT stock, count(*) FROM o GROUP BY stock", true),
        ("SELECT count(DISTINCT stock) FROM o", true),
        ("SELECT a.id FROM o a JOIN o b ON a.stock = b.stock", true),
        ("SELECT a.stock FROM o a JOIN o b USING (id)", true),
        ("SELECT stock.n, sum(stock.n) FROM o GROUP BY 1", false),
    ] {
        let old = format!(
            r#"name = "t"
            source.o = {{ type = "file", path = "o.jsonl", fields = {{ id = "int", stock = "record(n int)" }} }}
            bolt.q.sql = "{query}"
            sink.out = {{ type = "stdout", input = "q" }}"#
        );
        let new = old.replace("n int", "n int, s int");
        let folder = folder(&[("o.jsonl", ORDERS), ("old.toml", &old), ("new.toml", &new)]);
        folder.run("run old.toml --state state", 0);

        let printed = folder.run("run new.toml --state state --from-now-on", i32::from(is_refused)).1;
        assert_eq!(printed.contains("another meaning"), is_refused, "{query}: {printed}");
    }
}
