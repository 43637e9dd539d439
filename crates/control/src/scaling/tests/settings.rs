//! Tests how ranges and durations are declared and overridden.

use proptest::prelude::*;

use super::*;
use crate::Refusal;

fn declared(edit: impl FnOnce(&mut Value)) -> Result<Policy, InvalidPolicy> {
    Policy::declared(&serde_json::from_str(&submission(edit).description).unwrap())
}

fn range_of_work(world: &World) -> Option<String> {
    world.policy().ranges.get(&"work".into()).map(ToString::to_string)
}

#[test]
fn a_range_has_two_positive_ends_in_order() {
    assert_eq!("2..8".parse(), Range::new(2, 8));
    assert_eq!(Range::new(3, 3).unwrap().to_string(), "3..3");
    for text in ["", "8", "..8", "1..", "0..8", "8..1", "1..65536", "1...8", "1..=8", "-1..8", "a..b"] {
        let error = text.parse::<Range>().unwrap_err().to_string();
        assert!(error.contains(&format!("{text:?}")) && error.contains("such as 1..8"), "{error}");
    }
}

#[test]
fn a_size_is_fitted_into_the_range_and_the_tasks() {
    let range = Range::new(2, 8).unwrap();
    assert_eq!([1, 5, 9].map(|size| range.fit(size, 16)), [2, 5, 8]);
    assert_eq!([1, 5, 9].map(|size| range.fit(size, 1)), [1, 1, 1]);
}

#[test]
fn the_policy_is_read_from_the_settings() {
    assert_eq!(declared(remove_range), Ok(Policy::default()));
    let policy = declared(|it| it["config"] = json!({ Policy::WINDOW: "1m", Policy::SHRINK_AFTER: "1h" })).unwrap();
    assert_eq!((policy.window.as_secs(), policy.shrink_after.as_secs()), (60, 3_600));
    assert_eq!(policy.ranges, [("work".into(), Range::new(1, 32).unwrap())].into());
}

#[test]
fn an_invalid_setting_is_reported_with_the_allowed_values() {
    for value in [json!("1s"), json!("2h"), json!("soon"), json!(20)] {
        let error = declared(|it| it["config"] = json!({ Policy::WINDOW: value })).unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid value for squall.autoscale_window: expected a duration from 6s to 3600s"
        );
    }
    let error = declared(|it| it["components"][WORK]["config"] = json!({ Policy::RANGE: 8 }));
    assert_eq!(error, Err(InvalidPolicy::Range("8".to_owned())));
}

#[test]
fn an_operators_range_holds_until_a_version_declares_another() {
    let mut world = World::new(Model::default(), |_| {});
    let update = |world: &mut World, range| {
        world.apply(Command::Submit(Box::new(submission(|it| set_range(it, WORK, range)))));
        range_of_work(world)
    };
    world.configure(Some("2..4"), Some(true));
    assert_eq!(update(&mut world, "1..32").as_deref(), Some("2..4"));
    assert_eq!(update(&mut world, "1..16").as_deref(), Some("1..16"));
    assert!(world.policy().paused, "an update does not resume");
}

#[test]
fn an_operator_can_add_and_remove_a_range() {
    let mut world = World::new(Model::default(), |_| {});
    let ranges = [("work".into(), None), ("source".into(), Some(Range::new(1, 2).unwrap()))].into();
    let outcome =
        world.history.run(Command::Autoscale(Autoscale { name: topology("flow"), ranges, paused: Some(false) }));
    let text = "autoscaling of flow was resumed; source scales within 1..2; work no longer scales";
    assert_eq!(outcome.events[0].text(), text);
    assert_eq!(Vec::from_iter(world.policy().ranges.into_keys()), ["source".into()]);
}

#[test]
fn a_range_for_an_unknown_component_is_refused() {
    let mut world = World::new(Model::default(), |_| {});
    let ranges = [("wrok".into(), Some(Range::new(1, 2).unwrap()))].into();
    let reply = world.history.run(Command::Autoscale(Autoscale { name: topology("flow"), ranges, paused: None })).reply;
    let (name, component, nearest) = (topology("flow"), "wrok".into(), Some("work".into()));
    assert_eq!(reply, Err(Refusal::UnknownComponent { name, component, nearest }));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_text_is_a_range_or_an_error(text in "[0-9.]{0,8}|\\PC{0,60}") {
        if let Ok(range) = text.parse::<Range>() {
            prop_assert!(1 <= range.min() && range.min() <= range.max());
            prop_assert_eq!(range.to_string().parse(), Ok(range));
        }
    }

    #[test]
    fn any_counters_give_decisions_within_the_range(numbers: [[u32; 6]; 16]) {
        let mut world = World::new(Model::default(), |it| {
            key_by_field(it);
            set_range(it, WORK, "1..6");
        });
        for [rows, busy, blocked, lag, cpu, weight] in numbers {
            let time = |number: u32| Duration::from_micros(number.into());
            for slot in world.sample.slots.values_mut() {
                (slot.cpu, slot.reader_cpu) = (time(cpu), time(weight));
                for it in slot.components.values_mut() {
                    (it.rows, it.busy, it.blocked, it.lag) = (rows.into(), time(busy), time(blocked), lag.into());
                    it.tasks.values_mut().step_by(3).for_each(|task| task.busy = time(weight));
                }
            }
            world.run(2, f64::from(rows % 1_000));
            prop_assert!((1..=6).contains(&world.executors(WORK)));
        }
    }
}
