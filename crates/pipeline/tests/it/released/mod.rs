//! Restores the checkpoints and savepoints that released binaries wrote, and pins their plans and state versions.
//!
//! `tests/released/freeze.py` wrote the files, and describes them. They never change.

mod files;
mod plans;
mod rows;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use squall::{Options, Runner, Timestamp};
use squall_control::edit::{Choices, PLAN, Plan, review};
use squall_pipeline::Pipeline;
use squall_types::topology::Component;

use self::files::{copy, copy_case, entries, has_extension, name};
use self::rows::{Files, Row, compare, read_expected, read_output};
use crate::valid;

/// Makes a test resume the topology in the current folder. The value is the parallelism, or empty for the file's own.
const RESUME: &str = "SQUALL_TEST_RESUME";
/// 2024-04-02, a day after the wall clock of the checkpoints.
const RESUMED_AT_MILLIS: i64 = 1_712_016_000_000;
const PATIENCE: Duration = Duration::from_secs(120);

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

fn releases() -> Vec<PathBuf> {
    entries(&root()).into_iter().filter(|path| path.join("input").is_dir()).collect()
}

fn load(path: impl AsRef<Path>, params: &[(&str, &str)]) -> Pipeline {
    valid(&fs::read_to_string(path).unwrap(), params).continuing(0, &[]).unwrap()
}

/// Loads the topology in the current folder, as it continues from state of this revision of SQL.
fn load_current(parallelism: &str, revision: u32) -> Pipeline {
    let mut params = Vec::new();
    let text = if let Ok(script) = fs::read_to_string("topology.sql") {
        // A SQL file has no parameters.
        let parallelism = if parallelism.is_empty() { "2" } else { parallelism };
        script.replace("'parallelism.default' = '2'", &format!("'parallelism.default' = '{parallelism}'"))
    } else {
        if !parallelism.is_empty() {
            params.push(("parallelism", parallelism));
        }
        fs::read_to_string("topology.toml").unwrap()
    };

    valid(&text, &params).continuing(revision, &[]).unwrap()
}

/// Returns the plan in a savepoint's manifest, which follows a header of ten bytes. Releases before 0.4 record none.
fn stored_plan(savepoint: &Path) -> serde_json::Value {
    let bytes = fs::read(savepoint).unwrap();
    let length = u32::from_le_bytes(bytes[6..10].try_into().unwrap()) as usize;
    let mut manifest: serde_json::Value = serde_json::from_slice(&bytes[10..10 + length]).unwrap();

    manifest["plan"].take()
}

/// Builds a runner. If the state has the plan `old`, the pipeline must look unchanged, and keeps its stored names.
fn runner<'a>(pipeline: &Pipeline, resumes: bool, old: Option<&Plan>) -> Runner<'a> {
    let epoch = Some(Timestamp::from_millis(RESUMED_AT_MILLIS));
    let options = Options { cores: 2, epoch, ..Options::default() };

    let mut builder = pipeline.local(options.cores, resumes).unwrap();
    if let Some(old) = old {
        let new = PLAN.get(&builder.topology().config).unwrap();
        let review = review(old, &new, Choices::default()).unwrap();
        assert!(review.is_unchanged, "the plan has changed from\n{old:?}\nto\n{new:?}");

        let settings = review.settings(builder.topology().components.iter().map(|it| it.id.as_str()));
        for setting in settings {
            builder.set_config(setting.component.as_deref(), setting.key, setting.value).unwrap();
        }
    }

    let program = builder.build().unwrap();
    Runner::new(program).options(options).without_signals().drain_timeout(PATIENCE)
}

fn run(runner: Runner<'_>) {
    let outcome = runner.run().unwrap();
    assert!(outcome.is_success(), "{:?}\n{}", outcome.fatal(), outcome.report());
}

/// Resumes the topology in the current folder. If its input has no end, stops it once its output is complete.
fn resume(parallelism: &str) {
    let plan: Option<Plan> = serde_json::from_slice(&fs::read("plan.json").unwrap()).unwrap();
    let pipeline = load_current(parallelism, plan.as_ref().map_or(0, |plan| plan.sql_revision));
    let mut resumed = runner(&pipeline, true, plan.as_ref()).state_dir("state");
    if Path::new("savepoint").exists() {
        resumed = resumed.savepoint("savepoint");
    }

    let expected: Vec<Row> = serde_json::from_slice(&fs::read("expected.json").unwrap()).unwrap();
    let is_endless = !pipeline.outline().bounded;
    let stopper = resumed.stopper();
    let start = Instant::now();
    let mut is_stopped = false;

    run(resumed.every(Duration::from_millis(50), move |_| {
        let has_output = || compare(&read_output(Path::new("out"), Files::Finished), &expected).is_ok();
        let is_complete = || is_endless && has_output() && has_fired_overdue_alert();

        // A second request would interrupt the drain.
        if !is_stopped && (is_complete() || start.elapsed() > PATIENCE) {
            is_stopped = true;
            stopper.stop();
        }
    }));

    assert!(has_fired_overdue_alert());

    if Path::new("convert.toml").exists() {
        run(runner(&load("convert.toml", &[]), false, None));
    }
}

/// Returns `false` while the alert that release 0.5.0 left pending has not fired. Only the case `clock` has its folder.
fn has_fired_overdue_alert() -> bool {
    let folder = Path::new("overdue");
    !folder.exists() || read_output(folder, Files::Finished).iter().any(|(_, row)| row["state"] == "firing")
}

fn unpack(archive: &Path, folder: &Path) {
    let status = Command::new("tar").args(["--no-same-owner", "-xzf"]).arg(archive).current_dir(folder).status();
    assert!(status.unwrap().success(), "cannot unpack {}", archive.display());
}

/// Resumes a copy of a case from `stored` with the earlier `output`, and compares the result with the expected rows.
///
/// The stored paths are relative to the current folder, so the topology runs in a child process.
fn check(case: &Path, stored: &str, output: Option<&str>, parallelism: &str) {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    copy_case(case, folder);

    let archive = case.join(format!("{stored}.tar.gz"));
    if archive.exists() {
        unpack(&archive, folder);
    } else {
        copy(&case.join(stored), &folder.join(name(Path::new(stored))));
    }

    if let Some(output) = output {
        copy(&case.join(output), &folder.join("out"));
    }

    let expected = read_expected(case, stored);
    fs::write(folder.join("expected.json"), serde_json::to_vec(&expected).unwrap()).unwrap();

    // All checkpoints of a case have the same plan.
    let savepoint = case.join("savepoint");
    let plan = if savepoint.exists() { stored_plan(&savepoint) } else { serde_json::Value::Null };
    fs::write(folder.join("plan.json"), plan.to_string()).unwrap();

    // Unlike the path of the test binary, this stays valid if a build replaces the file.
    let mut command = Command::new("/proc/self/exe");
    command.args(["--exact", &format!("released::{}", name(case)), "--nocapture"]);
    let child = command.env(RESUME, parallelism).current_dir(folder).output().unwrap();
    let subject = format!("{} with the output {output:?} and parallelism {parallelism:?}", case.join(stored).display());
    assert!(child.status.success(), "cannot resume {subject}:\n{}", String::from_utf8_lossy(&child.stderr));

    if let Err(differences) = compare(&read_output(&folder.join("out"), Files::Finished), &expected) {
        panic!("wrong results from {subject}:\n{differences}");
    }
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
        }

        if case.join("savepoint").exists() {
            check(case, "savepoint", None, "1");
        }

        for ending in ["killed", "stopped"].into_iter().filter(|ending| case.join(ending).is_dir()) {
            check(case, &format!("{ending}/state"), Some(&format!("{ending}/out")), "");
            check(case, &format!("{ending}/savepoint"), None, "3");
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

            // `squall-tests` resumes the cases that need a server.
            let needs_server = |case: &Path| ["brokers", "cdc"].contains(&name(case));

            for case in cases.filter(|case| case.join("expected.txt").exists() && !needs_server(case)) {
                assert!([$(stringify!($case)),+].contains(&name(&case)), "add {} to `cases!`", case.display());
            }
        }
    };
}

cases!(
    aggregates,
    bounded,
    clock,
    flink,
    idleness,
    joins,
    keys,
    large,
    operators,
    over,
    processing_time,
    python,
    rebuilt,
    revision,
    script,
    sinks,
    spilled,
    unbounded_joins,
    updating,
    wall_clock,
    windows
);

/// Returns the files with this extension that the releases have in the folder of a case.
fn files_of(case: &str, extension: &str) -> Vec<PathBuf> {
    let folders = releases().into_iter().map(|release| release.join(case)).filter(|folder| folder.is_dir());
    let files: Vec<_> = folders.flat_map(|folder| entries(&folder)).filter(|it| has_extension(it, extension)).collect();
    assert!(!files.is_empty());

    files
}

#[test]
fn plans_are_unchanged() {
    for file in files_of("queries", "plan") {
        let mut actual = String::new();
        for component in load(file.with_extension("toml"), &[]).explain().components {
            if let Some(plan) = component.plan {
                actual += &format!("[{}]\n{}\n", component.name, plan.trim_end());
            }
        }

        let released = fs::read_to_string(&file).unwrap();
        assert!(actual == released, "{} has changed from\n{released}\nto\n{actual}", file.display());
    }
}

/// A restore matches state by component name, and refuses another version.
#[test]
fn component_names_and_state_versions_are_unchanged() {
    let mut changes = Vec::new();
    for file in files_of("queries", "toml") {
        let builder = load(&file, &[]).local(2, true).unwrap();
        let released = fs::read_to_string(file.with_extension("txt")).unwrap();

        // A component that has a new format lists the released version, as one that lacks nothing.
        let describe = |it: &Component| {
            let mut versions =
                released.lines().filter_map(|line| line.strip_prefix(&format!("{} ", it.id))?.parse().ok());
            let converted = versions.find(|version| it.additions_since(*version) == Some(""));
            format!("{} {}", it.id, converted.unwrap_or(it.state.version))
        };
        let actual: Vec<_> = builder.topology().components.iter().map(describe).collect();

        let lost = released.lines().filter(|line| actual.iter().all(|it| it != line));
        changes.extend(lost.map(|line| format!("{}: - {line}", file.display())));
        let added = actual.iter().filter(|it| released.lines().all(|line| line != it.as_str()));
        changes.extend(added.map(|line| format!("{}: + {line}", file.display())));
    }
    assert!(changes.is_empty(), "components or state versions have changed:\n{}", changes.join("\n"));
}
