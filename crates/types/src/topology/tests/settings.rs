//! Tests that unset process settings are not serialized, which keeps older descriptions compatible.

use std::time::Duration;

use serde_json::{Value, json};

use super::super::Topology;

fn written(change: impl FnOnce(&mut Topology)) -> Value {
    let mut topology = Topology::new("t");
    change(&mut topology);
    let value = serde_json::to_value(&topology).unwrap();
    assert_eq!(serde_json::from_value::<Topology>(value.clone()).unwrap(), topology);
    value
}

#[test]
fn what_is_as_it_always_was_is_not_written() {
    let value = written(|_| ());
    for setting in ["isolated", "stuck_after", "compress_between_zones"] {
        assert_eq!(value.get(setting), None);
    }
}

#[test]
fn what_was_changed_is_written_in_words() {
    let value = written(|topology| {
        topology.isolated = Some(Duration::from_secs(5));
        topology.stuck_after = Some(Duration::from_millis(1_500));
        topology.compress_between_zones = false;
    });
    assert_eq!(value["isolated"], "stop after 5s");
    assert_eq!(value["stuck_after"], "1500ms");
    assert_eq!(value["compress_between_zones"], false);
}

#[test]
fn what_a_cut_off_process_does_is_refused_in_other_words() {
    let mut value = written(|_| ());
    value["isolated"] = json!("stop at once");
    let error = serde_json::from_value::<Topology>(value).unwrap_err();
    assert!(error.to_string().contains("expected a value such as \"stop after 5s\""), "{error}");
}
