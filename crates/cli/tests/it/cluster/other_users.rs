//! Other users of the machine need a token on every port.

use std::io::{self, BufRead as _, BufReader};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;

use rustix::process::Uid;
use serde_json::{Value, json};
use squall_test_servers::{Postgres, wait_for};
use squall_tests::Daemon;

use super::dashboard::http::Api;
use super::support::{Up, ran, squall, word_count};

const NOBODY: u32 = 65_534;

const COUNTS: &str = r#"
name = "counts"

[source.cars]
type = "generator"
rate = 50
fields.road = { type = "choice", values = ["A1"] }

[bolt.totals]
sql = "SELECT road, count(*) AS n FROM cars GROUP BY road"

[result.roads]
input = "totals"
key = ["road"]
"#;

/// Returns an address whose connections reach `target` from sockets of the user `nobody`. That user may not be able to
/// run the programs in the build folder.
fn as_nobody(target: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let target = target.trim_start_matches("http://").split('/').next().unwrap().to_owned();

    thread::spawn(move || {
        rustix::thread::set_thread_uid(Uid::from_raw(NOBODY)).unwrap();

        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(&target) else { continue };
            carry(client.try_clone().unwrap(), server.try_clone().unwrap());
            carry(server, client);
        }
    });
    address
}

fn carry(mut from: TcpStream, mut to: TcpStream) {
    thread::spawn(move || {
        let _ = to.set_nodelay(true);
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

fn api_as_nobody(target: &str) -> Api {
    Api::new(&format!("http://{}", as_nobody(target)))
}

/// Checks that the results at `address` need `token` from another user, and no password from this one.
fn check_postgres(address: &str, token: &str) {
    let postgres = Postgres::start();
    let query = |address: &str, password: &str| {
        postgres.try_psql_at(&format!("postgresql://ann:{password}@{address}/squall"), "SELECT 1")
    };
    let other = as_nobody(address);

    assert_eq!(query(address, "wrong").unwrap(), "1");
    assert!(query(&other, "wrong").unwrap_err().contains("SQ6202"));
    assert_eq!(query(&other, token).unwrap(), "1");
}

/// A process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a server, and returns it with its first line of JSON.
fn start(command: &mut Command) -> (Running, Value) {
    let mut running = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    let line = BufReader::new(running.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    (running, serde_json::from_str(&line).unwrap())
}

#[test]
#[ignore = "needs root"]
fn a_cluster_admits_another_user_only_with_a_token() {
    let up = Up::master(&["--results-listen", "127.0.0.1:0"]);
    let token = up.run("tokens create ann --role read").1.trim().to_owned();

    let grpc = as_nobody(&up.address);
    let (code, _, stderr) = ran(squall().args(["--connect", &grpc, "topologies"]));
    assert!(code == 5 && stderr.contains("SQ6201") && stderr.contains("squall tokens create"), "{code} {stderr}");
    assert_eq!(ran(squall().args(["--connect", &grpc, "--token", &token, "topologies"])).0, 0);

    let own = Api::new(&up.dashboard);
    assert_eq!(own.get("/session").json(200)["auth_required"], false);
    assert_eq!(own.request("GET", "/metrics", "").status, 200);

    let other = api_as_nobody(&up.dashboard);
    for path in ["/api/v1/session", "/api/v1/cluster", "/api/v1/results", "/metrics"] {
        assert_eq!(other.request("GET", path, "").status, 401, "{path}");
    }
    other.post("/pipelines/apply", &json!({ "text": COUNTS })).json(401);
    assert_eq!(other.request("GET", "/healthz", "").status, 200);

    let signed_in = other.post("/session", &json!({ "token": token }));
    let cookie = signed_in.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    let other = other.with("cookie", cookie.split(';').next().unwrap());
    assert_eq!(other.get("/session").json(200)["role"], "read");
    other.get("/results").json(200);

    check_postgres(up.postgres.as_ref().unwrap(), &token);

    let serve = ["-o", "json", "serve", "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"];
    let (_server, served) = start(squall().args(["--connect", &up.address]).args(serve));
    check_postgres(served["postgres"].as_str().unwrap(), &token);

    let other = api_as_nobody(served["http"].as_str().unwrap());
    other.get("/results").json(401);
    other.with("authorization", "Bearer").get("/results").json(401);
    other.with("authorization", &format!("Bearer {token}")).get("/results").json(200);
}

#[test]
#[ignore = "needs root"]
fn a_master_can_be_told_to_admit_every_user() {
    let up = Up::master(&["--tokens-required", "false"]);

    assert_eq!(ran(squall().args(["--connect", &as_nobody(&up.address), "topologies"])).0, 0);
}

#[test]
#[ignore = "needs root"]
fn another_users_worker_joins_once_it_has_a_token() {
    let up = Up::master(&[]);
    let file = up.dir.path().join("token");
    let log = up.dir.path().join("log");
    std::fs::write(&file, up.run("tokens create ann --role read").1).unwrap();

    let mut command = squall();
    command.args(["worker", "--listen", "127.0.0.1:0", "--http-listen", "", "--masters", &as_nobody(&up.address)]);
    command.arg("--token-file").arg(&file).arg("--data-dir").arg(up.dir.path().join("worker"));
    let worker = Daemon::start(&mut command, &log).unwrap();

    wait_for("a refusal", || {
        worker.said(20).contains("operate is required").then_some(()).ok_or_else(|| worker.said(20))
    });
    assert_eq!(up.json("workers")["workers"], json!([]));

    std::fs::write(&file, up.run("tokens create bob --role operate").1).unwrap();
    wait_for("the worker", || up.json("workers")["workers"].get(0).map(drop).ok_or_else(|| worker.said(20)));
}

#[test]
#[ignore = "needs root"]
fn a_local_run_admits_another_user_only_with_its_token() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("counts.toml"), COUNTS).unwrap();
    let token = format!("sqt_{}", "7".repeat(64));

    for (flags, paths) in [(&[][..], &["/results"][..]), (&["--ui", "--ui-port", "0"], &["/results", "/session"])] {
        let mut command = squall();
        command.args(["run", "counts.toml", "--pg-port", "0"]).args(flags).env("SQUALL_TOKEN", &token);
        let mut run = Running(command.current_dir(dir.path()).stderr(Stdio::piped()).spawn().unwrap());

        let mut stderr = BufReader::new(run.0.stderr.take().unwrap()).lines().map(Result::unwrap);
        let printed = stderr.by_ref().take(paths.len()).collect::<Vec<_>>().join(" ");
        let url = printed.split(' ').find(|word| word.starts_with("http://")).unwrap();
        let port = printed.split_once(" -p ").unwrap().1.split([',', ' ']).next().unwrap();

        let other = api_as_nobody(url);
        for path in paths {
            Api::new(url).get(path).json(200);
            other.get(path).json(401);
            other.with("authorization", "Bearer wrong").get(path).json(401);
            other.with("authorization", &format!("Bearer {token}")).get(path).json(200);
        }
        check_postgres(&format!("127.0.0.1:{port}"), &token);
    }
}

#[test]
fn the_worker_of_up_needs_no_token_for_its_packages() {
    let up = Up::start(&["--tokens-required", "true"]);
    let data_dir = up.dir.path().join("data/master");
    let token = ran(squall().args(["tokens", "bootstrap", "ann", "--data-dir"]).arg(data_dir)).1;
    assert_eq!(up.run("topologies").0, 5);

    for line in [format!("submit {} --wait", word_count().display()), "kill word-count --after 0s --wait".to_owned()] {
        let (code, _, stderr) = up.run_with(&["--token", token.trim()], &line);
        assert_eq!(code, 0, "{line}: {stderr}");
    }
}
