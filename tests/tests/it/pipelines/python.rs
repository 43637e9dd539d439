//! A stateful Python bolt, a SQL function and a shell bolt on three workers, whose child processes and slots are killed.

use std::collections::BTreeSet;
use std::fs;

use squall_test_servers::wait_for;
use squall_tests::whole::{Whole, kill};

const KEYS: usize = 13;
const ROWS_PER_WAVE: usize = 500;

const PIPELINE: &str = r#"
name = "sums"
parallelism = 3

[checkpoints]
interval = "200ms"

[spout.numbers]
type = "python"
script = "FOLDER/sums.py"
function = "numbers"
files = ["shipped", "limit.txt"]
fields = { k = "int", n = "int" }

[bolt.sums]
type = "python"
input = "numbers"
script = "FOLDER/sums.py"
function = "add"
files = ["shipped", "limit.txt"]
key = ["k"]
fields = { n = "int", sum = "int" }

[function.same]
script = "FOLDER/sums.py"
files = ["shipped", "limit.txt"]
args = ["int"]
returns = "int"

[bolt.called]
sql = "SELECT same(n) AS n, sum FROM sums"

[bolt.relayed]
type = "shell"
input = "called"
command = ["python3", "relay.py", "FOLDER"]
files = ["FOLDER/relay.py", "FOLDER/shipped"]
fields = { n = "int", sum = "int" }

[sink.out]
type = "file"
input = "relayed"
path = "FOLDER/out.jsonl"
"#;

/// The source reads up to the number in a file, whose path is in the shipped `limit.txt`.
const SCRIPT: &str = r#"
import pathlib, time
from shipped.keys import KEYS

limit = pathlib.Path((pathlib.Path(__file__).resolve().parent / "limit.txt").read_text())

def numbers(position):
    n = position or 0
    while True:
        for n in range(n + 1, int(limit.read_text() or 0) + 1):
            time.sleep(0.001)
            yield {"k": n % KEYS, "n": n}, n
        time.sleep(0.02)
        yield None

def add(row, state):
    state["sum"] = state.get("sum", 0) + row["n"]
    return {"n": row["n"], "sum": state["sum"]}

def same(n):
    return n
"#;

/// A multilang bolt that emits its input.
const RELAY: &str = r#"
import json, os, sys
import shipped.keys

def send(**message):
    print(json.dumps(message), "end", sep="\n")

for message in (json.loads(line) for line in sys.stdin if line != "end\n"):
    if "pidDir" in message:
        send(pid=os.getpid())
    elif message["stream"] == "__heartbeat":
        send(command="sync")
    else:
        send(command="emit", tuple=message["tuple"], anchors=[message["id"]], need_task_ids=False)
        send(command="ack", id=message["id"])
"#;

/// Returns the IDs of the Python processes that run a script below `folder`.
fn children(folder: &str) -> Vec<i32> {
    let pids = fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let is_child = |line: String| line.contains(folder) && (line.contains("/sums.py\0") || line.contains("relay.py\0"));
    pids.filter(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(is_child)).collect()
}

#[test]
fn output_is_exact_although_python_processes_and_slots_are_killed() {
    let cluster = Whole::start(1, 3);
    let folder = cluster.folder().to_str().unwrap();
    let write = |name: &str, text: &str| fs::write(cluster.folder().join(name), text).unwrap();
    write("sums.toml", &PIPELINE.replace("FOLDER", folder));
    write("sums.py", SCRIPT);
    write("relay.py", RELAY);
    fs::create_dir(cluster.folder().join("shipped")).unwrap();
    write("shipped/keys.py", &format!("KEYS = {KEYS}"));
    write("limit.txt", &format!("{folder}/limit"));
    write("limit", "0");
    cluster.json(&["submit", &format!("{folder}/sums.toml"), "--wait"]).unwrap();
    // The workers must use the shipped copies.
    ["sums.py", "relay.py", "shipped/keys.py", "limit.txt"]
        .iter()
        .for_each(|name| fs::remove_file(cluster.folder().join(name)).unwrap());

    let output = || fs::read_to_string(cluster.folder().join("out.jsonl")).unwrap_or_default();
    let reach = |rows: usize| {
        let status = || cluster.text(&["why", "sums"]);
        wait_for("output", || if output().lines().count() >= rows { Ok(()) } else { Err(status()) });
    };
    let waves = 4;
    for wave in 0..waves {
        write("limit", &((wave + 1) * ROWS_PER_WAVE).to_string());
        reach(wave * ROWS_PER_WAVE + 1);
        let running = children(folder);
        if wave % 2 == 0 {
            assert!(running.len() >= 2, "{running:?}");
            running.into_iter().for_each(kill);
        } else {
            let slots = wait_for("slots", || cluster.slots("sums"));
            slots.iter().filter(|slot| slot.pid > 0).for_each(|slot| kill(slot.pid));
            let is_gone = || children(folder).iter().all(|pid| !running.contains(pid));
            wait_for("the end of the killed slots' children", || is_gone().then_some(()).ok_or("one still runs"));
        }
        reach((wave + 1) * ROWS_PER_WAVE);
    }
    cluster.json(&["kill", "sums", "--wait"]).unwrap();

    let mut sums = [0; KEYS];
    let expected = (1..=waves * ROWS_PER_WAVE).map(|n| {
        sums[n % KEYS] += n;
        format!(r#"{{"n":{n},"sum":{}}}"#, sums[n % KEYS])
    });
    let (expected, output): (BTreeSet<_>, _) = (expected.collect(), output());
    assert_eq!(output.lines().count(), expected.len());
    assert_eq!(output.lines().map(str::to_owned).collect::<BTreeSet<_>>(), expected);
    wait_for("the end of all children", || children(folder).is_empty().then_some(()).ok_or("one still runs"));
}
