//! The Alertmanager sink.

use serde_json::{Value, json};
use squall_test_servers::{Alertmanager, wait_for};

use crate::job::Job;

pub fn fields() -> Value {
    json!({
        "rule": "text", "device-id": "text", "state": "text", "started_at": "timestamp", "at": "timestamp",
        "alert_id": "text", "reason": "text", "message": "text", "labels": "json",
    })
}

pub fn row(device: &str, state: &str, started_at: &str, at: &str) -> String {
    let time = |second: &str| format!("2020-01-01T00:00:{second}Z");
    let row = json!({
        "rule": "overheat", "device-id": device, "state": state, "started_at": time(started_at), "at": time(at),
        "alert_id": "1", "reason": "condition", "message": "too \"hot\"", "labels": { "severity": "page" },
    });
    format!("{row}\n")
}

fn wait_for_firing(server: &Alertmanager, devices: &[&str]) -> Vec<Value> {
    wait_for(&format!("{devices:?} to fire"), || {
        let mut alerts: Vec<Value> = serde_json::from_str(&server.alerts()?).unwrap();
        alerts.sort_by_key(|alert| alert["labels"]["device_id"].to_string());
        let is_expected = alerts.iter().map(|alert| &alert["labels"]["device_id"]).eq(devices);
        if is_expected { Ok(alerts) } else { Err(format!("{alerts:?}")) }
    })
}

#[test]
fn alerts_fire_resolve_and_survive_restarts_of_both_sides() {
    let mut server = Alertmanager::start();
    let mut job = Job::writing(fields(), json!({ "type": "alertmanager", "url": server.url(), "resend_every": "1s" }));
    (job.spec.source["follow"], job.spec.durable) = (true.into(), true);
    job.feed(
        &[row("a", "firing", "01", "01"), row("b", "firing", "02", "02"), row("c", "firing", "02", "02")].concat(),
    );
    job.feed(
        &[row("b", "resolved", "02", "03"), row("b", "firing", "04", "04"), row("c", "resolved", "02", "02")].concat(),
    );
    job.start();
    let alerts = wait_for_firing(&server, &["a", "b"]);
    let labels = json!({ "alertname": "overheat", "device_id": "a", "reason": "condition", "severity": "page" });
    assert_eq!((&alerts[0]["labels"], &alerts[0]["annotations"]["summary"]), (&labels, &json!("too \"hot\"")));

    server.restart();
    wait_for_firing(&server, &["a", "b"]);

    job.stop();
    job.feed(&row("a", "resolved", "01", "09"));
    job.start();
    wait_for_firing(&server, &["b"]);
    job.stop();
    assert_eq!(job.rejected(), [Value::Null; 0]);
}
