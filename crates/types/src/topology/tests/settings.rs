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
fn default_settings_are_not_serialized() {
    let value = written(|_| ());
    for setting in ["isolated", "stuck_after", "compress_between_zones"] {
        assert_eq!(value.get(setting), None);
    }
}

#[test]
fn changed_settings_are_serialized_as_text() {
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
fn an_invalid_isolation_setting_is_refused() {
    let mut value = written(|_| ());
    value["isolated"] = json!("stop at once");
    let error = serde_json::from_value::<Topology>(value).unwrap_err();
    assert!(error.to_string().contains("expected a value such as \"stop after 5s\""), "{error}");
}
