//! Rows that are held after connection errors and timeouts.

use std::time::Duration;

use serde_json::json;
use squall::{Runner, SourceSettings, TopologyBuilder};
use squall_connectors::registry::SourceConnector as _;
use squall_operators::{OperatorInput, OperatorOptions as _, QueryOptions, add_operator};
use squall_sql::{Environment, StreamSchema};
use squall_subprocess::{PythonOptions, PythonSourceOptions};
use squall_test_servers::wait_for;

use crate::shell::Seen;
use crate::{events, lines, run, try_run_with, with_script};

/// Defines `get`, which calls an HTTP service. That refuses connections for 0.4 s from the first call for the number 2.
const SERVICE: &str = r#"
import http.server, threading, urllib.request

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response({"/7": 503, "/8": 404}.get(self.path, 200))
        self.end_headers()

up, down = (http.server.HTTPServer(("127.0.0.1", 0), Handler, bind_and_activate=False) for _ in range(2))
up.server_bind(), up.server_activate(), down.server_bind()
threading.Thread(target=up.serve_forever, daemon=True).start()
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
outage = []

def get(n):
    if n == 2 and not outage:
        outage.append(threading.Timer(0.4, lambda: None))
        outage[0].start()
    server = down if outage and outage[0].is_alive() else up
    opener.open(f"http://127.0.0.1:{server.server_port}/{n}").close()
    return n
"#;

fn numbers(numbers: &[i64]) -> crate::Input {
    events(&numbers.iter().map(|n| ("a", *n)).collect::<Vec<_>>())
}

#[test]
fn an_outage_holds_rows_and_a_row_that_fails_alone_is_rejected() {
    for (function, mut options) in [
        ("def f(row): return {'n': get(row['n'])}", json!({})),
        ("async def f(row): return {'n': get(row['n'])}", json!({})),
        ("def f(columns): return {'n': [get(n) for n in columns['n']]}", json!({ "batch": true })),
    ] {
        options["fields"] = json!({ "n": "int" });
        options["retry_for"] = json!("100ms");
        let (rows, rejected) = run(numbers(&[7, 1, 2, 3, 8, 4]), &format!("{SERVICE}{function}"), options);
        assert_eq!(rows, ["1", "2", "3", "4"], "{function}: {rejected:?}");
        assert!(rejected.len() == 2 && rejected[0].contains("503") && rejected[1].contains("404"), "{rejected:?}");
    }
}

#[test]
fn rows_that_do_not_need_the_service_do_not_end_its_outage() {
    let asks = "def f(row):\n  try: return {'n': row['n'] if row['n'] % 2 else get(row['n'])}\n  \
                except OSError: raise squall.Retry('down')";
    for function in [
        "def f(row): return {'n': row['n'] if row['n'] % 2 else get(row['n'])}",
        "async def f(row): return {'n': row['n'] if row['n'] % 2 else get(row['n'])}",
        "cached = functools.cache(get)\ndef f(row): return {'n': cached(row['n'])}",
        asks,
    ] {
        let code = format!("import functools, squall\n{SERVICE}{function}");
        let options = json!({ "fields": { "n": "int" }, "retry_for": "100ms" });
        let (rows, rejected) = run(numbers(&[1, 2, 1, 4, 3]), &code, options);
        assert_eq!(rows, ["1", "2", "1", "4", "3"], "{function}: {rejected:?}");
    }
}

#[test]
fn an_unusual_server_error_and_exhausted_retries_hold_the_row() {
    let code = r#"
import urllib.error

class RetryError(Exception): ...

errors = [RetryError(), urllib.error.HTTPError("", 529, "overloaded", {}, None)]

def f(row):
    if errors:
        raise errors.pop()
    return row
"#;
    assert_eq!(run(numbers(&[1]), code, json!({ "fields": { "n": "int" } })).0, ["1"]);
}

#[test]
fn an_earlier_row_that_now_fails_proves_an_outage_of_any_length() {
    let code = format!("{SERVICE}def f(row): return {{'n': row['n'] if row['n'] % 2 else get(row['n'])}}");
    let options = json!({ "fields": { "n": "int" }, "retry_for": "1ms", "batch_size": 1 });
    assert_eq!(run(numbers(&[4, 1, 2, 3]), &code, options).0, ["4", "1", "2", "3"]);
}

#[test]
fn a_row_that_raises_alone_is_rejected_without_the_longer_wait() {
    // The row would succeed long before 60 times `retry_for`.
    let code = r#"
calls = []

def f(row):
    calls.append(row)
    if row["n"] == 2 and len(calls) < 11:
        raise TimeoutError("on purpose")
    return row
"#;
    let options = json!({ "fields": { "n": "int" }, "retry_for": "200ms" });
    assert_eq!(run(numbers(&[1, 2, 3]), code, options).0, ["1", "3"]);
}

#[test]
fn retries_of_rows_and_timers_leave_the_state_unchanged() {
    let code = r#"
import collections, squall

attempts = collections.Counter()

def flaky(name):
    attempts[name] += 1
    if attempts[name] < 3:
        raise squall.Retry("not yet")

class f:
    def process(self, row, state, timers):
        state["sum"] = state.get("sum", 0) + row["n"]
        timers.set(row["at"].replace(second=9))
        flaky(row["n"])
        return {"n": state["sum"]}

    def on_timer(self, key, at, state, timers):
        state["sum"] *= 10
        flaky("timer")
        return {"n": state["sum"]}
"#;
    let (rows, rejected) = run(numbers(&[1, 2]), code, json!({ "key": ["k"], "fields": { "n": "int" } }));
    assert_eq!((rows.join(" "), rejected.len()), ("1 3 30".to_owned(), 0));
}

#[test]
fn an_explicit_policy_or_a_test_does_not_wait_for_the_end_of_an_outage() {
    let code = "def f(row): raise TimeoutError('on purpose')";
    for (policy, retry_for) in [(json!({ "has_explicit_on_error": true }), "1h"), (json!({ "is_test": true }), "10ms")]
    {
        let options = json!({ "fields": { "n": "int" }, "retry_for": retry_for });
        let done = try_run_with(numbers(&[1, 2]), code, options, policy).unwrap();
        assert_eq!(lines(&done, "py", "rejected").len(), 2);
    }
}

/// Returns a tracked topology without checkpoints, whose bolt runs `code` over the numbers 0 to 2.
fn tracked(folder: &std::path::Path, code: &str, output: &Seen) -> TopologyBuilder {
    let code = format!("{code}\ndef numbers(_):\n  for n in range(3): yield {{'n': n}}, n");
    let options = json!({ "fields": { "n": "int" }, "retry_for": "10ms" });
    let bolt: PythonOptions = with_script(folder, &code, options);
    let source = PythonSourceOptions::new(&bolt.script, "numbers", bolt.fields.clone());
    let schema = StreamSchema::new(source.check().unwrap());
    let operator = bolt.plan(&OperatorInput::live(&schema, &Environment::default())).unwrap();

    let mut topology = TopologyBuilder::new("held");
    source.add(&mut topology, "numbers", SourceSettings::default(), &squall_formats::Pushdown::default()).unwrap();
    add_operator(&mut topology, "py", "numbers", &operator, &QueryOptions::default()).unwrap();
    output.add(&mut topology, "output").global("py");
    topology
}

#[test]
fn held_rows_do_not_time_out() {
    let code = r#"
import time

calls = []

def f(row):
    calls.append(time.monotonic())
    if calls[-1] - calls[0] < 2.5:
        raise ConnectionError("on purpose")
    return row
"#;
    let folder = tempfile::tempdir().unwrap();
    let output = Seen::default();
    let mut topology = tracked(folder.path(), code, &output);
    topology.message_timeout(Duration::from_secs(2));

    let outcome = crate::shell::run(topology);
    assert!(outcome.is_success(), "{}", outcome.report());
    assert_eq!(output.sorted(), ["0", "1", "2"]);
}

#[test]
fn a_topology_that_holds_a_row_reports_the_cause_and_can_stop() {
    let folder = tempfile::tempdir().unwrap();
    let output = Seen::default();
    let code = r#"
import os, pathlib

def f(row):
    pathlib.Path(__file__).with_suffix(".pid").write_text(str(os.getpid()))
    raise ConnectionError("on purpose")
"#;
    let topology = tracked(folder.path(), code, &output);
    let runner = Runner::new(topology.build().unwrap()).without_signals().drain_timeout(Duration::from_millis(100));
    let stopper = runner.stopper();
    let stop = move |progress: &squall::Progress<'_>| {
        if progress.snapshot.component("py").is_some_and(|py| py.user.counters.get("python_retries") > Some(&0)) {
            stopper.stop();
        }
    };

    let outcome = runner.every(Duration::from_millis(5), stop).run().unwrap();
    let issues = outcome.last.issues();
    assert!(issues.iter().any(|(_, issue)| issue.cause.contains("ConnectionError: on purpose")), "{issues:?}");
    assert!(!outcome.is_success() && output.sorted().is_empty());
    // The function's process ends only once its bolt has stopped.
    wait_for("the end of the process", || {
        let pid = std::fs::read_to_string(folder.path().join("job.pid")).unwrap();
        if std::path::Path::new("/proc").join(&pid).exists() { Err(pid) } else { Ok(()) }
    });
}
