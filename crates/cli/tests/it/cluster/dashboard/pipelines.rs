//! Pipelines as text, and their measurements, over the JSON API.

use serde_json::{Value, json};
use squall_tests::whole::Whole;

use super::live::api;

const FILE: &str = r#"name = "shops"

[spout.source]
type = "generator"
rate = 50
fields = { shop = { type = "choice", values = ["north"] } }

[table.cities]
type = "file"
path = "cities.csv"
fields = { shop = "text", city = "text" }

[bolt.located]
sql = "SELECT c.city, 1 AS n FROM source s JOIN cities c ON s.shop = c.shop"

[bolt.broken]
sql = "SELECT CAST(shop AS int) AS n FROM source"

[view.latest]
type = "table"
input = "located"
limit = 1
"#;
const STATE: &str = "/stream?topology=shops";
const VIEWS: &str = "/topologies/shops/views";

fn request(text: &str) -> Value {
    json!({ "text": text, "files": { "cities.csv": "shop,city\nnorth,Oslo\n" }, "group": "sales" })
}

#[test]
fn a_pipeline_is_checked_created_and_edited() {
    let cluster = Whole::start(1, 1);
    let api = api(&cluster, "master-1");

    let misspelled = request(&FILE.replace("rate =", "raet ="));
    for (path, status) in [("/pipelines/check", 200), ("/pipelines/plan", 400), ("/pipelines/apply", 400)] {
        let response = api.post(path, &misspelled).json(status);
        let problem = &response["problems"][0];
        assert_eq!([&problem["line"], &problem["column"]], [5, 1], "{response}");
        assert!(problem["next_step"].as_str().unwrap().contains("rate"), "{response}");
    }

    let long = request(&format!("{FILE}# {}\n", "x".repeat(250 << 10)));
    assert_eq!(api.post("/pipelines/check", &long).json(200)["name"], "shops");
    api.with("origin", "http://other.example").post("/pipelines/apply", &request(FILE)).json(403);
    api.with("content-type", "text/plain").post("/pipelines/apply", &request(FILE)).json(415);
    assert_eq!(api.post("/pipelines/plan", &request(FILE)).json(200)["action"], "create");
    api.get("/topologies/shops/pipeline").json(404);

    assert_eq!(api.post("/pipelines/apply", &request(FILE)).json(200)["action"], "create");
    assert_eq!(api.post("/pipelines/apply", &request(FILE)).json(200)["action"], "none");
    assert_eq!(api.get("/topologies/shops/pipeline").json(200)["text"], FILE);
    api.watch(VIEWS, "view", |it| it["rows"][0].is_array());
    assert_eq!(api.get("/topologies/shops/views/latest").json(200)["rows"], json!([["Oslo", 1]]));

    // The edit sends no files, so the table must come from version 1.
    let mut edit = json!({ "text": FILE.replace("1 AS", "2 AS"), "based_on": { "name": "shops", "version": 1 } });
    let plan = api.post("/pipelines/plan", &edit).json(200);
    assert_eq!([&plan["action"], &plan["edit"]], ["update", "from-now-on"]);
    assert!(plan["diff"].as_str().unwrap().contains("2 AS n"), "{plan}");

    let mut reset = edit.clone();
    reset["reset"] = json!(["located"]);
    assert_eq!(api.post("/pipelines/plan", &reset).json(200)["edit"], "reset");

    edit["expected_revision"] = 0.into();
    api.post("/pipelines/apply", &edit).json(409);
    edit["expected_revision"] = plan["revision"].clone();
    assert_eq!(api.post("/pipelines/apply", &edit).json(200)["version"], 2);
    api.watch(VIEWS, "view", |it| it["rows"] == json!([["Oslo", 2]]));
}

#[test]
fn a_pipeline_is_measured_and_restarted() {
    let cluster = Whole::start(1, 1);
    let api = api(&cluster, "master-1");
    api.post("/pipelines/apply", &request(FILE)).json(200);

    let is_measured = |it: &Value| it["usage"]["memory_bytes"].as_u64() > Some(0);
    let state = api.watch("/stream", "cluster", |it| {
        let topology = &it["topologies"][0];
        let parts = [&topology["summary"], &it["workers"][0], &it["assignments"][0]];
        topology["rejected_per_s"].as_f64() > Some(0.0) && parts.into_iter().all(is_measured)
    });
    let summary = &state["topologies"][0]["summary"];
    assert!(summary["group"] == "sales" && summary["has_text"] == true, "{summary}");
    assert_eq!([&summary["release"], &state["workers"][0]["release"]], [env!("CARGO_PKG_VERSION"); 2]);

    for (level, shown) in [("debug", "debug"), ("default", "")] {
        let action = json!({ "action": "log-level", "topology": "shops", "level": level });
        api.post("/actions", &json!({ "action": action })).json(200);
        assert_eq!(api.get("/topologies/shops").json(200)["log_level"], shown);
    }

    let before = api.watch(STATE, "topology", |it| is_measured(&it["slots"][0]));
    api.post("/actions", &json!({ "action": { "action": "restart", "topology": "shops" } })).json(200);
    api.watch(STATE, "topology", |it| {
        it["slots"][0]["state"] == "running" && it["slots"][0]["pid"] != before["slots"][0]["pid"]
    });
}
