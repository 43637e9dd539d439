//! Simulates topologies that more executors cannot help.

use super::*;

#[test]
fn a_hot_key_is_named_and_growth_stops_where_it_is_isolated() {
    let mut world = World::new(Model { hot: 0.5, ..Model::default() }, key_by_field);
    world.run(600, 400.0);
    assert!(world.made.len() <= 1 && world.executors(WORK) <= 16, "{:?}", world.made);
    let advice = world.advice("work");
    assert_eq!(advice.recommended, advice.executors);
    let limit = advice.limit.as_ref().unwrap();
    assert!(limit.describe(true).starts_with("the hot key hot causes 50% of the work;"), "{limit:?}");
    assert!(limit.describe(false).starts_with("one hot key causes 50% of the work;"), "{limit:?}");
}

#[test]
fn a_frequent_key_that_fits_in_an_executor_is_no_limit() {
    let mut world = World::new(Model { hot: 0.2, ..Model::default() }, key_by_field);
    world.run(600, 250.0);
    assert_eq!((world.lag, &world.advice("work").limit), (0.0, &None), "{:?}", world.made);
}

#[test]
fn a_rate_limited_sink_is_named_and_nothing_grows() {
    let mut world = World::new(Model { sink_rate: 85.0, ..Model::default() }, |_| {});
    world.run(600, 600.0);
    assert_eq!(world.kinds(), [""; 0]);
    assert_eq!(world.advice("sink").limit, Some(Limit::SlowSink));
    assert_eq!((world.advice("work").recommended, &world.advice("work").limit), (1, &None));
}

#[test]
fn a_sink_that_is_busy_but_keeps_up_is_not_slow() {
    let mut world = World::new(Model { sink_rate: 62.0, ..Model::default() }, |_| {});
    world.run(200, 60.0);
    assert!(world.advice("sink").utilization > HIGH);
    assert_eq!(world.advice("sink").limit, None);
}

#[test]
fn a_source_with_a_rate_limit_does_not_make_its_bolts_grow() {
    let mut world = World::new(Model { source_rate: 50.0, ..Model::default() }, |_| {});
    world.run(600, 600.0);
    assert!(world.lag > 100_000.0);
    assert_eq!(world.kinds(), [""; 0]);
}

#[test]
fn a_step_that_gains_nothing_is_undone_after_the_backlog_and_retried_ever_more_rarely() {
    let mut world = World::new(Model { service_rate: 90.0, ..Model::default() }, |_| {});
    world.run(800, 200.0);
    assert_eq!(world.kinds(), ["grow", "hold"]);
    assert_eq!(world.executors(WORK), world.made[0].decision.changes[&"work".into()].to);
    let hold = world.made[1].decision.to_string();
    let expected = "growth of work is suspended: the last step gained nothing: 90 rows/s before, 90 after";
    assert!(hold.starts_with(expected), "{hold}");
    assert_eq!(world.advice("work").limit, Some(Limit::NoGain));

    world.run(1_300, 10.0);
    assert_eq!((world.kinds(), world.executors(WORK)), (vec!["grow", "hold", "undo"], 1));
    assert_eq!(world.made[2].lag, 0.0);

    world.run(100, 200.0);
    world.model.service_rate = f64::INFINITY;
    world.run(1_300, 900.0);
    assert_eq!(world.kinds()[3..6], ["grow", "hold", "grow"]);
    assert_eq!((world.made[5].second - world.made[4].second) / 60, 20);
}

#[test]
fn a_failed_step_is_kept_if_its_executors_become_useful() {
    let mut world = World::new(Model { service_rate: 90.0, ..Model::default() }, |_| {});
    world.run(100, 200.0);
    world.model.service_rate = f64::INFINITY;
    world.run(900, 200.0);
    assert_eq!((world.kinds(), world.lag), (vec!["grow", "hold"], 0.0));
}

#[test]
fn an_operator_can_end_the_wait_after_a_failed_step() {
    let mut world = World::new(Model { service_rate: 90.0, ..Model::default() }, |_| {});
    world.run(100, 200.0);
    world.model.service_rate = f64::INFINITY;
    world.configure(None, Some(false));
    world.run(100, 900.0);
    assert_eq!(world.kinds()[..3], ["grow", "hold", "grow"]);
}

#[test]
fn a_step_is_given_back_without_a_hold_if_the_input_falls_after_it() {
    let mut world = World::new(Model::default(), |_| {});
    world.run(26, 150.0);
    assert_eq!(world.kinds(), ["grow"]);
    world.run(200, 10.0);
    assert_eq!(world.kinds(), ["grow", "shrink"]);
}

#[test]
fn growth_ends_at_the_maximum_and_at_the_task_count() {
    for (range, tasks, limit) in [("1..4", 32, Limit::Maximum(4)), ("1..32", 4, Limit::Tasks(4))] {
        let mut world = World::new(Model::default(), |it| {
            set_range(it, WORK, range);
            it["components"][WORK]["tasks"] = json!(tasks);
        });
        world.run(200, 600.0);
        assert_eq!((world.kinds(), world.executors(WORK)), (vec!["grow"], 4));
        assert_eq!(world.advice("work").limit, Some(limit));
    }
}

#[test]
fn advice_may_exceed_the_task_count_because_a_rebalance_adds_tasks() {
    let mut world = World::new(Model::default(), |it| {
        remove_range(it);
        it["components"][WORK]["tasks"] = json!(1);
    });
    world.run(26, 300.0);
    let advice = world.advice("work");
    assert_eq!((advice.recommended, &advice.limit), (5, &Some(Limit::Tasks(1))));
}

#[test]
fn a_source_grows_only_up_to_its_partitions_and_its_bolts_only_to_match() {
    let mut world = World::new(Model { cost: [0.01, 0.01], partitions: 2, ..Model::default() }, |it| {
        it["components"][SOURCE]["tasks"] = json!(4);
        set_range(it, SOURCE, "1..4");
    });
    world.run(300, 600.0);
    assert_eq!(world.advice("source").limit, Some(Limit::Partitions(2)));
    assert_eq!((world.executors(SOURCE), world.executors(WORK)), (4, 3), "{:?}", world.made);
}

#[test]
fn a_bottleneck_without_a_range_limits_the_growth_of_the_others() {
    let mut world = World::new(Model { cost: [0.005, 0.01], ..Model::default() }, |it| {
        it["components"][SOURCE]["tasks"] = json!(16);
    });
    world.run(300, 600.0);
    assert_eq!((world.executors(SOURCE), world.executors(WORK)), (1, 3), "{:?}", world.made);
    assert!(world.advice("source").recommended > 1);
}

#[test]
fn growth_stays_within_a_hard_memory_limit() {
    let mut submit = submission(|it| it["components"][WORK]["resources"]["memory_mib"] = json!(2_000));
    submit.options.hard_memory = true;
    let mut world = World::submitted(Model::default(), submit);
    world.run(200, 600.0);
    assert_eq!((world.executors(WORK), world.history.state.unplaced().count()), (4, 0));
    assert_eq!(world.advice("work").limit, Some(Limit::Cores));
}

#[test]
fn every_limit_names_a_next_step() {
    for (limit, text) in [
        (Limit::HotKey { key: None, share: 0.25 }, "the keys of one task cause 25% of the work; group by a finer key"),
        (Limit::Partitions(2), "too few partitions: only 2 task(s) have input; add partitions"),
        (Limit::Tasks(3), "too few tasks: it has 3; a rebalance"),
        (Limit::Cores, "the workers have no free cores or memory; add workers"),
        (Limit::SlowSink, "this sink is slow; speed up"),
        (Limit::Maximum(8), "its range ends at 8; raise the maximum"),
        (Limit::NoGain, "more executors gained nothing; check"),
    ] {
        assert!(limit.describe(true).starts_with(text), "{}", limit.describe(true));
    }
}

#[test]
fn a_task_with_all_the_rows_and_no_known_key_is_reported_as_skew() {
    let mut world = World::new(Model { hot: 1.0, ..Model::default() }, key_by_field);
    world.run(60, 300.0);
    assert_eq!(world.kinds(), [""; 0], "no parallelism divides one task's work");
    assert!(matches!(world.advice("work").limit, Some(Limit::HotKey { key: None, .. })), "{:?}", world.report());
}

#[test]
fn advice_for_a_paused_topology_assumes_that_every_component_can_grow() {
    let mut world = World::new(Model { cost: [0.005, 0.01], ..Model::default() }, |it| {
        it["components"][SOURCE]["tasks"] = json!(16);
    });
    world.configure(None, Some(true));
    world.run(30, 600.0);
    assert_eq!(world.kinds(), [""; 0]);
    assert!(world.advice("source").recommended > 1 && world.advice("work").recommended > 8, "{:?}", world.report());
}
