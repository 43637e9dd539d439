//! The planner's errors, and the facts that it reports about a query.

use std::collections::BTreeSet;

use squall_sql::physical::PhysicalNode;

use crate::common::{catalog, event, plan};

/// Returns each error's message and underlined text.
fn errors(sql: &str) -> Vec<(String, String)> {
    let mut catalog = catalog();
    catalog.streams.insert("totals".into(), plan("SELECT k, count(*) FROM a GROUP BY k").output().clone());
    catalog.streams.insert("untimed".into(), plan("SELECT at + INTERVAL '1 second' AS at FROM a").output().clone());
    let Err(errors) = squall_sql::plan(sql, &catalog) else { panic!("{sql} was accepted") };
    let text = |error: &squall_sql::SqlError| error.byte_range(sql).map_or("", |range| &sql[range]).to_owned();
    errors.iter().map(|error| (error.message.clone(), text(error))).collect()
}

/// Each query, the start of its underlined text, and a part of its message. `@` is a tumbling window.
const REFUSED: &[(&str, &str, &str)] = &[
    ("SELECT k FROM a ORDER BY k", "ORDER BY k", "not supported"),
    ("SELECT at FROM a ORDER BY at DESC", "ORDER BY at", "not supported"),
    ("SELECT k FROM a OFFSET 5", "OFFSET 5", "not supported"),
    ("SELECT k FROM a FOR UPDATE", "FOR", "not supported"),
    ("SELECT k INTO t FROM a", "INTO", "not supported"),
    ("SELECT k FROM a WHERE true CLUSTER BY k", "CLUSTER", "not supported"),
    ("SELECT k FROM a TABLESAMPLE SYSTEM (10)", "TABLESAMPLE", "not supported"),
    ("SELECT k FROM a UNION ALL SELECT n FROM b", "n", "text and int"),
    ("SELECT k FROM a UNION ALL SELECT k, n FROM b", "SELECT", "2 column(s)"),
    ("SELECT k FROM a; SELECT k FROM b", "SELECT k FROM b", "one statement"),
    ("DELETE FROM a", "DELETE", "only SELECT"),
    ("SELECT FROM a", "SELECT", "at least one column"),
    ("SELECT k FROM c", "c", "unknown stream"),
    ("SELECT k FROM sites", "sites", "is a table"),
    (r#"SELECT k AS " a" FROM a"#, r#"" a""#, "not a valid column name"),
    ("SELECT stddev(at - at) FROM a", "stddev", "does not accept interval"),
    ("SELECT INTERVAL '1 month' FROM a", "'1 month'", "cannot be stored"),
    ("SELECT current_watermark(n) FROM a", "current_watermark", "event time"),
    ("SELECT a.k FROM a ASOF JOIN b ON a.k = b.k AND a.at < b.at", "JOIN", "ASOF JOIN needs"),
    ("SELECT * FROM (SELECT k, count(*) FROM a GROUP BY k ORDER BY 2) t LIMIT 1", "ORDER BY", "not supported"),
    (r#"SELECT "K" FROM a"#, r#""K""#, "unknown column"),
    ("SELECT z.* FROM a", "z", "no stream or table"),
    ("SELECT k FROM a WHERE n", "n", "bool"),
    ("SELECT k FROM a WHERE count(*) > 1", "count", "not allowed"),
    ("SELECT sum(max(n)) FROM a", "max", "not allowed"),
    ("SELECT sum(k) FROM a", "sum", "does not accept text"),
    ("SELECT sum(n ORDER BY k) FROM a", "sum", "ORDER BY"),
    ("SELECT sum(n) WITHIN GROUP (ORDER BY n) FROM a", "sum", "WITHIN GROUP"),
    ("SELECT approx_quantile(x, 2) FROM a", "2", "from 0 to 1"),
    ("SELECT k, n FROM a GROUP BY k", "n", "must be in GROUP BY"),
    ("SELECT k FROM a GROUP BY 2", "2", "position"),
    ("SELECT k, count(*) FROM @ GROUP BY k", "TUMBLE", "must group by"),
    ("SELECT count(*) FROM @ GROUP BY window_start, ROLLUP (window_end)", "window_start", "grouping sets"),
    (
        "SELECT min(window_end) FROM SESSION(a, at, '1s') GROUP BY window_end",
        "window_end",
        "after the rows are grouped",
    ),
    ("SELECT unnest(tags), count(*) OVER () FROM a", "tags", "OVER"),
    ("SELECT (SELECT count(*) FROM b WHERE b.k = a.k GROUP BY ()) FROM a", "SELECT", "in this way"),
    ("SELECT * FROM TUMBLE(a, n, INTERVAL '1 second')", "n", "event time"),
    ("SELECT * FROM TUMBLE(untimed, at, INTERVAL '1 second')", "at", "event time"),
    ("SELECT * FROM TUMBLE(a, at)", "TUMBLE", "TUMBLE(stream, time, size)"),
    ("SELECT * FROM TUMBLE(a, at, INTERVAL '0 seconds')", "'0 seconds'", "greater than zero"),
    ("SELECT * FROM HOP(a, at, INTERVAL '1 hour', INTERVAL '1 minute')", "'1 hour'", "slide is longer"),
    ("SELECT * FROM HOP(a, at, INTERVAL '1 second', INTERVAL '2 days')", "'1 second'", "172800 panes"),
    ("SELECT * FROM SESSION(a, at, INTERVAL '1 second')", "SESSION", "needs GROUP BY"),
    ("SELECT a.k FROM a JOIN b ON a.at < b.at AND a.at > b.at", "JOIN", "empty"),
    ("SELECT k FROM a JOIN b ON a.at = b.at", "k", "ambiguous"),
    ("SELECT a.k FROM a JOIN a ON true", "a", "twice"),
    ("SELECT t FROM a CROSS JOIN UNNEST(k) t", "k", "list"),
    ("SELECT t FROM a CROSS JOIN UNNEST(tags) t(x, y)", "UNNEST", "one column"),
    ("SELECT t FROM a LEFT JOIN UNNEST(tags) t ON t = k", "JOIN", "ON true"),
    ("SELECT now()", "now", "needs a FROM clause"),
    ("SELECT * FROM (SELECT k FROM a ORDER BY k) t LIMIT 1", "ORDER BY k", "not supported"),
    ("VALUES (1)", "VALUES", "reads no stream"),
    ("WITH RECURSIVE t AS (SELECT 1) SELECT * FROM t", "WITH", "not supported"),
    ("SELECT k, k, k AS k_2 FROM a", "k_2", "two columns"),
    ("SELECT DISTINCT k FROM a ORDER BY n LIMIT 1", "n", "must be selected"),
    ("SELECT k FROM a LIMIT n", "n", "constant"),
    ("SELECT * EXCLUDE (z) FROM a", "z", "no column"),
    ("SELECT k FROM a WHERE rank() OVER () = 1", "rank", "not allowed"),
    ("SELECT nth_value(n, 2) OVER () FROM a", "nth_value", "not supported"),
    ("SELECT ntile(0) OVER () FROM a", "0", "at least one"),
    ("SELECT sum(n) OVER (ORDER BY at ROWS INTERVAL '1 minute' PRECEDING) FROM a", "sum", "number of rows"),
    ("SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY n) OVER () FROM a", "percentile_cont", "with OVER"),
    ("SELECT lag(n, 2) IGNORE NULLS OVER (ORDER BY at) FROM a", "lag", "one argument"),
    ("SELECT sum(n) OVER (ORDER BY k RANGE 1 PRECEDING) FROM a", "sum", "one ORDER BY key"),
    ("SELECT sum(rank() OVER ()) OVER () FROM a", "sum", "nested"),
    ("SELECT k FROM a WHERE n IN (SELECT n, x FROM b)", "n", "2 columns"),
    ("SELECT a.k FROM a RIGHT JOIN sites ON true", "JOIN sites", "kind of join"),
    ("SELECT a.k FROM a JOIN b", "JOIN b", "ON condition"),
    ("SELECT a.k FROM a JOIN totals FOR SYSTEM_TIME AS OF a.at t ON a.k = t.k", "JOIN", "versions"),
    ("SELECT a.k FROM a JOIN b FOR SYSTEM_TIME AS OF proctime() ON a.k = b.k", "JOIN", "updating result"),
    ("SELECT t.k FROM totals t JOIN totals FOR SYSTEM_TIME AS OF proctime() u ON t.k = u.k", "JOIN", "left side"),
    ("SELECT * FROM TUMBLE(a, at, INTERVAL '1 hour', 'Asia/Tokyo')", "'1 hour'", "whole number of days"),
    ("SELECT * FROM CUMULATE(a, at, '2s', '5s')", "'2s'", "divide"),
    ("SELECT k FROM TABLE(SESSION(TABLE a, DESCRIPTOR(at), '1s')) GROUP BY k, window_end", "SESSION", "PARTITION BY"),
];

#[test]
fn unsupported_sql_is_refused_with_its_span() {
    let mut wrong = Vec::new();
    for (sql, underlined, message) in REFUSED {
        let errors = errors(&sql.replace('@', "TUMBLE(a, at, INTERVAL '1 second')"));
        if !matches!(errors.as_slice(), [(found, text)] if found.contains(message) && text.starts_with(underlined)) {
            wrong.push((sql, errors));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn errors_in_several_clauses_are_reported_together() {
    let sql = "SELECT kk, sum(nn), x FROM TUMBLE(a, id, INTERVAL '1 second') WHERE xx > 0 \
               GROUP BY kkk, window_start HAVING max(idd) > 1 OFFSET 3";
    let underlined: Vec<_> = errors(sql).into_iter().map(|(_, text)| text).collect();
    assert_eq!(underlined, ["kk", "nn", "id", "xx", "kkk", "idd", "OFFSET 3"]);
}

#[test]
fn damaged_queries_are_planned_or_refused_without_a_panic() {
    let queries = [
        "SELECT k , window_start , sum ( DISTINCT n ) FILTER ( WHERE x > 1 ) AS s , row_number ( ) OVER ( PARTITION BY \
         window_end ORDER BY s ) AS r FROM HOP ( a , at , '1s' , '2s' ) , UNNEST ( tags ) t GROUP BY 1 , window_end \
         HAVING s > 1 QUALIFY r <= 3",
        "SELECT * FROM a JOIN sites s ON a . k = s . k UNION ALL SELECT b . * , k , k , x FROM b",
        "SELECT a . k , count ( * ) FROM a LEFT JOIN b ON a . n = b . x AND b . at BETWEEN a . at AND a . at + \
         INTERVAL '1s' GROUP BY a . k",
        "WITH t AS ( SELECT DISTINCT k , n FROM a ) SELECT * EXCLUDE ( n ) , ( SELECT count ( * ) FROM b WHERE b . k = \
         t . k ) FROM t FULL JOIN b USING ( k , n ) WHERE n NOT IN ( SELECT n FROM a ) ORDER BY 1 LIMIT 3",
    ];
    let (catalog, words) = (catalog(), Vec::from_iter(queries.iter().flat_map(|sql| sql.split(' '))));
    for sql in queries {
        let tokens: Vec<_> = sql.split(' ').collect();
        for position in 0..tokens.len() {
            for word in words.iter().skip(position % 19).step_by(19).chain(&[""]) {
                let sql = [&tokens[..position], &[word], &tokens[position + 1..]].concat().join(" ");
                assert!(squall_sql::plan(&sql, &catalog).err().is_none_or(|errors| !errors.is_empty()), "{sql}");
            }
        }
    }
}

#[test]
fn inputs_are_found_without_a_catalog() {
    let sql = "SELECT * FROM HOP(x.late, at, '1s', '2s') JOIN t ON true UNION ALL SELECT * FROM t, UNNEST(l) u";
    let inputs = squall_sql::inputs(sql).expect("it parses");
    let found: Vec<_> = inputs.into_iter().map(|(name, range)| (name, &sql[range.expect("a range")])).collect();
    assert_eq!(found, [("x.late".to_owned(), "x.late"), ("t".to_owned(), "t")]);
}

#[test]
fn results_are_named_as_in_postgres() {
    let query = plan(r#"SELECT K, n::text, upper(k), x + 1, id AS Big, id AS "Big", a.at FROM a"#);
    let names: Vec<_> = query.output().columns.iter().map(|column| column.name.as_str()).collect();
    assert_eq!(names, ["k", "n", "upper", "column4", "big", "Big", "at"]);
    assert_eq!(query.output().event_time, Some(6));
    assert_eq!(plan("SELECT count(*), k FROM a GROUP BY k").output().update_key, Some(vec![1]));
}

#[test]
fn order_by_leaves_an_updating_result_as_it_is() {
    let plain = "SELECT k, count(*) AS c FROM a GROUP BY k";
    let [plain, ordered] = [plain, &format!("{plain} ORDER BY count(*) DESC")].map(plan);
    assert!(ordered.ignores_order() && !plain.ignores_order());
    assert_eq!(ordered.output(), plain.output());
}

#[test]
fn a_source_learns_the_columns_and_filter_of_a_query() {
    let query = plan("SELECT t, count(*) FROM TUMBLE(a, at, '1s'), UNNEST(tags) t WHERE n > 1 GROUP BY t, window_end");
    assert_eq!(query.used_columns("a"), BTreeSet::from([2, 4, 5]));
    let filter = query.filter("a").expect("a filter");
    assert_eq!([1, 2].map(|n| filter.test(&event("x", n, 0))), [Ok(false), Ok(true)]);

    let join = plan("SELECT a.id FROM a LEFT JOIN b ON a.k = b.k AND a.at = b.at WHERE b.n IS NULL");
    assert_eq!((join.used_columns("a"), join.used_columns("b")), ([0, 1, 5].into(), [1, 2, 5].into()));
    assert!(join.filter("a").is_none() && join.filter("b").is_none());
    assert!(plan("SELECT k FROM a WHERE n > 1 UNION ALL SELECT k FROM a").filter("a").is_none());
    assert!(plan("SELECT t FROM a, UNNEST(tags) t WHERE t = k").filter("a").is_none());
}

#[test]
fn the_state_version_changes_exactly_with_the_meaning_of_the_state() {
    let version = |sql: &str| plan(sql).lowered().nodes.last().and_then(PhysicalNode::state_version).expect("state");
    let original = "SELECT k, sum((n + 1) * 2) FROM HOP(a, at, '1s', '4s') GROUP BY k, window_start";
    let compatible = "SELECT upper(e.K), SUM((e.n+1) * (2)) / 2 AS half, window_end FROM HOP(a, at, '1s', '4000ms') e \
                      WHERE x > 0 GROUP BY window_end, k HAVING half > 0";
    assert_eq!(version(original), version(compatible));
    let edits = [
        ("sum", "max"),
        ("(n + 1)", "n + 1"),
        ("n +", "x +"),
        ("'1s'", "'2s'"),
        ("'4s'", "'5s'"),
        ("BY k", "BY id, k"),
    ];
    for (from, to) in edits {
        assert_ne!(version(original), version(&original.replace(from, to)), "{from} to {to}");
    }
}

#[test]
fn plans_keep_the_least_state_and_update_only_if_they_must() {
    let window = |stream| format!("(SELECT k, window_end AS w FROM TUMBLE({stream}, at, '1s') GROUP BY 1, 2)");
    let cases = [
        (
            "SELECT a.id FROM a, b WHERE a.k = b.k AND b.at BETWEEN a.at AND a.at + '1s'".to_owned(),
            "interval join",
            false,
        ),
        (format!("SELECT k FROM {} l JOIN {} r USING (k, w)", window("a"), window("b")), "interval join", false),
        (format!("SELECT w, count(*) FROM {} t GROUP BY w", window("a")), "closes its window", false),
        ("SELECT a.id FROM a JOIN b USING (k)".to_owned(), "grows with the input", false),
        ("SELECT a.id FROM a LEFT JOIN b USING (k)".to_owned(), "regular left join", true),
        ("SELECT id FROM a WHERE k IN (SELECT k FROM b)".to_owned(), "semi-join", false),
        ("SELECT id FROM a, sites WHERE a.k = sites.k".to_owned(), "table join on [a.k = sites.k]", false),
        ("SELECT DISTINCT ON (k) id FROM a ORDER BY k, at".to_owned(), "top 1", false),
        ("SELECT * FROM (SELECT *, rank() OVER (ORDER BY n) AS r FROM a) WHERE r <= 3".to_owned(), "top 3", true),
        ("SELECT lag(n) OVER (PARTITION BY k ORDER BY at) FROM a".to_owned(), "running results", false),
        ("SELECT lead(n) OVER (PARTITION BY k ORDER BY at) FROM a".to_owned(), "all rows", true),
    ];
    for (sql, line, updates) in cases {
        let query = plan(&sql);
        assert!(query.explain().contains(line) && query.output().has_changes == updates, "{sql}\n{}", query.explain());
    }
    assert_eq!(plan("SELECT DISTINCT k FROM a GROUP BY k").output().update_key, None);
    assert!(!plan("SELECT k FROM a QUALIFY 3 BETWEEN rank() OVER (ORDER BY x) AND n").explain().contains("top"));
    let shared = plan("WITH t AS (SELECT k, count(*) AS c FROM a GROUP BY k) SELECT * FROM t l JOIN t r USING (k)");
    assert_eq!(shared.lowered().nodes.iter().filter(|node| node.role == "reduce").count(), 1);
    assert_eq!(shared.output().unique_keys().next(), Some(&vec![0]));
}

#[test]
fn the_state_over_an_updating_result_depends_on_how_its_rows_are_computed() {
    let version = |inner: &str, outer: &str| {
        let sql = format!("SELECT sum(c) {outer} FROM (SELECT count(*) AS c FROM a {inner}) t");
        plan(&sql).lowered().nodes.last().and_then(PhysicalNode::state_version)
    };
    assert_eq!(version("GROUP BY k", ""), version("WHERE n > 0 GROUP BY k", "+ 1, 'new' AS added"));
    assert_ne!(version("GROUP BY k", ""), version("GROUP BY k HAVING count(*) > 1", ""));
    let joined = |rate| plan(&format!("SELECT id FROM a JOIN (VALUES ({rate})) v(n) USING (n)"));
    let [one, two] = [1, 2].map(|rate| joined(rate).lowered().nodes.last().and_then(PhysicalNode::state_version));
    assert_ne!(one, two);
}

#[test]
fn with_defines_names_and_streams_match_in_any_case() {
    let sql = "WITH a AS (SELECT * FROM A), t AS (SELECT * FROM a) SELECT `k`, k FROM t";
    assert_eq!(Vec::from_iter(squall_sql::inputs(sql).expect("it parses").into_iter().map(|it| it.0)), ["A"]);
    assert_eq!(Vec::from_iter(plan(sql).output().columns.iter().map(|column| column.name.as_str())), ["k", "k_2"]);
}

#[test]
fn notes_warn_of_joins_without_keys() {
    for (sql, warnings) in [
        ("SELECT a.k FROM a, b, b AS c WHERE a.k = c.k AND b.n = c.n", 0),
        ("SELECT a.k FROM a, b WHERE a.k = b.k OR a.n = b.n", 1),
        ("SELECT k FROM a WHERE n > (SELECT max(n) FROM b) AND k NOT IN (SELECT k FROM b)", 0),
    ] {
        let mut catalog = catalog();
        let notes = catalog.env.start_notes();
        squall_sql::plan(sql, &catalog).unwrap();
        assert_eq!(notes.warnings().len(), warnings, "{sql}");
    }
}

/// Release 0.5 has stored one version for both queries.
#[test]
fn a_cast_of_an_average_to_a_float_keeps_the_state_of_its_readers() {
    let version = |result: &str| plan(&format!("SELECT k, {result} AS v FROM a GROUP BY k")).output().version();
    assert_eq!(version("avg(n)::float"), version("avg(n)"));
}

#[test]
fn notes_name_the_differences_from_earlier_releases_and_their_effects() {
    use squall_sql::Effect::{LaterRows, Removals, Replacements, Shape};

    for (sql, expected) in [
        ("SELECT avg(n), sum(x * 0.1), sum(n::numeric * 0.1) FROM a WHERE n > 0.5", None),
        ("SELECT k, max(n * 0.1) FROM a GROUP BY k", Some(("n * 0.1", LaterRows))),
        ("SELECT k, max(n) * 0.1 FROM a GROUP BY k", Some(("max(n) * 0.1", Replacements))),
        ("SELECT k, max(n) FROM a GROUP BY k HAVING max(n) * 0.1 > 1", Some(("max(n) * 0.1", Removals))),
        ("SELECT sum(x) / 2 FROM (SELECT sum(x) AS x FROM a GROUP BY k) t", None),
        ("SELECT a.k FROM a, b, b AS c WHERE a.k = c.k AND b.n = c.n", Some(("the order of joins", Shape))),
    ] {
        let mut catalog = catalog();
        let notes = catalog.env.start_notes();
        squall_sql::plan(sql, &catalog).unwrap();

        let differences = notes.differences();
        let found = Vec::from_iter(differences.iter().map(|it| (it.text.as_str(), it.effect)));
        assert_eq!(found, Vec::from_iter(expected), "{sql}");
    }
}
