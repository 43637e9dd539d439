//! The state of a query across updates that add to it, and across the upgrade from release 0.2.0.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::testing::{
    CapturedRow, CompleteError, CompleteOptions, Completed, Mock, assert_same_rows, complete_with_updates,
};
use squall::{Bolt, BoltContext, Checkpoints, Collector, Declarer, Result, StateHandle, TopologyBuilder, Tuple, Value};
use squall_operators::CHANGES;
use squall_sql::physical::{Accumulator, Operator};

use crate::common::{Pipeline, event, plan, result, rows};

/// Runs `old` over the rows `before`, and then `new` over the rows `after`.
fn update(
    [mut old, mut new]: [TopologyBuilder; 2],
    before: Vec<Vec<Value>>,
    after: Vec<Vec<Value>>,
) -> Result<Completed, CompleteError> {
    for builder in [&mut old, &mut new] {
        builder.checkpoints(Checkpoints::new(Duration::from_secs(1)));
    }
    let input = after.into_iter().fold(Mock::rows(before).wait(Duration::from_secs(10)), Mock::row);
    let options = CompleteOptions::new().mock("a", input.clone()).mock("b", input).crash_at(Duration::from_secs(5));
    complete_with_updates(old, [new], options)
}

fn edit(old: &str, new: &str) -> Result<Completed, CompleteError> {
    let builders = [old, new].map(|sql| Pipeline::new(1, 1).query("q", sql).builder);
    update(builders, vec![event("x", 1, 1), event("x", 2, 2)], vec![event("x", 7, 3)])
}

#[test]
fn an_added_aggregate_starts_from_the_update_and_the_others_continue() {
    let (old, new) =
        ("SELECT count(*) AS c, max(n) AS m", "SELECT count(*) AS c, min(n) AS l, max(n) AS m, count(n) AS d");
    for from in ["a GROUP BY k", "TUMBLE(a, at, '1m') GROUP BY window_end", "SESSION(a, at, '1m') GROUP BY window_end"]
    {
        let [old, new] = [old, new].map(|list| format!("{list}, k FROM {from}").replace("BY window", "BY k, window"));
        let done = edit(&old, &new).expect("the state fits");
        assert_same_rows(rows(&done, "q").pop(), [(3, 7, 7, 1, "x")]);
    }
    let hop = |list| format!("SELECT {list} FROM HOP(a, at, '30s', '1m') GROUP BY window_end");
    let done = edit(&hop("sum(n)"), &hop("sum(n), count(*)")).expect("the state fits");
    assert_same_rows(rows(&done, "q"), [(10, 1), (10, 1)]);

    let nested = |list| format!("SELECT * FROM (SELECT k, {list} FROM a GROUP BY k) t");
    let done = edit(&nested("count(*)"), &nested("count(*), sum(n)")).expect("the state fits");
    let last = done.rows("q", CHANGES).last().map(CapturedRow::values);
    assert_eq!(last, Some(&["x".into(), 3.into(), 7.into(), 1.into()][..]));
}

#[test]
fn large_distinct_counts_continue_when_other_aggregates_are_added() {
    let lists = ["count(DISTINCT n) AS d", "count(*) AS c, count(DISTINCT n) AS d, count(DISTINCT n / 2) AS e"];
    let builders =
        lists.map(|list| Pipeline::new(1, 1).query("q", &format!("SELECT k, {list} FROM a GROUP BY k")).builder);
    let [before, after] = [0..300, 200..400].map(|numbers| numbers.map(|n| event("x", n, 0)).collect());
    let done = update(builders, before, after).expect("the state fits");
    assert_same_rows(rows(&done, "q").pop(), [("x", 200, 400, 100)]);
}

#[test]
fn a_column_that_is_added_to_a_top_n_or_a_join_keeps_its_rows() {
    let top = |list| {
        format!(
            "SELECT {list} FROM TUMBLE(a, at, '1m') QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY n) <= 3"
        )
    };
    let done = edit(&top("n"), &top("n, k")).expect("the state fits");
    assert_same_rows(rows(&done, "q"), [(1, None), (2, None), (7, Some("x"))]);

    let join =
        |list| format!("SELECT {list} FROM a JOIN b ON a.k = b.k AND b.at BETWEEN a.at AND a.at + INTERVAL '1m'");
    let done = edit(&join("a.id"), &join("a.id, b.n")).expect("the state fits");
    assert_eq!(rows(&done, "q").iter().filter(|row| row.get(1) == Some(&7.into())).count(), 3);
}

#[test]
fn an_update_that_would_give_stored_values_another_meaning_is_refused() {
    let groups = |list: &str| format!("SELECT k, {list} FROM a GROUP BY k");
    let windows = |size: &str| format!("SELECT count(*) FROM HOP(a, at, '1s', '{size}') GROUP BY window_end");
    let edits = [
        (groups("sum(n)"), groups("sum(id), sum(n) AS s"), "`sum(id)` must come after `sum(n)`"),
        (groups("sum(n), count(*)"), groups("sum(n)"), "`count(*)` was removed"),
        (groups("min(n)"), groups("max(n), count(*)"), "`min(n)` was removed"),
        (groups("count(*)"), "SELECT id, count(*) FROM a GROUP BY id".to_owned(), "from `k:text` to `id:int`"),
        (windows("1m"), windows("2m"), "the window size changed from 60s to 120s"),
    ];

    for (old, new, difference) in edits {
        let error = edit(&old, &new).expect_err(&new).to_string();
        assert!(error.contains("another meaning") && error.contains(difference), "{error}");
    }
}

#[test]
fn a_master_that_compares_only_versions_accepts_an_added_aggregate() {
    let component = |list: &str| {
        let builder = Pipeline::new(1, 1).query("q", &format!("SELECT k, {list} FROM a GROUP BY k")).builder;
        builder.topology().components.last().expect("the aggregate").clone()
    };

    let written = component("count(*)").state.version;
    assert_eq!(component("count(*), sum(n)").takes_over(written, None), Ok(Some("sum(n)".to_owned())));
}

#[test]
fn an_update_may_add_more_aggregates_than_a_list_of_versions_could_name() {
    let added = Vec::from_iter((0..80).map(|number| format!("max(n + {number}) AS m{number}"))).join(", ");
    let [old, new] = ["count(*)".to_owned(), format!("count(*), {added}")];

    let done = edit(&format!("SELECT k, {old} FROM a GROUP BY k"), &format!("SELECT k, {new} FROM a GROUP BY k"));
    let last = rows(&done.expect("the state fits"), "q").pop().expect("a result");
    assert_eq!((&last[1], &last[81]), (&3.into(), &86.into()));
}

#[test]
fn distinct_arguments_stay_with_their_call_when_an_earlier_one_is_added() {
    let lists = ["sum(DISTINCT n) AS d", "count(*) AS c, sum(DISTINCT n) AS d, sum(DISTINCT n + 0) AS e"];
    let builders =
        lists.map(|list| Pipeline::new(1, 1).query("q", &format!("SELECT k, {list} FROM a GROUP BY k")).builder);
    let [before, after] = [[1, 2], [2, 4]].map(|numbers| numbers.map(|n| event("x", n, 0)).to_vec());

    let done = update(builders, before, after).expect("the state fits");
    assert_same_rows(rows(&done, "q").pop(), [("x", 2, 7, 6)]);
}

/// A group of release 0.2.0.
#[derive(Serialize, Deserialize)]
struct Group {
    accumulators: Vec<Accumulator>,
    expires: Option<i64>,
}

/// Counts by the column `x` as release 0.2.0 did, in a memory table and with the keys as they come.
struct ReleasedCount(Accumulator, Option<StateHandle<Box<[Value]>, Group>>);

impl Bolt for ReleasedCount {
    fn declare(&self, streams: &mut Declarer) {
        streams.keyed_state::<Box<[Value]>, Group>("state");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.1 = Some(context.keyed_state("state")?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (groups, key) =
            (out.state(self.1.as_ref().ok_or("unprepared")?), Box::<[Value]>::from(&tuple.values()[3..4]));
        let mut group =
            groups.remove(&key).unwrap_or_else(|| Group { accumulators: vec![self.0.clone()], expires: None });
        group.accumulators[0].update(&Value::Bool(true));
        groups.insert(key, group);
        Ok(())
    }
}

#[test]
fn released_groups_whose_json_keys_are_equal_are_merged_across_tasks() {
    let sql = "SELECT to_jsonb(x) AS j, count(*) AS c FROM a GROUP BY 1";
    let query = plan(sql);
    let node = query.lowered().nodes.last().expect("a node");
    let Operator::Aggregate(group) = &node.operator else { panic!("not a group") };
    let count = group.aggregation.aggregates[0].start();
    // The first of these is the version of the same layout in the first format.
    let (version, _) = node.earlier_versions().remove(0);

    let mut old = Pipeline::new(1, 1).builder;
    old.bolt("q", move || ReleasedCount(count.clone(), None))
        .tasks(3)
        .state_version(version, version)
        .fields("a", ["x"]);
    let mut new = Pipeline::new(1, 1);
    new.options.tasks = Some(4);

    let row = |x: Value| [&event("x", 0, 0)[..3], &[x], &event("x", 0, 0)[4..]].concat();
    let floats = || (0..20).map(|n| row(Value::Float(f64::from(n))));
    let before = floats().chain((0..10).map(|n| row(Value::Int(n)))).collect();
    let done = update([old, new.query("q", sql).builder], before, floats().collect()).expect("the state fits");
    assert_same_rows(result(&done, "q", query.output()), (0..20).map(|n| (n, if n < 10 { 3 } else { 2 })));
}
