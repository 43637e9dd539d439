//! Simulates patterns of load. An executor of `work` handles 100 rows a second.

use super::*;

const HOUR: u64 = 3_600;

fn steady(model: Model, edit: impl FnOnce(&mut Value)) -> World {
    let mut world = World::new(model, edit);
    world.run(60, 60.0);
    assert_eq!((world.kinds(), world.executors(WORK)), (vec![], 1));
    world
}

/// Raises the rate tenfold, and checks the number of decisions and the time until the lag shrinks.
fn assert_follows_a_step(mut world: World) -> World {
    world.run(58, 600.0);
    let lag = world.lag;
    world.run(2, 600.0);
    assert!(world.lag < lag.max(1.0), "the lag is {} and was {lag}: {:?}", world.lag, world.made);
    world.run(400, 600.0);
    assert!(world.made.len() <= 3 && world.kinds().iter().all(|kind| *kind == "grow"), "{:?}", world.made);
    assert_eq!(world.lag, 0.0);
    world
}

#[test]
fn a_tenfold_step_takes_at_most_three_decisions_and_the_lag_shrinks_within_a_minute() {
    for phase in [0, 2, 4] {
        let mut world = steady(Model::default(), |_| {});
        world.run(phase, 60.0);
        let world = assert_follows_a_step(world);
        assert!((8..=12).contains(&world.executors(WORK)), "{:?}", world.made);
        assert!(world.made[0].second - 60 - phase <= 22, "{:?}", world.made);
    }
}

#[test]
fn a_step_is_sized_at_once_even_if_buffers_hide_the_lag() {
    let world = assert_follows_a_step(steady(Model { buffer: 1e6, ..Model::default() }, |_| {}));
    assert!(world.made[0].decision.changes[&"work".into()].to >= 8, "{:?}", world.made);
}

#[test]
fn waiting_for_an_idle_sink_that_aligns_barriers_does_not_stop_growth() {
    let world = assert_follows_a_step(steady(Model { sink_aligns: true, ..Model::default() }, |_| {}));
    assert_eq!(world.advice("sink").limit, None);
}

#[test]
fn a_keyed_bolt_gets_a_parallelism_at_which_its_busiest_executor_keeps_up() {
    let world = assert_follows_a_step(steady(Model::default(), key_by_field));
    assert!([11, 16].contains(&world.executors(WORK)), "32 tasks: {:?}", world.made);
    assert!(world.advice("work").utilization < TARGET);
}

fn with_twelve_keyed_tasks() -> World {
    steady(Model::default(), |it| {
        key_by_field(it);
        it["components"][WORK]["tasks"] = json!(12);
        set_range(it, WORK, "1..12");
    })
}

#[test]
fn a_load_just_above_the_target_does_not_double_a_keyed_bolt() {
    let mut world = with_twelve_keyed_tasks();
    world.run(300, 420.0);
    assert_eq!((world.kinds(), world.executors(WORK), world.lag), (vec!["grow"], 6, 0.0), "{:?}", world.made);
}

#[test]
fn executors_for_a_backlog_are_given_back_unless_backlogs_recur() {
    let mut world = with_twelve_keyed_tasks();
    world.lag = 40_000.0;
    world.run(180, 400.0);
    assert_eq!((world.kinds(), world.executors(WORK), world.lag), (vec!["grow", "shrink"], 6, 0.0), "{:?}", world.made);

    for _ in 0..3 {
        world.lag = 40_000.0;
        world.run(300, 400.0);
    }
    assert_eq!(world.kinds(), ["grow", "shrink", "grow"]);
}

#[test]
fn a_lag_in_bytes_is_not_mistaken_for_rows() {
    let world = assert_follows_a_step(steady(Model { row_bytes: Some(500.0), ..Model::default() }, |_| {}));
    assert!(world.executors(WORK) <= 12, "{:?}", world.made);
}

#[test]
fn a_source_without_a_lag_makes_its_bottleneck_double() {
    let mut world = steady(Model { reports_lag: false, ..Model::default() }, |_| {});
    world.run(200, 600.0);
    let sizes: Vec<_> = world.made.iter().map(|it| it.decision.changes[&"work".into()].to).collect();
    assert_eq!(sizes[..3], [2, 4, 8]);
    assert_eq!(world.lag, 0.0);
}

#[test]
fn an_async_bolt_is_sized_by_its_calls_in_flight() {
    let mut world = World::new(Model::default(), |it| {
        it["components"][WORK]["execution"] = json!({"async": {"in_flight": 10, "ordered": false}});
    });
    world.run(100, 95.0);
    assert_eq!(world.kinds(), [""; 0]);
    assert!((0.09..0.1).contains(&world.advice("work").utilization), "{:?}", world.advice("work"));
}

#[test]
fn a_ramp_is_followed_without_a_large_lag() {
    let mut world = steady(Model::default(), |_| {});
    world.run_with(HOUR / 2, |second| 60.0 + second);
    assert!(world.kinds().iter().all(|kind| *kind == "grow") && world.made.len() <= 12, "{:?}", world.made);
    assert!(world.peak_lag < 1_860.0 * 3.0, "{}", world.peak_lag);
    assert!((21..=27).contains(&world.executors(WORK)), "{:?}", world.made);
}

/// Returns a simulation with few tasks and infrequent samples, so that a day is quick to simulate.
fn for_a_day() -> World {
    let mut world = World::new(Model::default(), |it| {
        it["components"][WORK]["tasks"] = json!(10);
        it["config"] = json!({ Policy::WINDOW: "60s" });
    });
    world.step = 20;
    world
}

#[test]
fn a_daily_wave_is_followed_up_and_down_and_never_down_with_a_backlog() {
    let (mut world, mut noise) = (for_a_day(), noise(0.1));
    let mut largest = 0;
    for hour in 0..24 {
        let wave =
            |second: f64| 320.0 - 280.0 * ((f64::from(hour) + second / 3_600.0) / 12.0 * std::f64::consts::PI).cos();
        world.run_with(HOUR, |second| wave(second) * noise());
        largest = largest.max(world.executors(WORK));
    }
    assert!((7..=10).contains(&largest) && world.executors(WORK) == 1, "{:?}", world.made);
    let kinds = world.kinds();
    assert!(kinds.len() <= 14 && kinds.is_sorted(), "it grows, then shrinks: {kinds:?}");
    assert!(world.made.iter().all(|it| it.decision.kind != DecisionKind::Shrink || it.lag == 0.0));
    assert!(world.peak_lag < 600.0 * 5.0, "{}", world.peak_lag);
}

#[test]
fn a_day_of_steady_load_changes_nothing() {
    let (mut world, mut noise) = (for_a_day(), noise(0.25));
    world.run(HOUR, 350.0);
    world.made.clear();
    world.run_with(24 * HOUR, |_| 350.0 * noise());
    assert_eq!(world.kinds(), [""; 0]);
}

#[test]
fn a_short_spike_changes_nothing() {
    let mut world = steady(Model::default(), |_| {});
    for pause in [120, 122, 124] {
        world.run(4, 300.0);
        world.run(pause, 60.0);
    }
    assert_eq!((world.kinds(), world.lag), (vec![], 0.0));
}

#[test]
fn a_component_shrinks_after_ten_minutes_by_at_most_half() {
    let mut world = assert_follows_a_step(steady(Model::default(), |_| {}));
    let (start, mut executors) = (world.second, world.executors(WORK));
    world.made.clear();
    world.run(HOUR, 20.0);
    let mut earliest = start + 600;
    for made in &world.made {
        let change = made.decision.changes[&"work".into()];
        assert!(made.second >= earliest && change.from == executors && change.to >= executors / 2, "{made:?}");
        assert!(made.decision.reason.as_str().starts_with("the load was low for 600s; "), "{made:?}");
        (earliest, executors) = (made.second + 600, change.to);
    }
    assert_eq!(executors, 1);
}

#[test]
fn a_peak_restarts_the_wait_before_shrinking() {
    let mut world = assert_follows_a_step(steady(Model::default(), |_| {}));
    world.made.clear();
    for _ in 0..3 {
        world.run(500, 20.0);
        world.run(30, 600.0);
    }
    assert_eq!(world.kinds(), [""; 0]);
}

#[test]
fn a_backlog_prevents_shrinking_even_if_the_executors_are_idle() {
    let mut world = assert_follows_a_step(steady(Model::default(), |_| {}));
    world.made.clear();
    for (source_rate, sink_rate) in [(20.0, f64::INFINITY), (f64::INFINITY, 20.0), (0.0, f64::INFINITY)] {
        (world.model.source_rate, world.model.sink_rate) = (source_rate, sink_rate);
        world.run(700, 50.0);
        assert_eq!(world.kinds(), [""; 0], "source {source_rate}, sink {sink_rate}");
    }
}

#[test]
fn a_backlog_that_has_just_begun_prevents_shrinking() {
    let start =
        || World::new(Model { buffer: 1e6, ..Model::default() }, |it| it["components"][WORK]["parallelism"] = json!(8));
    let (mut idle, mut surprised) = (start(), start());
    idle.run(700, 20.0);
    assert_eq!(idle.kinds(), ["shrink"]);
    surprised.run(idle.made[0].second - 2, 20.0);
    surprised.run(2, 3_000.0);
    assert_eq!(surprised.kinds(), [""; 0]);
}

#[test]
fn components_that_are_due_at_similar_times_shrink_together() {
    let mut world = World::new(Model { cost: [0.1, 0.01], ..Model::default() }, |it| {
        it["components"][WORK]["parallelism"] = json!(8);
        it["components"][SOURCE]["parallelism"] = json!(4);
        it["components"][SOURCE]["tasks"] = json!(4);
        set_range(it, SOURCE, "1..4");
    });
    world.run(100, 20.0);
    world.model = Model::default();
    world.run(700, 20.0);
    assert_eq!((world.kinds(), world.executors(SOURCE), world.executors(WORK)), (vec!["shrink"], 2, 4));
}

#[test]
fn a_failing_sink_or_a_restore_is_not_load() {
    let mut world = steady(Model::default(), |_| {});
    (world.model.disturbance, world.model.sink_rate) = (Some("`sink` reports a problem".to_owned()), 1.0);
    world.run(20, 60.0);
    assert_eq!(world.report().waiting.as_deref(), Some("`sink` reports a problem"));
    world.model = Model::default();
    for _ in 0..10 {
        world.sample.generation += 1;
        world.run(16, 120.0);
        assert_eq!(world.report().waiting.as_deref(), Some("its load is being measured"));
    }
    assert_eq!(world.kinds(), [""; 0]);
}

#[test]
fn a_pause_for_a_checkpoint_is_not_load() {
    let mut world = steady(Model::default(), |_| {});
    for _ in 0..20 {
        world.paused_until = world.second + 6;
        world.run(30, 60.0);
    }
    assert_eq!(world.kinds(), [""; 0]);
}

/// Makes `work` a compute bolt that is chained to the source.
fn chain(description: &mut Value) {
    description["components"][WORK]["execution"] = json!("sync");
}

#[test]
fn a_chain_scales_as_one_unit() {
    let mut world = World::new(Model { cost: [0.005, 0.005], ..Model::default() }, |it| {
        chain(it);
        it["components"][SOURCE]["tasks"] = json!(32);
        set_range(it, SOURCE, "1..32");
    });
    world.run(200, 250.0);
    assert_eq!(world.advice("work").components, ["source".into(), "work".into()]);
    assert!(world.executors(WORK) >= 4 && world.executors(SOURCE) == world.executors(WORK), "{:?}", world.made);
    assert_eq!(world.lag, 0.0);
}

#[test]
fn a_bolt_leaves_an_overloaded_chain_and_does_not_rejoin_it() {
    let mut world = World::new(Model { cost: [0.005, 0.005], ..Model::default() }, chain);
    world.run(HOUR / 2, 110.0);
    assert_eq!((world.kinds(), world.executors(SOURCE), world.executors(WORK)), (vec!["grow"], 1, 2));
    assert_eq!(world.lag, 0.0);
}

#[test]
fn a_shrinking_bolt_skips_the_size_at_which_it_would_join_a_busy_chain() {
    let mut world = World::new(Model { cost: [0.14, 0.06], ..Model::default() }, |it| {
        chain(it);
        it["components"][WORK]["parallelism"] = json!(8);
        it["components"][SOURCE]["parallelism"] = json!(4);
        it["components"][SOURCE]["tasks"] = json!(4);
    });
    world.run(700, 20.0);
    assert_eq!((world.kinds(), world.executors(WORK)), (vec!["shrink"], 5));
}

#[test]
fn reader_threads_count_as_the_work_of_their_source() {
    let model = Model { cost: [0.002, 0.000_1], reader_cost: 0.008, ..Model::default() };
    let mut world = World::new(model, |it| {
        it["components"][SOURCE]["tasks"] = json!(8);
        set_range(it, SOURCE, "1..8");
    });
    world.run(200, 200.0);
    assert!(world.executors(SOURCE) >= 3 && world.lag == 0.0, "{:?}", world.made);
}

#[test]
fn a_topology_without_a_range_gets_advice_with_its_arithmetic() {
    let mut world = World::new(Model::default(), remove_range);
    world.run(100, 95.0);
    let advice = world.advice("work");
    assert_eq!((world.kinds(), advice.executors, advice.recommended, &advice.limit), (vec![], 1, 2, &None));
    let arithmetic = advice.arithmetic();
    assert!(arithmetic.starts_with("95 rows/s needed / 100 rows/s per executor = "), "{arithmetic}");
    assert!(arithmetic.contains(" busy executors: load 95% on 1, 4") && arithmetic.ends_with("% on 2"), "{arithmetic}");
    world.run(40, 0.0);
    assert_eq!(world.advice("work").arithmetic(), "0.0 rows/s: load 0% on 1");
}
