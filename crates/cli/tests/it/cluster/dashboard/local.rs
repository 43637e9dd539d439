//! `squall run --ui`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::http::Api;
use crate::cluster::support::squall;

const FILE: &str = r#"
name = "sales"
parallelism = 2

[spout.orders]
type = "stdin"
format = "json"
fields = { id = "int", item = "text", at = "timestamp" }
event_time = { field = "at", max_delay = "0s" }

[bolt.per_minute]
sql = """
SELECT window_start, item, count(*) AS n
FROM TUMBLE(orders, at, INTERVAL '1 minute')
GROUP BY window_start, item
"""

[view.best]
type = "bar"
input = "per_minute"
x = "item"
y = "n"

[view.last]
type = "number"
input = "orders"
y = "id"
"#;

struct Run(Child);

impl Drop for Run {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_local_run_shows_its_rows_and_stays_open_after_its_input_ends() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("sales.toml"), FILE).unwrap();
    let mut command = squall();
    command.args(["run", "sales.toml", "--ui", "--ui-port", "0"]).current_dir(dir.path());
    let mut run = Run(command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut stderr = BufReader::new(run.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    let first = stderr.next().unwrap();
    assert!(first.starts_with("dashboard: ") && first.contains("/#/topologies/sales/views?token="), "{first}");
    let api = Api::new(&first["dashboard: ".len()..]);
    assert_eq!(api.get("/session").json(200)["mode"], "local");
    api.post("/actions", &json!({ "action": { "action": "kill", "topology": "sales" } })).json(404);
    api.post("/pipelines/apply", &json!({ "text": FILE })).json(404);
    api.with("host", "other.example").get("/cluster").json(403);

    api.watch("/topologies/sales/views", "view", |it| it["view"] == "last" && it["updated_ms"].is_null());
    let mut tap = api.get("/topologies/sales/tap?component=orders");
    tap.find("tap", |it| it["fields"] == json!(["id", "item", "at"])).unwrap();
    let mut stdin = run.0.stdin.take().unwrap();
    for (id, item, minute) in [(1, "old", 0), (2, "tea", 1), (3, "jam", 1), (i64::MAX, "jam", 1)] {
        writeln!(stdin, "{}", json!({ "id": id, "item": item, "at": format!("2020-01-01T00:0{minute}:00Z") })).unwrap();
    }
    tap.find("tap", |it| it["rows"][0]["values"] == json!([1, "old", "2020-01-01T00:00:00Z"])).unwrap();
    drop(stdin);
    assert!(stderr.any(|line| line.contains("stays open until Ctrl-C")));

    let view = |name: &str| api.watch("/topologies/sales/views", "view", |it| it["view"] == name)["rows"].clone();
    assert_eq!(view("best"), json!([["jam", 2], ["tea", 1]]));
    assert_eq!(view("last"), json!([["9223372036854775807"]]));
    assert_eq!(api.get("/topologies/sales/views/best").json(200)["rows"], view("best"));
    api.get("/topologies/sales/views/worst").json(404);
    kill_process(Pid::from_child(&run.0), Signal::INT).unwrap();
    assert_eq!(run.0.wait().unwrap().code(), Some(0));
}
