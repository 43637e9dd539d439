//! Several processes for one sender's rows, and async functions, at high and low input rates.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use squall::{Declarer, Next, Result, Spout, SpoutCollector, Timestamp, TopologyBuilder};
use squall_operators::{OperatorInput, OperatorOptions, QueryOptions, add_operator};
use squall_sql::Environment;
use squall_subprocess::{PythonOptions, ShellOptions};

use crate::shell::{Seen, pystorm};
use crate::{Input, events, lines, run, try_run_with, with_script};

const TRICKLED_ROWS: usize = 33;

/// Emits each row in a batch of its own, with a watermark.
///
/// The rows after the first follow once the file `started` exists, and then the spout creates the file `sent`. A bolt that
/// spends this time on the first row finds all others in its inbox.
#[derive(Clone)]
struct Trickle {
    input: Input,
    folder: PathBuf,
    emitted: usize,
}

impl Spout for Trickle {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        self.input.declare(streams);
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        let Some(row) = self.input.rows.get(self.emitted) else {
            std::fs::write(self.folder.join("sent"), "")?;
            return Ok(Next::Done);
        };

        if self.emitted == 0 || self.folder.join("started").exists() {
            out.emit(row.clone());
            out.watermark(Timestamp::from_millis(self.emitted as i64));
            self.emitted += 1;
        }
        Ok(Next::WaitFor(Duration::from_millis(2)))
    }
}

/// The start of a script, whose function calls `pass_gate` first.
const GATE: &str = r#"
import asyncio, os, pathlib, time

here = pathlib.Path(__file__).parent

def pass_gate():
    (here / "started").touch()
    while not (here / "sent").exists():
        time.sleep(0.01)
"#;

/// Runs a bolt behind a [`Trickle`], and returns the number of its output rows with each text.
fn trickle(folder: &std::path::Path, bolt: &impl OperatorOptions, parallelism: u32) -> BTreeMap<String, usize> {
    let input = events(&[("a", 1); TRICKLED_ROWS]);
    let operator = bolt.plan(&OperatorInput::live(&input.schema, &Environment::default())).unwrap();
    let spout = Trickle { input, folder: folder.to_owned(), emitted: 0 };
    let mut options = QueryOptions::default();
    options.parallelism = Some(parallelism);

    let seen = Seen::default();
    let mut topology = TopologyBuilder::new("trickle");
    topology.spout("input", move || spout.clone());
    add_operator(&mut topology, "bolt", "input", &operator, &options).unwrap();
    seen.add(&mut topology, "seen").global("bolt");
    let outcome = crate::shell::run(topology);
    assert!(outcome.is_success(), "{}", outcome.report());

    let mut counts = BTreeMap::new();
    for row in seen.sorted() {
        // The event time follows the function's column.
        *counts.entry(row.split(' ').next().unwrap().to_owned()).or_default() += 1;
    }
    counts
}

#[test]
fn rows_that_arrive_one_by_one_use_all_processes() {
    // Each process waits until all four have a row.
    let code = r#"
def f(row):
    if not (here / "started").exists():
        pass_gate()
        return None
    (here / f"{os.getpid()}.pid").touch()
    while len(list(here.glob("*.pid"))) < 4:
        time.sleep(0.01)
    return {"pid": os.getpid()}
"#;
    let folder = tempfile::tempdir().unwrap();
    let options: PythonOptions =
        with_script(folder.path(), &[GATE, code].concat(), json!({ "fields": { "pid": "int" } }));

    let counts = trickle(folder.path(), &options, 4);
    assert_eq!((counts.len(), counts.values().sum::<usize>()), (4, TRICKLED_ROWS - 1), "{counts:?}");
}

#[test]
fn rows_that_arrive_one_by_one_use_all_concurrent_calls() {
    let code = r#"
running = most = 0

async def f(row):
    global running, most
    if not (here / "started").exists():
        return pass_gate()
    running += 1
    most = max(most, running)
    await asyncio.sleep(0.001)
    running -= 1
    return {"most": most}
"#;
    let folder = tempfile::tempdir().unwrap();
    let options = json!({ "fields": { "most": "int" }, "concurrency": 8 });
    let options: PythonOptions = with_script(folder.path(), &[GATE, code].concat(), options);

    assert_eq!(trickle(folder.path(), &options, 1), BTreeMap::from([("8".to_owned(), TRICKLED_ROWS - 1)]));
}

#[test]
fn a_shell_bolt_with_more_executors_than_its_input_uses_them_all() {
    // No process finishes a row before all rows are sent, so their speed does not affect the shuffle.
    let code = "class C(Bolt):\n  def process(self, tup):\n    pass_gate()\n    self.emit([os.getpid()])";
    let folder = tempfile::tempdir().unwrap();
    let command = pystorm(folder.path(), "bolt.py", &[GATE, code].concat());
    let options: ShellOptions =
        serde_json::from_value(json!({ "command": command, "fields": { "pid": "int" } })).unwrap();

    let counts = trickle(folder.path(), &options, 4);
    assert!(counts.len() == 4 && counts.values().all(|rows| *rows >= TRICKLED_ROWS / 8), "{counts:?}");
}

#[test]
fn several_processes_share_the_rows_of_one_sender_and_keep_their_order() {
    // Each process waits until all four have a row.
    let code = r#"
import os, pathlib, time

here = pathlib.Path(__file__).parent

def f(row):
    (here / f"{os.getpid()}.pid").touch()
    while len(list(here.glob("*.pid"))) < 4:
        time.sleep(0.01)
    return {"n": row["n"] // (row["n"] != 5)}
"#;
    let input = events(&(0..100).map(|n| ("a", n)).collect::<Vec<_>>());
    let done = try_run_with(input, code, json!({ "fields": { "n": "int" } }), json!({ "processes": 4 })).unwrap();
    let expected: Vec<_> = (0..100).filter(|n| *n != 5).map(|n| n.to_string()).collect();
    assert_eq!((lines(&done, "py", "default"), lines(&done, "py", "rejected").len()), (expected, 1));
}

#[test]
fn an_async_function_runs_a_bounded_number_of_calls_and_keeps_their_order() {
    let code = r#"
import asyncio

class f:
    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.running = self.most = 0

    async def process(self, row):
        assert asyncio.get_running_loop() is self.loop
        self.running += 1
        self.most = max(self.most, self.running)
        await asyncio.sleep((7 - row["n"]) / 1000)
        self.running -= 1
        yield {"n": row["n"], "most": self.most}
"#;
    let input = events(&(0..7).map(|n| ("a", n)).collect::<Vec<_>>());
    let (rows, _) = run(input, code, json!({ "fields": { "most": "int", "n": "int" }, "concurrency": 3 }));
    assert_eq!(rows, (0..7).map(|n| format!("3 {n}")).collect::<Vec<_>>());
}

#[test]
fn an_async_function_gets_the_rows_of_a_key_one_after_another() {
    let code = r#"
import asyncio

class f:
    async def process(self, row, state, timers):
        before = state.get("sum", 0)
        await asyncio.sleep(0.001)
        state["sum"] = before + row["n"]
        timers.set(row["at"].replace(second=30 + ord(row["k"]) % 2))
        return {"n": state["sum"] // (row["n"] != 4)}

    async def on_timer(self, key, at, state, timers):
        return {"n": -state["sum"]}
"#;
    let input = events(&[("a", 1), ("b", 2), ("a", 3), ("a", 4), ("b", 5), ("a", 6)]);
    let (rows, rejected) = run(input, code, json!({ "key": ["k"], "fields": { "n": "int" } }));
    assert_eq!((rows.join(" "), rejected.len()), ("1 2 4 7 10 -7 -10".to_owned(), 1));
}
