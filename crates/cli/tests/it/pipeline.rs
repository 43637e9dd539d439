//! `squall run`, `check`, `test`, `new --from` and `submit` with pipeline files.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use squall_tests::until;
use squall_tests::whole::Whole;
use tempfile::TempDir;

const SQUALL: &str = env!("CARGO_BIN_EXE_squall");

/// Copies the numbers in `in.jsonl` to `out.jsonl`, with their inverses.
const COPY: &str = r#"name = "copy"
[params]
output = "out.jsonl"
scale = 60
[spout.numbers]
type = "file"
path = "in.jsonl"
fields = { n = "int" }
[bolt.inverse]
sql = "SELECT n, $scale / n AS x FROM numbers"
[sink.out]
type = "file"
input = "inverse"
path = "${output}"
"#;

/// Makes records long enough for a file to be decoded in many chunks.
const PADDING: &str = ", \"unused\": \"................................................................\"}";

pub struct Folder(TempDir);

impl Folder {
    pub fn with(files: &[(&str, &str)]) -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        files.iter().for_each(|(name, text)| folder.write(name, text));
        folder
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Makes a file from `squall new` print its rows instead of their summary.
    fn print_rows(&self, name: &str) {
        self.write(name, &self.read(name).replace("input = \"summary\"\nemit", "input = \"events\"\nemit"));
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.path().join(name), text).unwrap();
    }

    pub fn append(&self, name: &str, text: &str) {
        let mut file = std::fs::OpenOptions::new().append(true).open(self.0.path().join(name)).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(SQUALL);
        command.env_clear().env("HOME", "/nowhere").current_dir(self.0.path()).args(line.split(' '));
        command.stdin(Stdio::null());
        command
    }

    /// Runs a command, asserts its exit code, and returns its stdout and stderr.
    #[track_caller]
    pub fn run(&self, line: &str, code: i32) -> (String, String) {
        let Output { status, stdout, stderr } = self.command(line).output().unwrap();
        let (stdout, stderr) = (String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap());
        assert_eq!(status.code(), Some(code), "squall {line}\n{stdout}\n{stderr}");
        (stdout, stderr)
    }
}

/// Kills the process if a test fails while it runs.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn numbers(range: impl IntoIterator<Item = i64>) -> String {
    range.into_iter().fold(String::new(), |mut text, n| {
        writeln!(text, "{{\"n\": {n}}}").unwrap();
        text
    })
}

pub fn column(lines: &str, name: &str) -> Vec<i64> {
    lines.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()?[name].as_i64()).collect()
}

#[tokio::test]
async fn the_tutorial_works_as_written() {
    let page = std::fs::read_to_string(repository("docs/getting-started.md")).unwrap();
    let blocks: Vec<_> = page.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap().1).collect();
    let [orders, question, answer, _, file, outline, results, test, result, ..] = blocks[..] else {
        panic!("the tutorial has too few blocks")
    };
    let folder = Folder::with(&[("orders.jsonl", orders)]);
    let printed = folder.command("sql").arg(question.split('"').nth(1).unwrap()).output().unwrap().stdout;
    assert_eq!(String::from_utf8(printed).unwrap(), answer);
    folder.run("new sales --from orders.jsonl", 0);
    assert!(folder.read("sales.toml").contains("[view.chart]\ninput = \"summary\"\ntype = \"line\""));
    assert_eq!(column(&folder.run("run sales.toml", 0).0, "records").iter().sum::<i64>(), 4);
    folder.run("new sales --from orders.jsonl", 1);
    folder.write("sales.toml", file);
    assert_eq!(folder.run("check sales.toml", 0).0, outline);
    assert_eq!(folder.run("run sales.toml --cores 1", 0).0, results);
    assert_eq!(folder.run("run sales.toml --param min_amount=0", 0).0.lines().count(), 4);
    assert!(folder.run("test sales.toml", 1).1.contains("has no tests"));
    folder.write("sales.toml", &format!("{file}\n{test}"));
    folder.run("test sales.toml", 0);
    let diff = folder.run("test sales.toml --param min_amount=0", 1).0;
    assert!(
        diff.contains("total = 5.0 }\n    + { shop = \"north\"") && diff.ends_with("0 passed, 1 failed\n"),
        "{diff}"
    );

    let cluster = Whole::start_with(Path::new(SQUALL), 1, 1);
    let run = |line: &str| folder.run(&format!("--connect {} --timeout 120s {line}", cluster.members()[0].address), 0);
    folder.write("sales.toml", &format!("{file}\n{test}\n{result}"));
    run("apply sales.toml");
    let look = async || {
        let logs = run("logs sales").0;
        if results.lines().all(|row| logs.contains(row)) { Ok(()) } else { Err(logs) }
    };
    until("the results are in the logs", Duration::from_secs(120), look).await;
}

#[test]
fn every_example_passes_its_tests() {
    let examples: Vec<_> = std::fs::read_dir(repository("examples")).unwrap().map(|it| it.unwrap().path()).collect();
    assert!(examples.len() >= 3);
    for example in examples.iter().filter(|path| path.extension().is_some_and(|it| it == "toml")) {
        Folder::with(&[("x.toml", &std::fs::read_to_string(example).unwrap())]).run("test x.toml", 0);
    }
}

#[test]
fn the_query_in_the_readme_runs_in_a_clone() {
    let readme = std::fs::read_to_string(repository("README.md")).unwrap();
    let query = readme.lines().find_map(|line| line.strip_prefix("squall sql ")).unwrap().trim_matches('"');

    let output = Command::new(SQUALL).args(["sql", "-o", "csv", query]).current_dir(repository("")).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("card,4,2.5"), "{output:?}");
}

#[test]
fn backtest_prints_the_episodes_of_recorded_data() {
    let readings = [80, 101, 102, 103, 90].iter().enumerate();
    let rows: String = readings.map(|(minute, temp)| format!("kiln,{temp},2026-01-31 08:0{minute}:00\n")).collect();
    let example = std::fs::read_to_string(repository("examples/temperature.toml")).unwrap();
    let folder = Folder::with(&[("t.toml", &example), ("history.csv", &format!("machine,temp,at\n{rows}"))]);
    let output = folder
        .command("backtest t.toml --input readings=history.csv --param for=2m --param silence=5m")
        .output()
        .unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines: Vec<_> = stdout.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert!(lines[1].ends_with(" 1m overheat machine=kiln condition kiln is at 103.0 °C"), "{stdout}");
    assert_eq!(lines[2..], ["", "RULE EPISODES STILL FIRING TOTAL DURATION", "overheat 1 0 1m"]);
}

#[test]
fn backtest_fails_for_a_field_that_the_history_lacks() {
    let example = std::fs::read_to_string(repository("examples/temperature.toml")).unwrap();
    let history = "machine,tmp,at\nkiln,101,2026-01-31 08:00:00\n";
    let folder = Folder::with(&[("t.toml", &example), ("history.csv", history)]);
    let (_, stderr) = folder.run("backtest t.toml --input readings=history.csv", 1);
    assert!(stderr.contains("history.csv: there is no column for the field `temp`"), "{stderr}");
}

#[test]
fn the_live_examples_print_results_and_report_open_windows_on_ctrl_c() {
    let started = [("trending", "\"tag\""), ("traffic", "Z,")].map(|(name, result)| {
        let folder = Folder::with(&[]);
        let mut command = folder.command("run");
        command.arg(repository(&format!("examples/{name}.toml"))).stdout(Stdio::piped()).stderr(Stdio::piped());
        (Running(command.spawn().unwrap()), result, folder)
    });
    for (mut running, result, _folder) in started {
        let mut lines = BufReader::new(running.0.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains(result)));
        kill_process(Pid::from_child(&running.0), Signal::INT).unwrap();
        let stderr = std::io::read_to_string(running.0.stderr.take().unwrap()).unwrap();
        assert!(running.0.wait().unwrap().success(), "{stderr}");
        assert!(stderr.contains(": stopped after") && stderr.contains("open window(s)"), "{stderr}");
    }
}

#[test]
fn the_summary_names_an_open_problem_before_the_error_that_it_caused() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let sink = format!("type = 'http'\ninput = 'numbers'\nurl = 'http://{}/'", server.local_addr().unwrap());
    let file = "name = 't'\n[spout.numbers]\ntype = 'file'\npath = 'in.jsonl'\nfields = { n = 'int' }\n";
    let folder = Folder::with(&[("t.toml", &format!("{file}[sink.out]\n{sink}")), ("in.jsonl", &numbers(1..=3))]);
    let mut command = folder.command("run t.toml --drain-timeout 100ms");
    let mut running = Running(command.stderr(Stdio::piped()).spawn().unwrap());
    drop(server.accept().unwrap());
    let mut lines = BufReader::new(running.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("has a problem")));
    kill_process(Pid::from_child(&running.0), Signal::INT).unwrap();
    let lines: Vec<_> = lines.collect();
    let place =
        |start: &str| lines.iter().position(|line| line.starts_with(start)).unwrap_or_else(|| panic!("{lines:?}"));
    assert!(place("warning[SQ8024]: component out: ") < place("error[SQ2702]"), "{lines:?}");
}

#[test]
fn a_file_keeps_its_order_on_several_cores() {
    let folder = Folder::with(&[("copy.toml", COPY), ("in.jsonl", &numbers(1..=60_000).replace('}', PADDING))]);
    let (_, stderr) = folder.run("-o json run copy.toml --cores 3", 0);
    assert!(column(&folder.read("out.jsonl"), "n").into_iter().eq(1..=60_000));
    let summary: Value = serde_json::from_str(stderr.lines().last().unwrap()).unwrap();
    assert_eq!(summary["summary"]["components"]["out"]["written"], 60_000);
}

#[test]
fn a_closed_pipe_ends_the_run_quietly_unless_other_output_is_lost() {
    let head = |file: &str| {
        let folder = Folder::with(&[("t.toml", file)]);
        let mut command = folder.command("run t.toml");
        let mut running = Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
        BufReader::new(running.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let stderr = std::io::read_to_string(running.0.stderr.take().unwrap()).unwrap();
        (running.0.wait().unwrap().code(), stderr)
    };
    let file = "name = 't'\nparallelism = 1\n\
                [spout.s]\ntype = 'generator'\nfields = { n = { type = 'sequence', start = 1 } }\n\
                [bolt.q]\nsql = 'SELECT 9 / n AS x FROM s'\n[sink.out]\ntype = 'stdout'\ninput = 'q'\n";
    assert_eq!(head(file), (Some(0), String::new()));
    let (code, stderr) = head(&format!("{file}[sink.copy]\ntype = 'file'\npath = 'copy.jsonl'\ninput = 's'"));
    assert!(code == Some(1) && stderr.contains("standard output") && stderr.contains("t: failed"), "{stderr}");
    let (code, stderr) = head(&file.replace("start = 1", "start = 0"));
    assert!(code == Some(1) && stderr.contains("error[SQ9005]"), "{stderr}");
}

#[test]
fn a_sink_cannot_overwrite_the_input() {
    let file = format!("{}if_exists = 'overwrite'", COPY.replace("in.jsonl", "*.jsonl"));
    let folder = Folder::with(&[("copy.toml", &file), ("in.jsonl", &numbers(1..=3))]);
    let line = format!("run copy.toml --param output={}", folder.0.path().join("in.jsonl").display());
    assert!(folder.run(&line, 2).1.contains("a path that `numbers` also reads"));
    assert_eq!(folder.read("in.jsonl"), numbers(1..=3));
}

#[test]
fn rejected_rows_fail_the_run_unless_they_are_written_or_skipped() {
    let folder =
        Folder::with(&[("copy.toml", COPY), ("in.jsonl", "{\"n\": 1}\n{\"n\": \"x\"}\n{\"n\": 0}\n{\"n\": 2}")]);
    let (_, stderr) = folder.run("run copy.toml", 1);
    for expected in ["in.jsonl:2", "division by zero", "4 read, 1 rejected", "error[SQ9005]: 2 row(s)"] {
        assert!(stderr.contains(expected), "{expected}: {stderr}");
    }
    assert_eq!(column(&folder.read("out.jsonl"), "x"), [60, 30]);
    let sink = "[sink.bad]\ntype = 'stdout'\ninput = ['numbers.rejected', 'inverse.rejected']";
    folder.write("kept.toml", &format!("{COPY}{sink}"));
    assert_eq!(folder.run("run kept.toml --param output=kept.jsonl", 0).0.lines().count(), 2);
    let with = |policy: &str| {
        COPY.replace("\nsql", &format!("\n{policy}\nsql")).replace("\nfields", &format!("\n{policy}\nfields"))
    };
    folder.write("skip.toml", &with("on_error = 'skip'"));
    assert!(folder.run("run skip.toml --param output=skip.jsonl", 0).1.contains("1 skipped"));
    folder.write("fail.toml", &with("on_error = 'fail'"));
    assert!(folder.run("run fail.toml --param output=fail.jsonl", 1).1.contains("copy: failed"));
}

#[test]
fn a_stateless_run_resumes_and_a_stateful_one_needs_checkpoints() {
    let folder = Folder::with(&[("copy.toml", COPY), ("in.jsonl", &numbers(1..=3))]);
    folder.run("run copy.toml --state state", 0);
    folder.write("in.jsonl", &numbers(1..=5));
    folder.run("run copy.toml --state state", 0);
    assert_eq!(column(&folder.read("out.jsonl"), "n"), [1, 2, 3, 4, 5]);
    folder.write("sum.toml", &(COPY.replace("n, $scale / n", "sum(n)") + "[checkpoints]\nenabled = false"));
    assert!(folder.run("run sum.toml --state other", 2).1.starts_with("error[SQ9003]: --state cannot resume"));
}

#[test]
fn a_stateless_run_from_file_to_file_writes_each_row_once_across_a_kill() {
    let file = COPY.replace("scale = 60", "scale = 60\nrate = 1000").replace(
        "fields = { n = \"int\" }",
        "fields = { n = 'int', at = 'timestamp' }\nevent_time = { field = 'at', max_delay = '0s' }\nrate = '${rate}'",
    );
    let lines = |last| String::from_iter((1..=last).map(|n| format!("{{\"n\": {n}, \"at\": \"2026-01-01\"}}\n")));
    let folder = Folder::with(&[("copy.toml", &file), ("in.jsonl", &lines(5_000))]);
    let mut running = Running(folder.command("run copy.toml --state state").stderr(Stdio::null()).spawn().unwrap());
    while folder.read("out.jsonl").is_empty() && running.0.try_wait().unwrap().is_none() {
        std::thread::sleep(Duration::from_millis(5));
    }
    drop(running);
    // The end of the input closes no window, so a later run still reads new records.
    for last in [5_000, 5_010] {
        folder.write("in.jsonl", &lines(last));
        folder.run("run copy.toml --state state --param rate=1000000000", 0);
        assert_eq!(column(&folder.read("out.jsonl"), "n"), Vec::from_iter(1..=last));
    }
}

#[test]
fn a_state_directory_gets_checkpoints_without_repeating_rows() {
    let without = format!("{COPY}[checkpoints]\nenabled = false");
    let with_device = format!("{COPY}[sink.null]\ntype = 'file'\ninput = 'inverse'\npath = '/dev/null'");
    for (first, second, has_checkpoints) in
        [(&*without, &*without, false), (&*without, COPY, true), (COPY, &*with_device, true)]
    {
        let folder = Folder::with(&[]);
        for (file, last) in [(first, 3), (second, 5)] {
            folder.write("copy.toml", file);
            folder.write("in.jsonl", &numbers(1..=last));
            folder.run("run copy.toml --state state", 0);
        }
        assert_eq!(column(&folder.read("out.jsonl"), "n"), [1, 2, 3, 4, 5]);
        assert_eq!(folder.path("state/checkpoints").exists(), has_checkpoints, "{first}");
    }
}

#[test]
fn windows_survive_kills_and_ctrl_c_with_a_state_directory() {
    let file = "name = 't'\n[params]\nrate = 2000\nout = 'out'\n[checkpoints]\ninterval = '50ms'\n\
        [spout.s]\ntype = 'file'\npath = 'in.jsonl'\nrate = '${rate}'\nfields = { n = 'int', at = 'timestamp' }\n\
        event_time = { field = 'at', max_delay = '0s' }\n\
        [bolt.q]\nsql = \"SELECT sum(n) AS x FROM TUMBLE(s, at, INTERVAL '1 minute') GROUP BY n % 3, window_start\"\n\
        [sink.one]\ntype = 'file'\ninput = 'q'\npath = '${out}.jsonl'\n\
        [sink.many]\ntype = 'file'\ninput = 'q'\npath = '${out}/'";
    let line = |n: i64| format!("{{\"n\": {n}, \"at\": \"{}\"}}\n", squall::Timestamp::from_millis(n * 700));
    let folder = Folder::with(&[("t.toml", file), ("in.jsonl", &(0..60_000).map(line).collect::<String>())]);
    for signal in [Signal::KILL, Signal::INT, Signal::KILL] {
        let before = folder.read("out.jsonl").len();
        let mut command = folder.command("run t.toml --state state");
        let mut running = Running(command.stderr(Stdio::piped()).spawn().unwrap());
        while folder.read("out.jsonl").len() < before + 200 && running.0.try_wait().unwrap().is_none() {
            std::thread::sleep(Duration::from_millis(5));
        }
        let _ = kill_process(Pid::from_child(&running.0), signal);
        let stderr = std::io::read_to_string(running.0.stderr.take().unwrap()).unwrap();
        assert!(!stderr.contains("error") && !stderr.contains("open window"), "{stderr}");
    }
    folder.run("run t.toml --state state --param rate=1000000000", 0);
    folder.run("run t.toml --param rate=1000000000 --param out=expected", 0);

    let sorted = |lines: &str| {
        let mut sums = column(lines, "x");
        sums.sort_unstable();
        sums
    };
    let expected = sorted(&folder.read("expected.jsonl"));
    assert_eq!((expected.len(), sorted(&folder.read("out.jsonl"))), (2_100, expected.clone()));
    let names = std::fs::read_dir(folder.0.path().join("out")).unwrap().map(|it| it.unwrap().file_name());
    let names = names.map(|name| name.into_string().unwrap()).filter(|name| !name.starts_with('.'));
    assert_eq!(sorted(&names.map(|name| folder.read(&format!("out/{name}"))).collect::<String>()), expected);
}

#[test]
fn check_and_schema_print_json() {
    let folder = Folder::with(&[("copy.toml", COPY), ("bad.toml", &COPY.replace("SELECT n", "SELECT m"))]);
    let outline: Value = serde_json::from_str(&folder.run("-o json check copy.toml", 0).0).unwrap();
    assert_eq!(outline["components"][1]["columns"][1], serde_json::json!({ "name": "x", "data_type": "int" }));
    assert_eq!(outline["components"][2]["guarantee"]["level"], "exactly once");
    let error: Value = serde_json::from_str(&folder.run("-o json check bad.toml", 2).1).unwrap();
    assert_eq!(error["error"]["location"], serde_json::json!({ "file": "bad.toml", "line": 10, "column": 15 }));
    let schema: Value = serde_json::from_str(&folder.run("schema", 0).0).unwrap();
    assert!(schema["properties"]["sink"].is_object());
}

#[test]
fn new_reads_awkward_names_and_refuses_an_empty_sample() {
    let csv = "Order ID;select;Price ${x}\n1;a;2.5\n2;b;3.5\n";
    let folder = Folder::with(&[("a[1]${x}.csv", csv), ("empty.json", "")]);
    folder.run("new orders --from a[1]${x}.csv", 0);
    folder.print_rows("orders.toml");
    assert_eq!(column(&folder.run("run orders.toml", 0).0, "order_id"), [1, 2]);
    assert!(folder.run("new none --from empty.json", 1).1.starts_with("error[SQ9006]"));
}

#[test]
fn new_reads_a_folder_and_names_the_file_that_lacks_a_field() {
    let folder = Folder::with(&[]);
    std::fs::create_dir(folder.0.path().join("in")).unwrap();
    for (name, text) in [("a.csv", "n,old\n1,5\n"), ("b.csv", "n,new\n2,6\n"), ("_SUCCESS", "x"), ("notes.md", "x")] {
        folder.write(&format!("in/{name}"), text);
    }
    let created = folder.run("new all --from in", 0).0;
    assert!(created.contains("check: `new` is in in/b.csv") && created.contains("2 of the 3 files"), "{created}");
    folder.print_rows("all.toml");
    let (stdout, _) = folder.run("run all.toml --cores 1", 0);
    assert_eq!(["n", "old", "new"].map(|name| column(&stdout, name)), [vec![1, 2], vec![5], vec![6]]);
    assert!(created.contains("check: `old` is not in in/b.csv"), "{created}");
}

#[test]
fn new_reads_standard_input() {
    let folder = Folder::with(&[("sample", "n;t\n1;a\n2;b\n")]);
    let run = |line| {
        let sample = std::fs::File::open(folder.0.path().join("sample")).unwrap();
        String::from_utf8(folder.command(line).stdin(sample).output().unwrap().stdout).unwrap()
    };
    assert!(run("new piped --from -").contains("squall run piped.toml --ui < FILE"));
    folder.print_rows("piped.toml");
    assert_eq!(column(&run("run piped.toml"), "n"), [1, 2]);
}

#[tokio::test]
async fn a_file_is_submitted_rebalanced_updated_and_rolled_back() {
    let cluster = Whole::start_with(Path::new(SQUALL), 1, 2);
    let file = COPY.replace("\nfields", "\nfollow = true\nfields");
    let file = file.replace("FROM numbers", "FROM numbers LEFT JOIN names ON n = id").replace(" AS x", " AS x, code");
    let table = "[table.names]\ntype = 'file'\npath = 'names.csv'\nfields = { id = 'int', code = 'int' }\n";
    let file = format!("parallelism = 1\n{file}{table}").replace("\nsql", "\ntasks = 2\nsql");
    let file = file.replace("$scale / n", "$scale / n + length($token) - 7");
    let file = file.replace("scale = 60", "scale = 60\ntoken = 'hunter2'");
    let folder = Folder::with(&[("copy.toml", &file), ("in.jsonl", &numbers([1])), ("names.csv", "id,code\n1,7\n")]);
    let master = cluster.members().iter().find(|member| member.role == "master").unwrap();
    let run = |line: &str| folder.run(&format!("--connect {} --timeout 120s {line}", master.address), 0);
    let reaches = async |n: i64, x: i64| {
        folder.append("in.jsonl", &numbers([n]));
        let look = async || {
            let output = folder.read("out.jsonl") + &folder.read("v2.jsonl");
            column(&output, "n").into_iter().zip(column(&output, "x")).find(|row| *row == (n, x)).ok_or(output)
        };
        until("the row is written", Duration::from_secs(120), look).await;
    };
    assert!(run("plan submit copy.toml --max-slots 1").0.contains("out: exactly once"));
    run("submit copy.toml --max-slots 1 --wait");
    std::fs::remove_file(folder.0.path().join("names.csv")).unwrap();
    reaches(2, 30).await;
    assert_eq!(column(&folder.read("out.jsonl"), "code"), [7]);
    assert!(!run("-o json describe copy").0.contains("hunter2"));
    folder.write("names.csv", "id,code\n1,7\n");
    run("rebalance copy --parallelism inverse=2 --wait");
    reaches(3, 20).await;
    run("submit copy.toml --max-slots 1 --param scale=600 --param output=v2.jsonl --update --wait");
    reaches(4, 150).await;
    run("rollback copy --wait");
    reaches(5, 12).await;
}

#[test]
#[cfg(not(feature = "onnx"))]
fn a_build_without_onnx_says_how_to_get_it() {
    let bolt =
        "type = 'onnx'\ninput = 'numbers'\nmodel = 'tree.onnx'\nfeatures = ['n', '0']\noutputs = { x = 'label' }";
    let folder =
        Folder::with(&[("copy.toml", &COPY.replace("sql = \"SELECT n, $scale / n AS x FROM numbers\"", bolt))]);
    let model = repository("crates/operators/tests/reference/onnx/tree.onnx");
    std::fs::copy(model, folder.0.path().join("tree.onnx")).unwrap();
    let output = folder.command("check copy.toml").output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && message.contains("--features onnx"), "{message}");
}
