//! Decimals, dates, lists, and the aggregates that keep order or several arguments.

use squall::Value;
use squall::testing::Mock;

use crate::common::{Pipeline, event, rejected, result, rows, second};

/// Runs queries over six rows of one key, and returns the rows of the last as text. `n` is not in time order.
fn results(queries: &[&str]) -> Vec<String> {
    let events = [(3, 1), (1, 0), (4, 2), (1, 4), (9, 5), (5, 3)].map(|(n, second)| event("k0", n, second));
    let mut pipeline = Pipeline::new(1, 1);
    (pipeline.options.parallelism, pipeline.options.tasks) = (Some(2), Some(3));
    pipeline =
        queries.iter().zip(1..).fold(pipeline, |pipeline, (sql, number)| pipeline.query(&format!("q{number}"), sql));
    let done = pipeline.run(events.into_iter().fold(Mock::new(), Mock::row), Mock::new());
    assert_eq!(rejected(&done), [], "{queries:?}");
    let text = |row: &Vec<_>| Vec::from_iter(row.iter().map(ToString::to_string)).join(" ");
    rows(&done, &format!("q{}", queries.len())).iter().map(text).collect()
}

#[test]
fn aggregates_have_the_same_result_with_and_without_a_window() {
    let cases = [
        ("sum(0.1::decimal(4, 2))", "0.60"),
        ("sum(n + 12345678901234567890.5::decimal(30, 1))", "74074073407407407366.0"),
        ("avg(n::decimal)", "3.8333333333333333"),
        ("min(CASE WHEN n = 9 THEN '0.50000000000000000001' ELSE n::decimal END)", "0.50000000000000000001"),
        ("max(at::date + n)", "1970-01-10"),
        ("first_value(n) || '/' || last_value(n) || '/' || last_value(n ORDER BY n DESC)", "1/9/1"),
        ("arg_max(extract(second FROM at), n) || '/' || min_by(n, -n)", "5/9"),
        ("array_agg(nullif(n, 4) ORDER BY at)", "{1,3,NULL,5,1,9}"),
        ("array_agg(DISTINCT n ORDER BY n DESC)", "{9,5,4,3,1}"),
        ("array_agg(DISTINCT nullif(n, 4))", "{1,3,5,9,NULL}"),
        ("string_agg(DISTINCT n::text, '-')", "1-3-4-5-9"),
        ("string_agg(n::text, ', ' ORDER BY n) FILTER (WHERE n > 3)", "4, 5, 9"),
        ("jsonb_agg(at::date + n ORDER BY at) -> 1", "\"1970-01-04\""),
        ("median(n)", "3.5"),
        ("percentile_cont(0.1) WITHIN GROUP (ORDER BY n DESC)", "7"),
        ("percentile_disc(0.5) WITHIN GROUP (ORDER BY n)", "3"),
        ("bit_and(n | 2) || '/' || bit_or(n) || '/' || bit_xor(n)", "2/15/11"),
        ("count_if(n > 3) || any_value(k)", "3k0"),
        ("round(regr_slope(2 * n + 1, n), 9) || '/' || round(regr_intercept(2 * n + 1, n), 9)", "2/1"),
        ("round(corr(-n, n), 9) || '/' || round(covar_samp(n, n), 4) || '/' || regr_count(n, x)", "-1/8.9667/0"),
    ];
    let select = Vec::from_iter(cases.iter().zip(1..).map(|((sql, _), number)| format!("({sql})::text AS c{number}")));
    let (select, expected) = (select.join(", "), format!("k0 {}", cases.map(|case| case.1).join(" ")));
    for from in [
        "a GROUP BY k",
        "HOP(a, at, INTERVAL '2 seconds', INTERVAL '6 seconds') GROUP BY k, window_start HAVING count(*) = 6",
    ] {
        assert_eq!(results(&[&format!("SELECT k, {select} FROM {from}")]).last(), Some(&expected), "{from}");
    }
}

#[test]
fn a_local_time_stays_local_through_every_operator() {
    let local = "SELECT at, at AT TIME ZONE 'Asia/Tokyo' AS t FROM a WHERE n = 3";
    let cases = [
        "SELECT first_value(t) OVER (ORDER BY at) AS t FROM q1",
        "SELECT arg_max(t, at) FILTER (WHERE true) AS t FROM TUMBLE(q1, at, '1s') GROUP BY window_end",
        "SELECT t FROM (SELECT NULL AS t FROM q1 UNION ALL SELECT t FROM q1) u WHERE t IS NOT NULL",
        "SELECT v.t FROM q1, (VALUES (TIMESTAMP '1970-01-01 09:00:01')) v(t)",
    ];
    for sql in cases {
        let instant = "SELECT (t AT TIME ZONE 'Asia/Tokyo')::text FROM q2";
        assert_eq!(results(&[local, sql, instant]), ["1970-01-01 00:00:01+00"], "{sql}");
    }
    for sql in [
        "SELECT (SELECT max(t) FROM q1) AT TIME ZONE 'Asia/Tokyo' AS t FROM q1",
        "SELECT (SELECT coalesce(max(t), TIMESTAMP '2000-01-01') FROM q1 r WHERE r.at = l.at) AT TIME ZONE 'Asia/Tokyo' AS t \
         FROM q1 l",
        "SELECT t AT TIME ZONE 'Asia/Tokyo' AS t FROM q1 l FULL JOIN q1 r USING (t)",
        "SELECT t AT TIME ZONE 'Asia/Tokyo' AS t FROM (SELECT t FROM q1 GROUP BY ROLLUP (t)) r WHERE t IS NOT NULL",
    ] {
        let pipeline = Pipeline::new(1, 1).query("q1", local).query("q2", sql);
        let schema = pipeline.catalog.streams["q2"].clone();
        let done = pipeline.run(Mock::new().row(event("k0", 3, 1)), Mock::new());
        assert_eq!(result(&done, "q2", &schema), [[Value::from(second(1))]], "{sql}");
    }
}

#[test]
fn long_and_short_decimals_are_ranked_by_value() {
    let amounts = "SELECT n, at, CASE WHEN n > 3 THEN 1 - n * '1e-20'::decimal ELSE n::decimal END AS amount FROM a";
    let top = "SELECT amount::text AS a FROM TUMBLE(q1, at, INTERVAL '1 minute') \
               QUALIFY row_number() OVER (PARTITION BY window_start ORDER BY amount DESC) <= 4";
    assert_eq!(results(&[amounts, top]), ["3", "1", "1", "0.99999999999999999996"]);
}

#[test]
fn decimals_meet_other_numbers_in_joins_unions_and_lists() {
    let join = "SELECT site FROM a JOIN sites ON a.n::decimal(4, 1) = sites.floor WHERE n = 3";
    assert_eq!(results(&[join]), ["south"]);
    let union = "SELECT n, at FROM a WHERE n = 9 UNION ALL SELECT n::decimal(4, 2), at FROM a WHERE n = 9";
    let count = "SELECT n::text AS n, count(*) FROM TUMBLE(q1, at, INTERVAL '1 minute') GROUP BY n, window_start";
    assert_eq!(results(&[union, count]), ["9.00 2"]);
    let unnest =
        "SELECT (v + 0.25)::text AS v FROM a CROSS JOIN UNNEST(ARRAY[n, 0.5::decimal(2, 1)]) AS t(v) WHERE n = 9";
    assert_eq!(results(&[unnest]), ["9.25", "0.75"]);
}
