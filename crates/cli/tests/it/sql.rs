//! `squall sql` with pipes and terminals, `squall run --watch`, and `squall connectors TYPE`.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::pipeline::{Folder, Running};

const TRIPS: &str = "payment,tip\ncard,2.5\n=cash,0.0\ncard,1.5\n";
const BY_PAYMENT: &str = "SELECT payment, count(*) AS n FROM stdin GROUP BY ALL ORDER BY n DESC";
const TICKS: &str = "name = 'ticks'\n[source.ticks]\ntype = 'generator'\nrate = 50\nfields = { n = { type = 'sequence' } }\n\
                     [bolt.q]\nsql = \"SELECT 'first' AS version FROM ticks\"\n[sink.out]\ntype = 'stdout'\ninput = 'q'\n";

pub fn sql(folder: &Folder, flags: &str, query: &str) -> Command {
    let mut command = folder.command(format!("sql {flags}").trim_end());
    command.arg(query);
    command
}

/// Returns the stdout and stderr of a command that exits with `code`.
#[track_caller]
pub fn output(command: &mut Command, code: i32) -> (String, String) {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let (stdout, stderr) = (String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap());
    assert_eq!(status.code(), Some(code), "{command:?}\n{stdout}\n{stderr}");
    (stdout, stderr)
}

/// The output of a running process.
struct Screen {
    chunks: Receiver<Vec<u8>>,
    unread: String,
}

impl Screen {
    fn new(mut from: impl std::io::Read + Send + 'static) -> Self {
        let (sender, chunks) = mpsc::channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4_096];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                let _ = sender.send(buffer[..count].to_vec());
            }
        });
        Self { chunks, unread: String::new() }
    }

    /// Waits for `text`, and forgets the output up to its end.
    #[track_caller]
    fn expect(&mut self, text: &str) {
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        while !self.unread.contains(text) {
            let chunk = self.chunks.recv_timeout(deadline.saturating_duration_since(std::time::Instant::now()));
            let Ok(chunk) = chunk else { panic!("no {text:?} in {:?}", self.unread) };
            self.unread += &String::from_utf8_lossy(&chunk);
        }
        self.unread = self.unread.split_once(text).unwrap().1.to_owned();
    }
}

fn interrupt(running: &Running) {
    kill_process(Pid::from_child(&running.0), Signal::INT).unwrap();
}

#[test]
fn guesses_about_the_input_are_reported_with_json_output() {
    let folder = Folder::with(&[("counts.csv", "name,n\nx,1\ny,NA\nz,3\n")]);
    let (rows, warnings) = output(&mut sql(&folder, "-o json", "SELECT count(n) AS n FROM 'counts.csv'"), 0);
    assert_eq!(rows, "{\"n\":2}\n");
    let warning: Value = serde_json::from_str(&warnings).unwrap();
    assert!(warning["warning"].as_str().unwrap().contains("\"NA\" is read as null"), "{warnings}");
}

#[test]
fn a_query_whose_source_cannot_read_fails() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let file = format!(
        "name = 'feed'\n[source.events]\ntype = 'sse'\nurl = 'http://{}/'\nfields = {{ n = 'int' }}\n\
         [sink.out]\ntype = 'stdout'\ninput = 'events'\n",
        server.local_addr().unwrap()
    );
    let folder = Folder::with(&[("feed.toml", &file)]);
    let mut command = sql(&folder, "--with feed.toml", "SELECT count(*) FROM events");
    let child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    // By its third attempt, the source has reported the failures.
    (0..3).for_each(|_| drop(server.accept().unwrap()));
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let Output { status, stderr, .. } = child.wait_with_output().unwrap();
    let stderr = String::from_utf8(stderr).unwrap();
    assert!(status.code() == Some(1) && stderr.contains("could not read its input"), "{status}: {stderr}");
}

#[test]
fn a_result_is_printed_as_a_table_json_or_csv() {
    let folder = Folder::with(&[("trips.csv", TRIPS)]);
    let query = BY_PAYMENT.replace("stdin", "'trips.csv'");
    for (flags, expected) in [
        ("", "payment  n\n-------  -\ncard     2\n=cash    1\n"),
        ("-o json", "{\"payment\":\"card\",\"n\":2}\n{\"payment\":\"=cash\",\"n\":1}\n"),
        ("-o csv --escape-formulas", "payment,n\ncard,2\n'=cash,1\n"),
    ] {
        assert_eq!(output(&mut sql(&folder, flags, &query), 0), (expected.to_owned(), String::new()));
    }
    let redirected = File::open(folder.path("trips.csv")).unwrap();
    assert_eq!(
        output(sql(&folder, "-o csv --emit final", BY_PAYMENT).stdin(redirected), 0).0,
        "payment,n\ncard,2\n=cash,1\n"
    );
    assert!(folder.run("connectors -o csv", 2).1.contains("table, wide, json"));
}

#[test]
fn errors_and_rejected_rows_fail_the_command() {
    let late = format!("n\n{}0.5\n", "1\n".repeat(1_200));
    let folder = Folder::with(&[("trips.csv", TRIPS), ("late.csv", &late)]);
    let error: Value =
        serde_json::from_str(&output(&mut sql(&folder, "-o json", "SELECT tpi FROM 'trips.csv'"), 2).1).unwrap();
    assert_eq!(error["error"]["location"], json!({ "file": "query", "line": 1, "column": 8 }));
    let (stdout, stderr) =
        output(&mut sql(&folder, "-o csv", "SELECT 5 / tip AS x FROM 'trips.csv' WHERE tip <> 1.5"), 1);
    assert!(stdout == "x\n2\n" && stderr.contains("SQ9005"), "{stdout}{stderr}");
    assert_eq!(output(&mut sql(&folder, "-o csv", "SELECT sum(n) AS n FROM 'late.csv'"), 0).0, "n\n1200.5\n");
}

#[test]
fn errors_translate_the_syntax_of_other_tools() {
    let folder = Folder::with(&[("posts.jsonl", "{\"author\": {\"screenName\": \"a\"}, \"doc\": [{}]}\n")]);
    for (query, help) in [
        ("SELECT author.screenNam FROM 'posts.jsonl'", "did you mean `screenName`?"),
        ("SELECT * FROM read_xml('posts.jsonl')", "path in single quotes"),
    ] {
        let (_, stderr) = output(&mut sql(&folder, "", query), 2);
        assert!(stderr.contains(help), "{stderr}");
    }
}

#[test]
fn a_saved_query_runs_as_a_pipeline() {
    let folder = Folder::with(&[("trips.csv", TRIPS)]);
    let query = "SELECT payment, sum(tip) AS tips FROM 'trips.csv' WHERE tip > 0 GROUP BY ALL";
    output(&mut sql(&folder, "--save tips.toml", query), 0);
    assert_eq!(folder.run("run tips.toml", 0).0, "{\"payment\":\"card\",\"tips\":4}\n");
    assert!(output(&mut sql(&folder, "--save tips.toml", query), 1).1.contains("tips.toml"));
}

#[test]
fn a_query_over_a_live_pipe_prints_changes() {
    let folder = Folder::with(&[]);
    let mut command = sql(&folder, "-o json", BY_PAYMENT);
    let mut running = Running(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let mut stdin = running.0.stdin.take().unwrap();
    let mut lines = BufReader::new(running.0.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    writeln!(stdin, r#"{{"payment": "card"}}"#).unwrap();
    assert_eq!(next(), json!({ "before": null, "after": { "payment": "card", "n": 1 }, "op": "c" }));
    writeln!(stdin, r#"{{"payment": "card"}}"#).unwrap();
    // Without a barrier between them, a removal can be delivered before its replacement.
    while next()["after"] != json!({ "payment": "card", "n": 2 }) {}
    drop(stdin);
    assert!(running.0.wait().unwrap().success());
}

#[test]
fn the_shell_completes_remembers_and_stops_queries() {
    let folder = Folder::with(&[("trips.csv", TRIPS), ("ticks.toml", TICKS)]);
    std::fs::create_dir_all(folder.path("state/squall")).unwrap();
    std::fs::write(
        folder.path("state/squall/sql_history"),
        "SELECT count(*) * 0 + 42 * 100 AS earlier FROM 'trips.csv';\n",
    )
    .unwrap();
    // Python opens the terminal, and copies between it and its own pipes.
    let script = "import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) != 0)";
    let mut command = Command::new("python3");
    command
        .args(["-c", script, env!("CARGO_BIN_EXE_squall"), "sql", "--with", "ticks.toml"])
        .current_dir(folder.path(""));
    command.env("XDG_STATE_HOME", folder.path("state")).env("TERM", "xterm").env_remove("SQUALL_OUTPUT");
    let mut running = Running(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let (mut keys, mut screen) = (running.0.stdin.take().unwrap(), Screen::new(running.0.stdout.take().unwrap()));
    let mut enter = |text: &str, expected: &[&str]| {
        keys.write_all(text.as_bytes()).unwrap();
        expected.iter().for_each(|text| screen.expect(text));
    };
    enter("", &["squall> "]);
    enter("SELECT sum(tip) * 1000 AS x\rFROM 'tr\t WHERE paym\t = 'card';\r", &["4000", "squall> "]);
    enter("SELECT nope FROM ticks;\r", &["SQ9002", "squall> "]);
    enter("\x1b[A\x1b[A\r", &["4000", "squall> "]);
    enter("SELECT count(*) * 0 -- none\r+ 700 * 11 AS y FROM 'trips.csv';\r", &["7700", "squall> "]);
    enter("\x1b[A\r", &["7700", "squall> "]);
    enter("SELECT count(*) AS n FROM ticks;\r", &["1 row(s) so far", "1 row(s) so far"]);
    enter("\x03", &["squall> "]);
    // At a prompt, Ctrl-C drops the earlier lines of the statement too.
    enter("SELECT nope\r", &["...> "]);
    enter("FROM\x03", &["squall> "]);
    enter(".sa\t last.toml\r", &["created last.toml", "squall> "]);
    enter("\x12earlier\r", &["4200", "squall> "]);
    enter("help\r", &["list the functions", "squall> "]);
    enter("\x04", &[]);
    assert!(running.0.wait().unwrap().success());
    assert!(folder.read("state/squall/sql_history").contains("FROM 'trips.csv' WHERE payment = 'card';"));
}

#[test]
fn a_watched_file_runs_again_when_it_is_saved_and_survives_errors() {
    let folder = Folder::with(&[("ticks.toml", TICKS)]);
    let mut command = folder.command("run ticks.toml --watch --cores 1");
    let mut running = Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut rows = Screen::new(running.0.stdout.take().unwrap());
    let mut messages = Screen::new(running.0.stderr.take().unwrap());
    rows.expect("first");
    folder.write("ticks.toml", &TICKS.replace("'first'", "nope"));
    messages.expect("SQ9002");
    folder.write("ticks.toml", &TICKS.replace("first", "second"));
    rows.expect("second");
    interrupt(&running);
    assert!(running.0.wait().unwrap().success());
}

#[test]
fn a_watched_pipeline_runs_again_when_its_script_is_saved() {
    let file = "name = 'once'\n[source.s]\ntype = 'python'\nscript = 'once.py'\nfunction = 'rows'\n\
                fields = { version = 'text' }\n[sink.out]\ntype = 'stdout'\ninput = 's'\n";
    let script = "def rows(position):\n    yield {'version': 'first'}, 1\n";
    let folder = Folder::with(&[("once.toml", file), ("once.py", script)]);
    let mut command = folder.command("run once.toml --watch --cores 1");
    command.env("PATH", std::env::var_os("PATH").unwrap());
    let mut running = Running(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut rows = Screen::new(running.0.stdout.take().unwrap());
    rows.expect("first");
    folder.write("once.py", &script.replace("first", "second"));
    rows.expect("second");
    interrupt(&running);
    assert!(running.0.wait().unwrap().success());
}

#[test]
fn connectors_lists_the_options_of_a_type() {
    let folder = Folder::with(&[]);
    let text = folder.run("connectors kafka", 0).0;
    for part in
        ["[source.NAME] with type = \"kafka\"", "[sink.NAME]", "topic (string; required)", "default \"earliest\""]
    {
        assert!(text.contains(part), "{part}\n{text}");
    }
    let listed: Value = serde_json::from_str(&folder.run("connectors stdin -o json", 0).0).unwrap();
    assert!(
        listed["connectors"][0]["options"]
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["name"] == "format" && it["role"] == "shape")
    );
    assert!(folder.run("connectors kafak", 2).1.contains("did you mean `kafka`?"));
}
