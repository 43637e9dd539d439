//! The Python tutorial and examples, and the choice of an interpreter.

use std::path::Path;
use std::process::{Command, Stdio};

use squall_test_servers::{python_with_pystorm, wait_for, with_uv};

use crate::pipeline::Folder;

const PAGE: &str = include_str!("../../../../docs/python.md");

/// Returns a page's first code block in a language.
fn block(page: &'static str, language: &str) -> &'static str {
    page.split(&format!("```{language}\n")).nth(1).unwrap().split("```").next().unwrap()
}

/// Returns a folder with the files of the tutorial. `header` goes at the top of the script.
fn tutorial(header: &str) -> Folder {
    let script = format!("{header}{}", block(PAGE, "python"));
    Folder::with(&[("visits.py", &script), ("visits.toml", block(PAGE, "toml")), ("signal.py", "not Python")])
}

/// Runs a command, and returns its output if it fails.
fn failure(command: &mut Command) -> Option<String> {
    let output = command.output().unwrap();
    (!output.status.success()).then(|| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn the_tutorial_works_and_check_needs_no_python() {
    let (folder, path) = (tutorial(""), std::env::var_os("PATH").unwrap());
    assert_eq!(failure(folder.command("check visits.toml").env("PATH", "/nowhere")), None);
    assert_eq!(failure(folder.command("test visits.toml").env("PATH", path)), None);
    let missing = failure(folder.command("run visits.toml").env("PATH", "/nowhere")).unwrap();
    assert!(missing.contains("cannot run python3") && missing.contains("SQUALL_PYTHON"), "{missing}");
}

#[test]
fn a_scripts_prints_reach_stderr() {
    let (folder, path) = (tutorial("print('loading', 6 * 7)\n"), std::env::var_os("PATH").unwrap());
    for line in ["run visits.toml", "test visits.toml"] {
        let stderr = folder.command(line).env("PATH", &path).output().unwrap().stderr;
        let stderr = String::from_utf8_lossy(&stderr);
        assert!(stderr.contains("INFO loading 42") && stderr.matches("INFO").count() == 1, "{line}: {stderr}");
    }
}

#[test]
fn a_traceback_is_printed_on_lines_of_its_own() {
    let (folder, path) = (tutorial(""), std::env::var_os("PATH").unwrap());
    folder.write("visits.py", "def count(row, state):\n    raise ValueError('first\\n\\x1b[2J')\n");
    folder.write("in.jsonl", "{\"user\": \"a\"}\n");
    let input = std::fs::File::open(folder.path("in.jsonl")).unwrap();
    let stderr = failure(folder.command("run visits.toml").env("PATH", path).stdin(input)).unwrap();
    assert!(stderr.contains("reason=\"ValueError: first\"\n") && !stderr.contains('\x1b'), "{stderr}");
    assert!(stderr.contains("\n      Traceback (most recent call last):\n        File \""), "{stderr}");
}

#[test]
fn dependencies_need_uv_unless_an_interpreter_is_named() {
    let folder = tutorial("# /// script\n# dependencies = ['not a requirement']\n# ///\n");
    let missing = failure(folder.command("run visits.toml").env("PATH", "/nowhere")).unwrap();
    assert!(missing.contains("`uv` cannot be run"), "{missing}");
    let invalid = failure(with_uv(&mut folder.command("run visits.toml"))).unwrap();
    assert!(invalid.contains("uv cannot install") && invalid.contains("not a requirement"), "{invalid}");
    assert_eq!(failure(with_uv(&mut folder.command("test visits.toml")).env("SQUALL_PYTHON", "python3")), None);
}

#[test]
fn the_examples_pass_their_tests() {
    // uv keeps an environment for each path of a script, so the folder stays the same.
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python-examples");
    std::fs::create_dir_all(&folder).unwrap();
    for name in ["card_fraud.py", "card-fraud.toml", "word_count.py", "word-count.toml"] {
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/python");
        std::fs::copy(examples.join(name), folder.join(name)).unwrap();
    }
    let squall = env!("CARGO_BIN_EXE_squall");
    for line in
        [["uv", "run", "card_fraud.py"], [squall, "test", "card-fraud.toml"], [squall, "test", "word-count.toml"]]
    {
        let mut command = Command::new(line[0]);
        command.args(&line[1..]).current_dir(&folder);
        assert_eq!(failure(with_uv(&mut command)), None);
    }
}

#[test]
fn the_multilang_page_works() {
    const PAGE: &str = include_str!("../../../../docs/multilang.md");
    let command = python_with_pystorm().iter().map(|word| format!("{word:?}")).collect::<Vec<_>>().join(", ");
    let pipeline = block(PAGE, "toml").replace("\"python3\"", &command);
    let folder = Folder::with(&[("split.py", block(PAGE, "python")), ("words.toml", &pipeline)]);
    assert_eq!(failure(folder.command("check words.toml").env("PATH", "/nowhere")), None);
    assert_eq!(failure(folder.command("test words.toml").env("PATH", std::env::var_os("PATH").unwrap())), None);
}

#[test]
fn queries_call_python_functions_and_an_exception_rejects_only_its_row() {
    let script = "
import ipaddress, os

def kind(ip):
    if ip == 'crash':
        os._exit(1)
    return 'private' if ipaddress.ip_address(ip).is_private else 'public'

class Scale:
    def __call__(self, amounts, factors):
        return [amount * factor for amount, factor in zip(amounts, factors)]
";
    let pipeline = r#"
name = "functions"
spout.clicks = { type = "stdin", fields = { ip = "text", amount = "decimal(9, 2)" } }
function.kind = { script = "geo.py", args = ["text"], returns = "text" }
function.scale = { script = "geo.py", function = "Scale", batch = true, args = ["decimal(9, 2)", "int"], returns = "decimal(12, 2)" }
bolt.kinds.sql = "SELECT kind(ip) AS kind, scale(amount, 3) AS amount FROM clicks"
bolt.bad.sql = "SELECT reason LIKE '%ValueError%' AS raised FROM kinds.rejected"
sink.out = { type = "stdout", input = "kinds" }
sink.errors = { type = "stdout", input = "bad" }

[test.calls]
input.clicks = [{ ip = "10.0.0.1", amount = 0.1 }, { ip = "x" }, { ip = "crash" }, { ip = "8.8.8.8" }, { amount = 2 }]
expect.out = [{ kind = "private", amount = 0.3 }, { kind = "public" }, { amount = 6 }]
expect.errors = [{ raised = true }, { raised = false }]
"#;
    let folder =
        Folder::with(&[("geo.py", script), ("f.toml", pipeline), ("g.toml", &pipeline.replace("(ip)", "(1, 2)"))]);
    assert_eq!(failure(folder.command("check f.toml").env("PATH", "/nowhere")), None);
    assert!(failure(&mut folder.command("check g.toml")).unwrap().contains("kind(text)"));
    assert_eq!(failure(folder.command("test f.toml").env("PATH", std::env::var_os("PATH").unwrap())), None);
}

#[test]
fn a_function_that_asks_for_changes_gets_each_row_with_its_weight() {
    let script = "def kind(row):\n    return {'n': row['n'], 'added': row['squall.weight'] > 0}\n";
    let file = "name = 't'\n[spout.s]\ntype = 'stdin'\nfields = { k = 'text' }\n\
                [bolt.q]\nsql = 'SELECT k, count(*) AS n FROM s GROUP BY k'\n\
                [bolt.p]\ntype = 'python'\ninput = 'q'\nscript = 'kind.py'\nfunction = 'kind'\nchanges = true\n\
                fields = { n = 'int', added = 'bool' }\n[sink.out]\ntype = 'stdout'\ninput = 'p'\n\
                [test.removal]\ninput.q = [{ k = 'a', n = 1 }, { k = 'a', n = 1, _weight = -1 }]\n\
                expect.out = [{ n = 1, added = true }, { n = 1, added = false }]\n";
    let unasked = file.replace("changes = true\n", "");
    let folder = Folder::with(&[("kind.py", script), ("t.toml", file), ("unasked.toml", &unasked)]);
    assert_eq!(failure(folder.command("test t.toml").env("PATH", std::env::var_os("PATH").unwrap())), None);
    let refusal = failure(&mut folder.command("check unasked.toml")).unwrap();
    assert!(refusal.contains("set `changes = true`"), "{refusal}");
}

#[test]
fn a_rollback_leaves_no_row_behind_a_script_or_an_alert_that_reads_changes() {
    let script = "
import os, time

def copy(row):
    return {'n': row['n'], 'weight': row['squall.weight']}

def hold(row):
    open('held', 'w').close()
    while os.path.exists('hold'):
        time.sleep(0.01)
    return {'n': row['n']}
";
    // While `slow` holds a change, its checkpoint cannot complete.
    let file = r#"name = "t"
parallelism = 1
spout.s = { type = "file", path = "in.jsonl", fields = { k = "text" } }
bolt.q.sql = "SELECT k, count(*) AS n FROM s GROUP BY k"
bolt.p = { type = "python", input = "q", script = "f.py", function = "copy", changes = true, fields = { n = "int", weight = "int" } }
bolt.single = { type = "alert", input = "q", key = ["k"], when = "n = 1" }
bolt.states.sql = "SELECT state FROM single"
bolt.slow = { type = "python", input = "p", script = "f.py", function = "hold", fields = { n = "int" } }
sink.changes = { type = "stdout", input = "p" }
sink.alerts = { type = "stdout", input = "states" }
sink.rest = { type = "file", input = "slow", path = "rest.jsonl" }
"#;
    let row = "{\"k\":\"a\"}\n";
    let folder = Folder::with(&[("f.py", script), ("t.toml", file), ("in.jsonl", row), ("hold", "")]);
    let run = || {
        let mut command = folder.command("run t.toml --state state");
        command.env("PATH", std::env::var_os("PATH").unwrap()).stdout(Stdio::piped());
        command
    };

    let mut first = run().spawn().unwrap();
    wait_for("the first change", || folder.path("held").metadata());
    first.kill().unwrap();
    std::fs::remove_file(folder.path("hold")).unwrap();
    let before = first.wait_with_output().unwrap();

    folder.append("in.jsonl", row);
    let after = run().output().unwrap();
    assert!(after.status.success(), "{after:?}");

    let output = String::from_utf8([before.stdout, after.stdout].concat()).unwrap();
    let count = |part: &str| output.matches(part).count();
    assert_eq!(count(r#"{"n":2,"weight":1}"#), 1, "{output}");
    assert_eq!(count(r#"{"n":1,"weight":1}"#), count(r#"{"n":1,"weight":-1}"#), "{output}");
    assert_eq!(count("firing"), count("resolved"), "{output}");
}
