//! `count(DISTINCT ...)` over groups that are too large to hold their values.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall::Value;
use squall::testing::{CapturedRow, Mock};
use squall_operators::CHANGES;

use crate::common::{Pipeline, event, fold, rows};

const SQL: &str = "SELECT k, count(DISTINCT n) AS a, sum(DISTINCT n % 3) AS b, count(DISTINCT n) FILTER (WHERE n < 0) AS c, \
                   count(DISTINCT n::text) AS d, count(DISTINCT x) AS e FROM a GROUP BY k";

/// Returns keys with dense, sparse and extreme numbers, most of which occur more than once.
fn input() -> impl Iterator<Item = (&'static str, i64)> {
    (0..1_800).map(|index| {
        let n = index * 37 % 301 - 150;
        match index % 3 {
            0 => ("dense", n),
            1 => ("sparse", n * 1_024),
            _ => ("extreme", i64::MAX.wrapping_add(n)),
        }
    })
}

fn expected(key: &str, numbers: &BTreeSet<i64>) -> Vec<Value> {
    let (all, negative) = (numbers.len() as i64, numbers.range(..0).count() as i64);
    let sum: i64 = BTreeSet::from_iter(numbers.iter().map(|n| n % 3)).into_iter().sum();
    vec![key.into(), all.into(), sum.into(), negative.into(), all.into(), 0.into()]
}

#[test]
fn each_result_is_exact_whether_or_not_rows_are_combined() {
    let mut sets = BTreeMap::<_, BTreeSet<_>>::new();
    let each = Vec::from_iter(input().map(|(key, n)| {
        sets.entry(key).or_default().insert(n);
        expected(key, &sets[key])
    }));
    let mock = input().enumerate().fold(Mock::new(), |mock, (index, (key, n))| {
        let mock = mock.row(event(key, n, 0));
        if index % 100 < 2 { mock.wait(Duration::from_secs(1)) } else { mock }
    });
    assert_eq!(rows(&Pipeline::new(1, 1).query("q", SQL).run(mock.clone(), Mock::new()), "q"), each);

    let mut pipeline = Pipeline::new(1, 1);
    (pipeline.options.changes, pipeline.options.skips_unread_results) = (true, true);
    // Rows are not combined for a distinct sum.
    let done = pipeline.query("q", &SQL.replace("sum(DISTINCT n % 3) AS b, ", "")).run(mock, Mock::new());
    let last = sets.iter().map(|(key, numbers)| expected(key, numbers)).map(|row| [&row[..2], &row[3..]].concat());
    assert_eq!(fold(done.rows("q", CHANGES).iter().map(CapturedRow::values)), Vec::from_iter(last));
    assert!(done.metrics().component("q").expect("q").total.executed < 1_200);
}

#[test]
fn a_list_counts_as_one_value() {
    let input = Mock::rows((0..1_000).map(|n| event("x", n, 0)));
    let sql = "SELECT count(DISTINCT (n % 20, n % 21)) FROM a";
    assert_eq!(rows(&Pipeline::new(1, 1).query("q", sql).run(input, Mock::new()), "q").pop(), Some(vec![420.into()]));
}

#[test]
fn an_expired_group_forgets_all_its_values() {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.ttl = Some(Duration::from_secs(60));
    let events = || input().map(|(key, n)| event(key, n, 0));
    let twice = events().fold(Mock::rows(events()).wait(Duration::from_secs(200)), Mock::row);
    let results = rows(&pipeline.query("q", SQL).run(twice, Mock::new()), "q");
    let (first, second) = results.split_at(input().count());
    assert_eq!(first, second);
}

#[test]
fn many_filters_of_one_column_are_combined_exactly() {
    // The combiner has a bit for each of 16 filters. No row passes all of them, and some pass none.
    let divisors = 2..22;
    let calls = divisors.clone().map(|d| format!("count(DISTINCT n) FILTER (WHERE id % {d} = 0) AS c{d}"));
    let sql = format!("SELECT * FROM (SELECT k, {} FROM a GROUP BY k) t", Vec::from_iter(calls).join(", "));

    let number = |id: i64| (id % 13 > 0).then_some(id * id % 97);
    let key = |id: i64| if id == 60 { "single" } else { ["x", "y", "z"][id as usize % 7 % 3] };
    let input = (0..1_000).map(|id| {
        let mut row = event(key(id), 0, 0);
        row[0] = id.into();
        row[2] = number(id).into();
        row
    });
    let done = Pipeline::new(1, 1).query("q", &sql).run(Mock::rows(input), Mock::new());

    let expected = ["single", "x", "y", "z"].map(|own| {
        let values =
            |d: i64| BTreeSet::from_iter((0..1_000).filter(|id| key(*id) == own && id % d == 0).filter_map(number));
        Vec::from_iter([own.into()].into_iter().chain(divisors.clone().map(|d| Value::Int(values(d).len() as i64))))
    });
    assert_eq!(fold(done.rows("q", CHANGES).iter().map(CapturedRow::values)), expected);
    assert!(done.metrics().component("q").expect("q").total.executed < 500);
}
