//! Chaining, order, and mistakes in a topology.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall::testing::{CompleteOptions, Mock, assert_same_rows, complete_topology};
use squall::{Declarer, Next, Result, Runner, Spout, SpoutCollector, SpoutContext, TopologyBuilder, Value};
use squall_operators::{CHANGES, Delivery, OPEN_WINDOWS, QueryOptions, add_delivery, add_query};

use crate::common::{FIELDS, Pipeline, event, plan, rows};

/// Each task emits rising numbers under its own key, with one window per hundred.
#[derive(Default)]
struct Numbers {
    key: String,
    next: i64,
    is_live: bool,
}

impl Spout for Numbers {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", FIELDS);
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.key = context.task_index().to_string();
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        if self.next == 2_000 {
            return Ok(if self.is_live { Next::Wait } else { Next::Done });
        }
        (self.next..self.next + 100).for_each(|n| out.emit(event(&self.key, n, n / 100)));
        self.next += 100;
        Ok(Next::More)
    }
}

#[test]
fn stateless_queries_keep_each_tasks_order() {
    let queries = [
        ("SELECT k, n FROM a", None, true),
        ("SELECT k, n FROM a", Some(5), false),
        ("SELECT a.k, n FROM a LEFT JOIN sites ON a.k = sites.k", None, false),
        ("SELECT k, n FROM a UNION ALL SELECT k || 'b', n FROM a", None, false),
    ];
    for (sql, parallelism, is_chained) in queries {
        let (mut builder, mut options) = (TopologyBuilder::new("order"), Pipeline::new(1, 1).options);
        builder.spout("a", Numbers::default).parallelism(3).tasks(6);
        options.parallelism = parallelism;
        add_query(&mut builder, "q", &plan(sql), options);
        let done = complete_topology(builder, CompleteOptions::new()).expect("it runs");
        let (mut next, mut tasks) = (BTreeMap::new(), BTreeMap::new());
        for row in done.rows("q", "default") {
            let (key, expected) = (&row.values()[0], next.entry(row.values()[0].clone()).or_insert(0_i64));
            assert_eq!(row.values()[1], Value::Int(*expected), "{sql}");
            *expected += 1;
            assert!(is_chained || *tasks.entry(key).or_insert(row.task()) == row.task(), "{sql}");
        }
        assert!(next.len() >= 6 && next.values().all(|count| *count == 2_000), "{sql}");
        assert!(done.metrics().component("q").expect("q").lanes.iter().all(|lane| lane.chained == is_chained), "{sql}");
    }
}

#[test]
fn rows_that_already_have_the_key_stay_with_their_task() {
    let joined = "a JOIN b ON a.k = b.k";
    let counts = "(SELECT k, count(*) AS c FROM a GROUP BY k) t";
    let cases = [
        (format!("SELECT a.k, b.n FROM {joined} QUALIFY rank() OVER (PARTITION BY a.k ORDER BY b.n) = 1"), true),
        (format!("SELECT b.k, count(*) FROM {joined} AND a.at = b.at GROUP BY b.k"), true),
        (format!("SELECT k, rank() OVER (PARTITION BY k ORDER BY c) FROM {counts}"), true),
        (format!("SELECT b.k, c FROM b JOIN {counts} ON t.k = b.k"), true),
        (format!("SELECT c, count(*) FROM {counts} GROUP BY c"), false),
        (format!("SELECT a.k, count(*) FROM {joined} GROUP BY a.k, b.n"), false),
        ("SELECT b.k, count(*) FROM a LEFT JOIN b ON a.k = b.k GROUP BY b.k".to_owned(), false),
    ];
    for (sql, is_skipped) in cases {
        assert_eq!(plan(&sql).explain().contains("no shuffle"), is_skipped, "{sql}");
        let pipeline = Pipeline::new(2, 4).query("q", &sql);
        let topology = pipeline.builder.topology().clone().validate().expect("valid");
        let last = topology.index_of(&"q".into()).expect("q");
        assert_eq!(topology.same_key_parent(last).is_some(), is_skipped, "{sql}");
        let Some(parent) = topology.same_key_parent(last) else { continue };
        let input = || Mock::rows((0..20).map(|n| event(&format!("k{n}"), n, 0)));
        let done = pipeline.run(input(), input());
        // Both components emit the key first.
        let places = |component: usize| {
            let (id, tasks) = (&topology.component(component).id, topology.tasks_of(component));
            let streams = done.streams().filter(|(from, ..)| *from == id);
            let rows = streams.flat_map(|(.., rows)| rows.iter());
            BTreeSet::from_iter(rows.map(|row| (row.values()[0].clone(), tasks.iter().position(|it| it == row.task()))))
        };
        assert!(places(last).len() == 20 && places(last) == places(parent), "{sql}");
    }
}

#[test]
fn a_stopped_run_reports_its_open_windows() {
    let mut builder = TopologyBuilder::new("open");
    builder.spout("a", || Numbers { is_live: true, ..Numbers::default() }).parallelism(2).tasks(4);
    let query = plan("SELECT k, count(*) FROM TUMBLE(a, at, '1s') GROUP BY k, window_start");
    let added = add_query(&mut builder, "q", &query, QueryOptions::default());
    assert_eq!(added.components, ["q.combine", "q"]);
    let runner = Runner::new(builder.build().expect("valid")).without_signals();
    // A second request would cut the drain short.
    let mut stopper = Some(runner.stopper());
    let outcome = runner
        .every(Duration::from_millis(10), move |progress| {
            let has_emitted = progress.snapshot.component("a").is_some_and(|spout| spout.total.emitted == 8_000);
            if let Some(stopper) = stopper.take_if(|_| has_emitted) {
                stopper.stop();
            }
        })
        .run()
        .expect("it runs");
    assert!(outcome.last.component("q.combine").expect("combine").lanes.iter().all(|lane| lane.chained));
    assert_eq!(outcome.last.component("q").expect("q").user.gauges[OPEN_WINDOWS], 4 * 20);
}

#[test]
fn a_stream_name_can_stand_for_several_streams() {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.inputs.insert("a".into(), ["a", "b"].map(|id| (id.to_owned(), "default".to_owned())).into());
    let done =
        pipeline.query("q", "SELECT k FROM a").run(Mock::rows([event("x", 1, 0)]), Mock::rows([event("y", 1, 0)]));
    assert_same_rows(rows(&done, "q"), [("x",), ("y",)]);
}

#[test]
fn mistakes_in_the_topology_prevent_its_start() {
    let error = |pipeline: Pipeline, sql| {
        let error = complete_topology(pipeline.query("q", sql).builder, CompleteOptions::new()).err();
        format!("{:?}", error.expect("it does not start"))
    };
    let mut swapped = Pipeline::new(1, 1);
    swapped.catalog.streams.get_mut("a").expect("a").columns.swap(0, 2);
    assert!(error(swapped, "SELECT n FROM a").contains("a emits the fields id, k, n"));

    let mut no_table = Pipeline::new(1, 1);
    no_table.options.tables.clear();
    assert!(error(no_table, "SELECT n FROM a JOIN sites ON true").contains("QueryOptions::tables"));

    let mut ttl = Pipeline::new(1, 1);
    ttl.options.ttl = Some(Duration::from_secs(1));
    assert!(error(ttl, "SELECT n FROM a").contains("ttl applies only"));
}

#[test]
fn without_checkpoints_barriers_give_a_reader_consistent_net_changes() {
    let sql = "SELECT sum(total) AS total, count(*) AS accounts FROM (SELECT id, sum(n) AS total FROM \
               (SELECT n AS id, n FROM a UNION ALL SELECT -n, -n FROM a) e GROUP BY id) t";
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.parallelism = Some(3);
    let mut pipeline = pipeline.query("q", sql);
    let (inputs, result) = ([("q".to_owned(), CHANGES.to_owned())], &pipeline.catalog.streams["q"]);
    add_delivery(&mut pipeline.builder, "net", &inputs, (&result.columns, Some(&[][..])), Delivery::Upserts);
    pipeline.builder.config(squall_types::topology::BARRIERS_SETTING, true);
    let input = (1..=100).fold(Mock::new(), |mock, n| mock.wait(Duration::from_millis(7)).row(event("x", n, 0)));
    let delivered = rows(&pipeline.run(input, Mock::new()), "net");
    assert!((5..=10).contains(&delivered.len()), "{delivered:?}");
    assert!(delivered.iter().all(|row| row[0] == 0.into() || row[1] == 0.into()), "{delivered:?}");
    assert_eq!(delivered.last().map(|row| &row[1]), Some(&200.into()), "the last barrier follows the last row");
}
