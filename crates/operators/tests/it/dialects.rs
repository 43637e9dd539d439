//! The functions and shorthands of other streaming systems give the results of their PostgreSQL equivalents.

use std::time::Duration;

use squall::testing::Mock;
use squall::{Timestamp, Value};

use crate::common::{Pipeline, event, plan, result, rows, second};

fn run(sql: &str) -> Vec<Vec<Value>> {
    // A Saturday, the 31st day of 2026.
    let at: Timestamp = "2026-01-31T08:05:09.750Z".parse().expect("a time");
    let row = |(k, n)| [&event(k, n, 0)[..5], &[at.into()]].concat();
    let input = Mock::rows([("a/b", 1), ("a/b", 1), ("c", 2)].map(row));
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.catalog.streams.get_mut("a").expect("a").arrival_time = Some(5);
    let pipeline = pipeline.query("q", sql);
    let schema = pipeline.catalog.streams["q"].clone();
    let mut rows = result(&pipeline.run(input, Mock::new()), "q", &schema);
    rows.sort();
    rows
}

#[test]
fn scalar_functions_have_the_results_that_their_systems_document() {
    let doc = r#"'{"a": {"b": [7, "x"]}}'"#;
    for (written, expected) in [
        ("YEAR(at), QUARTER(at), MONTH(at), WEEK(at), HOUR(at), MINUTE(at), SECOND(at)", "2026, 1, 1, 5, 8, 5, 9"),
        ("DAYOFWEEK(at), DAYOFMONTH(at), DAYOFYEAR(at), UNIX_TIMESTAMP('1970-01-01 00:01:00')", "7, 31, 31, 60"),
        ("FLOOR(at TO HOUR), CAST(at AS TIMESTAMP_LTZ(3))", "'2026-01-31 08:00'::timestamptz, at"),
        ("TO_TIMESTAMP_LTZ(1769846709750, 3), to_timestamp_millis(1769846709750)", "at, at"),
        ("SPLIT_INDEX('a/b', '/', 1), SPLIT_INDEX('a/b', '/', 2), nvl(x, 2)", "'b', NULL, 2.0"),
        ("LOCATE('b', 'ab'), INSTR('ab', 'b'), REGEXP('ab', '^a'), 'ab' NOT RLIKE 'b'", "2, 2, true, false"),
        ("array_contains(ARRAY['a'], 'a'), array_join(ARRAY['a', 'b'], '-')", "true, 'a-b'"),
        ("CEIL(at TO HOUR), CEIL(FLOOR(at TO DAY) TO DAY)", "'2026-01-31 09:00'::timestamptz, date_trunc('day', at)"),
        (
            "TO_TIMESTAMP('2026-01-31 08:05:09.750'), TO_TIMESTAMP('31/01/2026 08:05:09.750', 'dd/MM/yyyy HH:mm:ss.SSS')",
            "at, at",
        ),
        (
            "to_timestamp('60'), to_timestamp_seconds(60), to_unixtime(at)",
            "to_timestamp(60), to_timestamp(60), 1769846709",
        ),
        ("to_timestamp_micros(1769846709750000), DATE(at), TO_DATE('2026-01-31')", "at, at::date, at::date"),
        ("array_append(SPLIT('a,b', ','), 'c'), array_cat(ARRAY[1], ARRAY[2])", "ARRAY['a', 'b', 'c'], ARRAY[1, 2]"),
        ("ends_with('abc', 'bc'), contains('abc', 'x'), LOG2(8)", "true, false, 3.0"),
        (
            "CURRENT_TIMESTAMP, CURRENT_ROW_TIMESTAMP(), CURRENT_DATE, LOCALTIMESTAMP, UNIX_TIMESTAMP()",
            "at, at, at::date, at::timestamp, 1769846709",
        ),
        ("startswith('ab', 'a'), endswith('ab', 'a'), is_digit('12'), isnan(1)", "true, false, true, false"),
        (
            "array_length(make_array(1, n)), array_element(make_array(7), 1), array_has(array_concat(tags, ARRAY[k]), k)",
            "2, 7, true",
        ),
        ("TO_TIMESTAMP_LTZ(1769846709750), to_timestamp_nanos(1769846709750000001)", "at, at"),
        ("date_bin(INTERVAL '1 hour', at), UNIX_TIMESTAMP('1970 00:01', 'yyyy HH:mm')", "date_trunc('hour', at), 60"),
        (&format!("JSON_VALUE({doc}, '$.a.b[0]' RETURNING INTEGER), JSON_STRING(ARRAY[1])"), "7, '[1]'"),
        (&format!("JSON_QUERY({doc}, '$.*.b[0]'), STR_TO_MAP('a=1') ->> 'a'"), "'[7]'::json, '1'"),
        (
            &format!("json_get_int({doc}, 'a', 'b', 0), json_length({doc}), {doc}::text -> 'a' -> 'b' ->> 1"),
            "7, 1, 'x'",
        ),
        ("left(SHA1('a'), 8), SHA2('a', 256), left(SHA512('a'), 8)", "'86f7e437', sha256('a'), '1f40fc92'"),
        ("HEX(255), HEX('z'), LOCATE('a', 'äaba', 3), nanvl('NaN', 1)", "'FF', '7A', 4, 1.0"),
        (
            "ARRAY_MAX(ARRAY[2, 10, NULL]), ARRAY_MIN(ARRAY['b', 'a']), ARRAY_SLICE(ARRAY[1, 2, 3], -2)",
            "10, 'a', ARRAY[2, 3]",
        ),
        ("(ARRAY[1, 2, 3])[2:9], (ARRAY[1, 2])[:1], cardinality((ARRAY[1])[3:2])", "ARRAY[2, 3], ARRAY[1], 0"),
        ("DATE_FORMAT(at, 'YYYY-ww Q D'), DATE_FORMAT(TIMESTAMP '2027-01-01', 'YYYY w')", "'2026-05 1 31', '2026 53'"),
        (&format!("extract_json_string({doc}, '$.*.b[1]'), get_first_json_object({doc}, '$.a.b[*]')"), "'x', '7'"),
        ("TO_BASE64('ab'), FROM_BASE64('YWI=')", "'YWI=', 'ab'"),
        ("JSON_OBJECT(KEY 'k' VALUE upper(k), 'n' VALUE n)", "jsonb_build_object('k', upper(k), 'n', n)"),
        (
            &format!("jsonb_extract_path_text({doc}::json, 'a', 'b', '1'), get_first_json_object({doc}, '$.a.b[1]')"),
            r#"'x', '"x"'"#,
        ),
        (
            r#"json_get_int('{"a": 1}', 'a'), json_get_bool('{"a": 1}', 'a'), json_contains('{"a": 1}', 'b')"#,
            "1, NULL, false",
        ),
        ("TRUNCATE(1.29::float, 1), 2 * hour(at), CAST(100 AS TINYINT)", "trunc(1.29::float, 1), 16, 100"),
        (
            &format!("JSON_VALUE({doc}, '$.a.b[1]'), JSON_EXISTS({doc}, '$.c'), JSON_VALUE(k, '$.a')"),
            "'x', false, NULL",
        ),
        (&format!("JSON_QUERY({doc}, '$.a.b'), json_get_str('{{\"a\": 1}}', 'a')"), r#"'[7, "x"]'::json, '1'"#),
    ] {
        let [written, expected] = [written, expected].map(|list| format!("SELECT {list} FROM a"));
        assert_eq!(run(&written), run(&expected), "{written}");
    }
    let names = plan("SELECT HOUR(at), LISTAGG(k) FROM a GROUP BY HOUR(at)").output().columns.clone();
    assert_eq!(Vec::from_iter(names.iter().map(|column| column.name.as_str())), ["hour", "listagg"]);
}

#[test]
fn order_by_sorts_by_event_time_or_by_window() {
    for (sql, expected) in [
        ("SELECT n, at FROM a ORDER BY at, n DESC", [4, 3, 1, 2]),
        ("SELECT n FROM a ORDER BY at, -n", [4, 3, 1, 2]),
        ("SELECT n, window_start FROM TUMBLE(a, at, '2s') GROUP BY 1, 2 ORDER BY window_start, 1", [4, 1, 3, 2]),
    ] {
        let input = Mock::rows([(1, 3), (2, 4), (3, 3), (4, 1)].map(|(n, second)| event("k", n, second)));
        let mut pipeline = Pipeline::new(1, 1);
        (pipeline.options.parallelism, pipeline.options.tasks) = (Some(2), Some(3));
        let sorted = rows(&pipeline.query("q", sql).run(input, Mock::new()), "q");
        assert_eq!(Vec::from_iter(sorted.iter().filter_map(|row| row[0].as_i64())), expected, "{sql}");
    }
}

#[test]
fn queries_of_other_systems_match_their_equivalents() {
    let counts =
        "(SELECT hop(INTERVAL '30 seconds', INTERVAL '1 minute') AS window, k, count(*) AS c FROM a GROUP BY 1, 2)";
    for (written, equivalent) in [
        (
            "SELECT k, LISTAGG(k), approx_distinct(n), every(n > 1), count(DISTINCT (n, x)) FROM a GROUP BY k",
            "SELECT k, string_agg(k, ','), count(DISTINCT n), bool_and(n > 1), 1 FROM a GROUP BY k",
        ),
        ("SELECT count(DISTINCT k, n), count(DISTINCT k, x) FROM a", "SELECT count(DISTINCT k), count(x) FROM a"),
        (
            "SELECT approx_median(n), COUNT(), var(n), JSON_ARRAYAGG(nullif(n, 1)) FROM a",
            "SELECT approx_quantile(n, 0.5), count(*), variance(n), '[2]'::json FROM a",
        ),
        ("SELECT unnest(regexp_matches(k, '[a-z]', 'g')) FROM a", "SELECT unnest(string_to_array(k, '/')) FROM a"),
        ("SELECT regexp_split_to_table(k, '/') FROM a", "SELECT unnest(string_to_array(k, '/')) FROM a"),
        (
            "SELECT e FROM a, LATERAL regexp_split_to_table(k, '/') AS e",
            "SELECT unnest(string_to_array(k, '/')) FROM a",
        ),
        ("SELECT e FROM a, jsonb_array_elements_text(jsonb_build_array(n)) AS e", "SELECT n::text FROM a"),
        (
            "SELECT JSON_OBJECTAGG(KEY k VALUE n), approx_percentile(0.5) WITHIN GROUP (ORDER BY n), mode(k) FROM a",
            "SELECT jsonb_build_object('a/b', 1, 'c', 2), approx_quantile(n, 0.5), 'a/b' FROM a",
        ),
        ("SELECT generate_series(1, n) FROM a WHERE n = 2", "SELECT DISTINCT n FROM a"),
        ("SELECT g FROM a, generate_series(n, 0, -2) AS g WHERE n = 2", "SELECT DISTINCT 2 * n - 2 FROM a"),
        ("SELECT key, value FROM a, jsonb_each_text(jsonb_build_object(k, n)) AS e", "SELECT k, n::text FROM a"),
        ("SELECT e.* FROM a CROSS JOIN UNNEST(jsonb_build_object(k, n)) AS e(c, v)", "SELECT k, to_jsonb(n) FROM a"),
        (
            "SELECT key FROM (SELECT n, if(n = 2, '{\"x\": 1}', '7')::json AS j FROM a), jsonb_each(j) e WHERE n = 2",
            "SELECT 'x' FROM a WHERE n = 2",
        ),
        ("SELECT PERCENTILE(n, 0.75) FROM a", "SELECT max(1.5) FROM a"),
        (r#"SELECT "Total ($)" FROM (SELECT n AS `Total ($)` FROM a)"#, "SELECT n FROM a"),
        (
            "SELECT a.n, v.n FROM a ASOF LEFT JOIN (SELECT * FROM a WHERE n = 2) v ON a.k = v.k AND v.at <= a.at",
            "SELECT n, nullif(n, 1) FROM a",
        ),
        (&format!("SELECT window, c FROM {counts}"), &format!("SELECT window_start, window_end, c FROM {counts}")),
        (
            &format!("SELECT w.start, w.end, c FROM (SELECT window AS w, sum(c) AS c FROM {counts} GROUP BY 1)"),
            "SELECT window_start, window_end, count(*) FROM HOP(a, at, '30s', '1m') GROUP BY 1, 2",
        ),
        (
            &format!("SELECT k AS window, sum(c) FROM {counts} GROUP BY window"),
            "SELECT k, 2 * count(*) FROM a GROUP BY k",
        ),
        (
            "WITH t AS (SELECT k FROM a UNION ALL SELECT k FROM b), u AS (SELECT unnest(SPLIT(k, '/')) AS p FROM t) \
             SELECT tumble('1 minute') AS window, p, count(*) AS c FROM u WHERE p > 'a' GROUP BY 1, 2 ORDER BY c",
            "SELECT window_start, window_end, right(k, 1), count(*) FROM TUMBLE(a, at, '1m') GROUP BY 1, 2, 3",
        ),
        ("SELECT e::int FROM a, jsonb_array_elements(jsonb_build_array(n)) AS t(e)", "SELECT n FROM a"),
        (
            &format!(
                "SELECT window.start, k FROM (SELECT *, row_number() OVER (PARTITION BY window ORDER BY c DESC) AS r \
                 FROM {counts}) WHERE r = 1"
            ),
            "SELECT window_start, k FROM HOP(a, at, '30s', '1m') WHERE n = 1 GROUP BY 1, 2 EMIT ON WINDOW CLOSE",
        ),
    ] {
        let rows = run(written);
        assert!(!rows.is_empty() && rows == run(equivalent), "{written}: {rows:?}");
    }
}

#[test]
fn intervals_keep_their_type_in_a_query_and_leave_it_as_seconds() {
    let gaps = "(SELECT k, n * INTERVAL '1 minute' AS gap FROM a)";
    for (written, expected) in [
        ("gap, gap::text, gap > '90 seconds' FROM @ WHERE k = 'c'", "120.0, '00:02:00', true"),
        (
            "sum(gap), avg(gap)::text, max(gap) - min(gap), median(gap), count(gap) FROM @",
            "240.0, '00:01:20', 60.0, 60.0, 3",
        ),
        ("gap, count(*) FROM @ GROUP BY gap ORDER BY gap DESC LIMIT 1", "120.0, 1"),
        ("avg(gap) OVER () / 2 FROM @ UNION SELECT INTERVAL '40 seconds' FROM a", "40.0"),
    ] {
        let written = format!("SELECT {}", written.replace('@', gaps));
        assert_eq!(run(&written), run(&format!("SELECT {expected} FROM a WHERE n = 2")), "{written}");
    }
}

#[test]
fn current_watermark_tells_which_rows_are_late() {
    let input = Mock::rows([event("k", 1, 5)]).watermark(second(10)).wait(Duration::from_secs(1));
    let input = input.row(event("k", 2, 9)).row(event("k", 3, 11));
    let sql =
        "SELECT n, CURRENT_WATERMARK(at) FROM a WHERE CURRENT_WATERMARK(at) IS NULL OR at > CURRENT_WATERMARK(at)";
    assert_eq!(rows(&crate::common::run(sql, input), "q"), [[1.into(), Value::Null], [3.into(), second(10).into()]]);
}
