//! `examples/sensors.toml` on a cluster that loses a worker: from Mosquitto to an alert, a chart and Parquet in S3.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Duration;

use serde_json::Value;
use squall_test_servers::{Broker, S3, duckdb, wait_for};
use squall_tests::whole::Whole;

const EXAMPLE: &str = include_str!("../../../../examples/sensors.toml");

struct Plant {
    // Declared first, so that the slots stop before their servers.
    cluster: Whole,
    broker: Broker,
    storage: S3,
}

impl Plant {
    fn submit(&self) {
        let text = EXAMPLE.replace(r#"{ env = "SQUALL_SECRET_S3_ID" }"#, &format!("{:?}", S3::ACCESS_KEY_ID));
        let text = text.replace(r#"{ env = "SQUALL_SECRET_S3_KEY" }"#, &format!("{:?}", S3::SECRET_ACCESS_KEY));
        let file = self.cluster.folder().join("sensors.toml");
        fs::write(&file, text).unwrap();
        let params = [
            format!("--param=broker={}", self.broker.address()),
            format!("--param=endpoint={}", self.storage.endpoint()),
            format!("--param=bucket={}", S3::BUCKET),
            "--param=roll=3s".to_owned(),
        ];
        let line: Vec<_> =
            ["submit", file.to_str().unwrap()].into_iter().chain(params.iter().map(|it| &**it)).collect();
        self.cluster.json(&line).unwrap();
    }

    /// Publishes one reading for each temperature.
    fn publish(&self, machine: &str, temps: Range<i32>) {
        let lines: String = temps.map(|temp| format!("{{\"machine\":\"{machine}\",\"temp\":{temp}}}\n")).collect();
        self.broker.client("mosquitto_pub", &["-q", "1", "-t", &format!("plant/{machine}"), "-l"], lines);
    }

    /// Succeeds if the chart has a line for `machine`. Each `view` event holds the whole view.
    fn is_charted(&self, machine: &str) -> Result<(), String> {
        let address = &self.cluster.member("master-1").http;
        let first_event = || {
            let mut stream = TcpStream::connect(address)?;
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            write!(stream, "GET /api/v1/topologies/sensors/views HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
            // Pings have data too, and keep a stream without views open.
            let mut lines = BufReader::new(stream).lines().take(40);
            lines.find(|line| line.as_ref().map_or(true, |line| line.contains("\"rows\""))).transpose()
        };
        let event = first_event().map_err(|error| error.to_string())?.unwrap_or_default();
        let view: Value = serde_json::from_str(event.trim_start_matches("data:")).unwrap_or_default();
        if view["rows"].to_string().contains(&format!("{machine:?}")) { Ok(()) } else { Err(event) }
    }

    fn wait_for_alerts(&self, machines: &[&str]) {
        wait_for(&format!("alerts for {machines:?}"), || {
            let alerts = self.cluster.json(&["alerts", "sensors"])?.to_string();
            let is_firing = |machine: &&str| alerts.contains(&format!("{machine} is at 101"));
            if machines.iter().all(is_firing) && !alerts.contains("freezer") { Ok(()) } else { Err(alerts) }
        });
    }

    /// Waits until the archive has this many readings of the freezer. MQTT may repeat some.
    fn wait_for_archive(&self, count: i32) {
        let folder = self.cluster.folder().join("archive");
        wait_for("the readings in S3", || {
            if self.storage.download("readings", &folder).is_empty() {
                return Err("there is no object".to_owned());
            }
            let sql = r#"SELECT count(DISTINCT "temp") FROM '*/*/*.parquet'
                         WHERE machine = 'freezer' AND date = "at"::date AND hour::int = hour("at")"#;
            Some(duckdb(&folder, sql)).filter(|found| *found != count.to_string()).map_or(Ok(()), Err)
        });
    }
}

#[tokio::test]
async fn readings_raise_an_alert_and_reach_a_chart_and_s3_although_a_worker_dies() {
    let plant = Plant { broker: Broker::mosquitto(""), storage: S3::start(), cluster: Whole::start(1, 2) };
    plant.submit();
    let slots = Vec::from_iter(plant.cluster.running("sensors").await);
    // The broker keeps no messages for the source before its first subscription.
    wait_for("the first reading on the chart", || {
        plant.publish("lathe", 20..21);
        plant.is_charted("lathe")
    });

    plant.publish("kiln", 99..102);
    plant.publish("freezer", -300..-200);
    plant.wait_for_alerts(&["kiln"]);
    plant.wait_for_archive(100);

    // The worker dies with readings that are in no object yet, and more arrive while it is replaced.
    plant.publish("freezer", -200..-100);
    plant.cluster.kill_node(&slots[0].worker, &slots);
    plant.publish("freezer", -100..0);
    plant.publish("press", 101..102);
    plant.wait_for_archive(300);
    plant.wait_for_alerts(&["kiln", "press"]);
    wait_for("the chart on the other worker", || plant.is_charted("press"));
}
