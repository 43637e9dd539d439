//! The paths that operators take only for large groups and keys.

use std::time::Duration;

use squall::Value;
use squall::testing::Mock;
use squall_operators::Table;
use squall_sql::physical::{Accumulator, AggregateError, Operator};

use crate::common::{Pipeline, catalog, event, plan, result, rows};

#[test]
fn a_list_with_too_many_bytes_stops_growing_and_still_fails_after_a_restore() {
    let query = plan("SELECT array_agg(k) FROM a");
    let Operator::Aggregate(shape) = &query.lowered().nodes[1].operator else { panic!("not an aggregate") };
    let list = shape.aggregation.aggregates[0];
    let argument = Value::from(vec!["x".repeat(1 << 20)]);

    let mut accumulator = list.start();
    for mebibytes in 1..=40 {
        accumulator.update(&argument);
        list.discard_excess(&mut accumulator);
        assert_eq!(accumulator.arguments().len(), mebibytes.min(17));
    }

    let restored: Accumulator = postcard::from_bytes(&postcard::to_vec(&accumulator).unwrap()).unwrap();
    assert_eq!(list.finish(&restored), Err(AggregateError::TooLarge));
}

#[test]
fn a_range_of_a_large_table_is_found_in_the_order_of_its_rows() {
    let site = |floor: i32| vec![Value::Null, floor.to_string().into(), f64::from(floor).into()];
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.tables.insert("sites".into(), Table::new(move || Ok((0..200).rev().map(site).collect())));

    let sql =
        "SELECT site FROM a CROSS JOIN UNNEST(ARRAY[n, -n]) AS u(m) LEFT JOIN sites ON m > floor AND m <= floor + 2";
    let done = pipeline.query("q", sql).run(Mock::rows([event("x", 100, 0)]), Mock::new());
    assert_eq!(rows(&done, "q").concat(), ["99".into(), "98".into(), Value::Null]);
}

#[test]
fn a_range_join_renews_the_rows_that_it_finds_and_skips_expired_ones() {
    for kind in ["JOIN", "LEFT JOIN"] {
        let sql = format!("SELECT b.n FROM a {kind} b ON b.n BETWEEN a.n AND a.n + 1");
        let seconds = Duration::from_secs;

        // The first rows match nothing, and cause the index to be built.
        let a = (-40..-10).fold(Mock::new().wait(seconds(40)), |mock, n| mock.row(event("x", n, 0)));
        let a = a.row(event("x", 10, 0)).wait(seconds(40)).row(event("x", 11, 0)).row(event("x", 200, 0));
        let b = Mock::rows((0..400).map(|n| event("x", n, 0)));

        let mut pipeline = Pipeline::new(1, 1);
        pipeline.memory = "1MiB";
        pipeline.options.ttl = Some(seconds(60));
        let done = pipeline.query("q", &sql).run(a, b);

        let found: Vec<_> = result(&done, "q", plan(&sql).output()).iter().filter_map(|row| row[0].as_i64()).collect();
        assert_eq!(found, [10, 11, 11], "{kind}");
    }
}

#[test]
fn an_invalid_range_distance_is_refused() {
    for (frame, expected) in [
        ("x RANGE -0.5 PRECEDING", "not negative"),
        ("x RANGE BETWEEN 0.001 PRECEDING AND 9000000000000000000 FOLLOWING", "too many digits"),
        ("at RANGE BETWEEN 0.5 PRECEDING AND INTERVAL '1 second' FOLLOWING", "a timestamp for an interval"),
    ] {
        let errors = squall_sql::plan(&format!("SELECT count(*) OVER (ORDER BY {frame}) FROM a"), &catalog()).err();
        assert!(format!("{errors:?}").contains(expected), "{frame}: {errors:?}");
    }
}
