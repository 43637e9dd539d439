//! Sign-in, roles, request checks and actions, on a master that requires tokens.

use serde_json::{Value, json};

use super::http::Api;
use crate::cluster::support::{Up, ran, squall};

/// Starts a master with the demo's topology, which has a setting but no program. Returns it with an admin's token.
fn start() -> (Up, String) {
    let up = Up::master(&["--tokens-required", "true", "--dashboard-hosts", "squall.example"]);
    let (_, admin, _) =
        ran(squall().args(["tokens", "bootstrap", "ann", "--data-dir"]).arg(up.dir.path().join("data")));
    let admin = admin.trim().to_owned();

    std::fs::write(up.dir.path().join("demo.json"), ran(squall().args(["demo", "--describe"])).1).unwrap();
    run(&up, &admin, "submit --description demo.json --set plain=confidential");
    (up, admin)
}

fn run(up: &Up, token: &str, line: &str) -> String {
    let (code, stdout, stderr) = up.run_with(&["--token", token], line);
    assert_eq!(code, 0, "{line}: {stderr}");
    stdout.trim().to_owned()
}

/// Signs in, and returns a client with the cookie.
fn sign_in(up: &Up, token: &str) -> Api {
    let api = Api::new(&up.dashboard);
    let response = api.post("/session", &json!({ "token": token }));
    let cookie = response.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    assert!(cookie.contains("; HttpOnly; SameSite=Strict"), "{cookie}");
    api.with("cookie", cookie.split(';').next().unwrap())
}

#[test]
fn every_route_needs_a_token_and_the_read_role_only_reads() {
    let (up, admin) = start();
    let stranger = Api::new(&up.dashboard);
    let description = stranger.get("/openapi.json").json(200);
    for (path, operations) in description["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys().filter(|method| *method != "delete") {
            let path = path.replace("{name}", "trending").replace("{view}", "top");
            let path = path.replace("{pipeline}", "trending").replace("{result}", "top");
            let body = if path.ends_with("/results/query") { r#"{"sql":"SELECT 1"}"# } else { r#"{"token":"x"}"# };
            let response = stranger.request(&method.to_uppercase(), &path, body);
            let failure = if response.status == 200 { response.failure() } else { response.json(401) };
            assert_eq!(failure["status"], 401, "{method} {path}: {failure}");
        }
    }

    let reader = sign_in(&up, &run(&up, &admin, "tokens create bob --role read"));
    let session = reader.get("/session").json(200);
    assert_eq!([&session["user"], &session["role"]], ["bob", "read"]);
    let topology = reader.get("/topologies/trending").json(200);
    assert_eq!([&topology["views"][0]["kind"], &topology["graph"]["edges"][1]["grouping"]], ["bar", "fields(tag)"]);
    assert!(!topology.to_string().contains("confidential"), "{topology}");
    for path in ["/topologies/trending/definition", "/topologies/trending/definition?version=1"] {
        let shows_settings = |api: &Api| api.get(path).json(200).to_string().contains("confidential");
        assert!(!shows_settings(&reader) && shows_settings(&sign_in(&up, &admin)), "{path}");
    }
    reader.get("/topologies/trending/definition?version=2").json(404);
    assert_eq!(reader.get("/topologies/trending/tap?component=posts&stream=__samples").failure()["status"], 403);
    let kill = json!({ "action": "kill", "topology": "trending" });
    assert_eq!(reader.post("/actions/preview", &kill).json(200)["command"], "squall kill trending");
    reader.post("/actions", &json!({ "action": kill })).json(403);
    reader.post("/actions", &json!({ "action": { "action": "restart", "topology": "trending" } })).json(403);
    let log_level = json!({ "action": "log-level", "topology": "trending", "level": "debug" });
    reader.post("/actions", &json!({ "action": log_level })).json(403);
    reader.get("/topologies/trending/pipeline").json(403);
    for path in ["/pipelines/check", "/pipelines/plan", "/pipelines/apply"] {
        assert_eq!(reader.post(path, &json!({ "text": "" })).json(403)["code"], "SQ6203");
    }
    assert_eq!(reader.get("/topologies/trending/tap?component=posts").failure()["status"], 403);

    let mut stream = reader.get("/stream");
    stream.find("cluster", |_| true).unwrap();
    let tokens: Value = serde_json::from_str(&run(&up, &admin, "-o json tokens list")).unwrap();
    let bob = tokens["tokens"].as_array().unwrap().iter().find(|token| token["user"] == "bob").unwrap();
    run(&up, &admin, &format!("tokens revoke {}", bob["id"].as_str().unwrap()));
    assert_eq!(stream.failure()["status"], 401);
}

#[test]
fn actions_apply_once_to_the_previewed_state_and_bad_requests_change_nothing() {
    let (up, admin) = start();
    let api = sign_in(&up, &admin);
    let previewed = |action: Value| {
        let preview = api.post("/actions/preview", &action).json(200);
        let (id, revision) = (&preview["request_id"], &preview["expected_revision"]);
        json!({ "action": action, "request_id": id, "expected_revision": revision })
    };
    let kill = previewed(json!({ "action": "kill", "topology": "trending" }));
    let deactivate = previewed(json!({ "action": "deactivate", "topology": "trending" }));

    assert_eq!(api.with("origin", "http://other.example").post("/actions", &kill).json(403)["code"], "SQ7101");
    assert_eq!(api.with("host", "other.example").post("/actions", &kill).json(403)["code"], "SQ7101");
    assert_eq!(api.with("content-type", "text/plain").post("/actions", &kill).json(415)["code"], "SQ7102");
    api.post("/actions", &json!({ "action": { "action": "kill", "topology": "trending", "wait": 1 } })).json(422);
    api.post("/actions/preview", &json!({ "action": "drain", "worker": "nobody" })).json(404);
    api.get("/topologies/missing").json(404);
    assert_eq!(api.get("/topologies/trending/tap?component=psots").failure()["next_step"], "did you mean posts?");
    assert_eq!(api.get("/topologies/trending/tap?component=posts&rate=1001").failure()["status"], 400);
    let page = api.with("host", "squall.example").request("GET", "/", "");
    assert!(page.status == 200 && page.head.contains("content-security-policy: default-src 'none'"), "{}", page.head);

    let state = || api.get("/topologies/trending").json(200)["summary"]["state"].clone();
    assert_eq!(state(), "active");
    assert_eq!(api.post("/actions", &deactivate).json(200)["repeated"], false);
    assert_eq!(state(), "inactive");
    assert_eq!(api.post("/actions", &deactivate).json(200)["repeated"], true);
    assert_eq!(api.post("/actions", &kill).json(409)["code"], "SQ5004");
    let is_audited = |event: &Value| event["kind"] == "topology-deactivated" && event["actor"] == "ann";
    api.watch("/events", "events", |events| events.as_array().unwrap().iter().any(is_audited));
}
