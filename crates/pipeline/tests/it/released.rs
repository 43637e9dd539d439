//! Restores the checkpoints and savepoints that released binaries wrote, and pins their state versions.
//!
//! `tests/released/freeze.py` wrote the files, and describes them. They never change.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use squall::{Options, Runner, Timestamp};
use squall_pipeline::Pipeline;

use crate::valid;

/// Makes a test resume the topology in the current folder. The value is the parallelism, or empty for the file's own.
const RESUME: &str = "SQUALL_TEST_RESUME";
/// 2024-04-02, a day after the wall clock of the checkpoints.
const RESUMED_AT_MILLIS: i64 = 1_712_016_000_000;
const PATIENCE: Duration = Duration::from_secs(120);

/// The name of a subfolder of `out/`, and a row in it.
type Row = (String, Value);

fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|it| it == extension)
}

fn releases() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    entries(&folder).into_iter().filter(|path| path.join("input").is_dir()).collect()
}

fn load(path: impl AsRef<Path>, params: &[(&str, &str)]) -> Pipeline {
    valid(&fs::read_to_string(path).unwrap(), params)
}

fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir_all(to).unwrap();
        entries(from).iter().for_each(|path| copy(path, &to.join(name(path))));
    } else {
        fs::copy(from, to).unwrap();
    }
}

/// Returns the JSON rows in the finished files below `path`.
fn read_rows(path: &Path) -> Vec<Value> {
    if name(path).starts_with('.') {
        Vec::new()
    } else if path.is_dir() {
        entries(path).iter().flat_map(|path| read_rows(path)).collect()
    } else if has_extension(path, "jsonl") {
        fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    } else {
        Vec::new()
    }
}

fn read_output(out: &Path) -> Vec<Row> {
    let mut rows = Vec::new();
    for sink in entries(out) {
        rows.extend(read_rows(&sink).into_iter().map(|row| (name(&sink).to_owned(), row)));
    }
    rows
}

fn read_expected(path: &Path) -> Vec<Row> {
    let text = fs::read_to_string(path).unwrap();
    let pairs = text.lines().map(|line| line.split_once(' ').unwrap());
    pairs.map(|(sink, row)| (sink.to_owned(), serde_json::from_str(row).unwrap())).collect()
}

/// Compares float columns with a tolerance, because their last digits depend on the order of the rows. Release 0.2.0
/// wrote a date as a timestamp.
fn is_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(column, a)| b.get(column).is_some_and(|b| is_same(a, b)))
        }
        _ if a.is_f64() && b.is_f64() => {
            let (a, b) = (a.as_f64().unwrap(), b.as_f64().unwrap());
            (a - b).abs() <= 1e-9 * a.abs().max(1.0)
        }
        (Value::String(time), Value::String(day)) if time.strip_suffix("T00:00:00Z") == Some(day) => true,
        _ => a == b,
    }
}

/// Returns a line for each unexpected or missing row.
fn differences(actual: Vec<Row>, mut expected: Vec<Row>) -> Vec<String> {
    let mut lines = Vec::new();
    for (sink, row) in actual {
        match expected.iter().position(|it| it.0 == sink && is_same(&it.1, &row)) {
            Some(position) => drop(expected.remove(position)),
            None => lines.push(format!("{sink} has the unexpected row {row}")),
        }
    }
    lines.extend(expected.iter().map(|(sink, row)| format!("{sink} lacks the row {row}")));
    lines.sort();
    lines
}

fn runner<'a>(pipeline: &Pipeline, resumes: bool) -> Runner<'a> {
    let mut options = Options::default();
    (options.cores, options.epoch) = (2, Some(Timestamp::from_millis(RESUMED_AT_MILLIS)));
    let program = pipeline.local(options.cores, resumes).unwrap().build().unwrap();
    Runner::new(program).options(options).without_signals().drain_timeout(PATIENCE)
}

fn run(runner: Runner<'_>) {
    let outcome = runner.run().unwrap();
    assert!(outcome.is_success(), "{:?}\n{}", outcome.fatal(), outcome.report());
}

/// Resumes the topology in the current folder. If its input has no end, stops it once its output is complete.
fn resume(parallelism: &str) {
    let params = Vec::from_iter((!parallelism.is_empty()).then_some(("parallelism", parallelism)));
    let pipeline = load("topology.toml", &params);
    let mut resumed = runner(&pipeline, true).state_dir("state");
    if Path::new("savepoint").exists() {
        resumed = resumed.savepoint("savepoint");
    }
    let (stopper, start, is_endless) = (resumed.stopper(), Instant::now(), !pipeline.outline().bounded);
    let (expected, mut is_stopped) = (read_expected(Path::new("expected.txt")).len(), false);
    run(resumed.every(Duration::from_millis(50), move |_| {
        let is_complete = || is_endless && read_rows(Path::new("out")).len() >= expected;
        // A second request would interrupt the drain.
        if !is_stopped && (is_complete() || start.elapsed() > PATIENCE) {
            is_stopped = true;
            stopper.stop();
        }
    }));
    if Path::new("convert.toml").exists() {
        run(runner(&load("convert.toml", &[]), false));
    }
}

/// Resumes a copy of a case from `stored` with the earlier `output`, and compares the result with the expected rows.
///
/// The stored paths are relative to the current folder, so the topology runs in a child process.
fn check(case: &Path, stored: &str, output: Option<&str>, parallelism: &str) {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    copy(&case.with_file_name("input"), &folder.join("input"));
    let files = entries(case).into_iter().filter(|it| has_extension(it, "toml") || has_extension(it, "txt"));
    files.chain([case.join(stored)]).for_each(|path| copy(&path, &folder.join(name(&path))));
    fs::create_dir(folder.join("out")).unwrap();
    output.into_iter().for_each(|output| copy(&case.join(output), &folder.join("out")));

    // Unlike the path of the test binary, this stays valid if a build replaces the file.
    let mut command = Command::new("/proc/self/exe");
    command.args(["--exact", &format!("released::{}", name(case)), "--nocapture"]);
    let child = command.env(RESUME, parallelism).current_dir(folder).output().unwrap();
    let subject = format!("{} with the output {output:?} and parallelism {parallelism:?}", case.join(stored).display());
    assert!(child.status.success(), "cannot resume {subject}:\n{}", String::from_utf8_lossy(&child.stderr));
    let differences = differences(read_output(&folder.join("out")), read_expected(&case.join("expected.txt")));
    assert!(differences.is_empty(), "wrong results from {subject}:\n{}", differences.join("\n"));
}

/// Checks the case with this name in each release that has it.
fn check_releases(name: &str) {
    if let Ok(parallelism) = std::env::var(RESUME) {
        return resume(&parallelism);
    }
    let cases: Vec<_> = releases().iter().map(|release| release.join(name)).filter(|case| case.is_dir()).collect();
    assert!(!cases.is_empty(), "no release has the case {name}");
    for case in &cases {
        if case.join("committed").is_dir() {
            for output in ["uncommitted", "committed"] {
                check(case, "state", Some(output), "");
                check(case, "state", Some(output), "1");
            }
        } else {
            check(case, "state", None, "");
            check(case, "state", None, "4");
            check(case, "savepoint", None, "1");
        }
    }
}

macro_rules! cases {
    ($($case:ident),+) => {
        $(#[test]
        fn $case() {
            check_releases(stringify!($case));
        })+

        #[test]
        fn every_case_has_a_test() {
            let cases = releases().into_iter().flat_map(|release| entries(&release));
            for case in cases.filter(|case| case.join("expected.txt").exists()) {
                assert!([$(stringify!($case)),+].contains(&name(&case)), "add {} to `cases!`", case.display());
            }
        }
    };
}

cases!(bounded, joins, keys, operators, processing_time, sinks, wall_clock, windows);

/// A restore matches state by component name, and refuses another version.
#[test]
fn component_names_and_state_versions_are_unchanged() {
    let files = releases().into_iter().flat_map(|release| entries(&release.join("queries")));
    let files: Vec<_> = files.filter(|path| has_extension(path, "toml")).collect();
    assert!(!files.is_empty());
    let mut changes = Vec::new();
    for file in files {
        let builder = load(&file, &[]).local(2, true).unwrap();
        let components = builder.topology().components.iter();
        let actual: Vec<_> = components.map(|it| format!("{} {}", it.id, it.state.version)).collect();
        let released = fs::read_to_string(file.with_extension("txt")).unwrap();
        let lost = released.lines().filter(|line| actual.iter().all(|it| it != line));
        changes.extend(lost.map(|line| format!("{}: - {line}", file.display())));
        let added = actual.iter().filter(|it| released.lines().all(|line| line != it.as_str()));
        changes.extend(added.map(|line| format!("{}: + {line}", file.display())));
    }
    assert!(changes.is_empty(), "components or state versions have changed:\n{}", changes.join("\n"));
}
