//! Builds the test topologies, and runs commands that use them.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use squall_test_servers::{Storm, wait_for};
use squall_tests::Daemon;
use squall_tests::whole::Whole;
use tempfile::TempDir;

/// Keeps short-lived JVMs from spending their time on compiling and verifying code.
const QUICK_JVM: &str =
    "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote";

const SOURCES: &str = "tests/it/storm/java";

/// A folder with `test.jar`, and the file to which its components write.
pub struct Project(TempDir);

pub fn files_in(folder: &Path) -> Vec<String> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path().display().to_string()).collect()
}

/// Compiles the Java files in a folder, relative to this crate, with every warning as an error.
pub fn compile(sources: &str, classes: &Path) {
    let sources = files_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join(sources));
    let folders = [Storm::home().join("lib"), Storm::kafka_client(), Storm::redis()];
    let class_path = folders.map(|folder| format!("{}/*", folder.display())).join(":");

    let mut javac = Command::new("javac");
    javac.args(["-J-XX:TieredStopAtLevel=1", "-encoding", "UTF-8", "-proc:none", "-Xlint:all", "-Werror"]);
    javac.args(["-cp", &class_path, "-d"]).arg(classes);
    javac.args(sources.iter().filter(|file| Path::new(file).extension().unwrap() == "java"));
    assert!(javac.status().unwrap().success());
}

/// Returns the setting that gives a cluster's JVMs quick options. They do not inherit the test's environment.
pub fn quick_workers() -> String {
    format!("topology.worker.childopts={QUICK_JVM}")
}

/// Returns the jar of the test topologies. The first test that needs it builds it for all others.
fn test_jar() -> PathBuf {
    let mut sources = files_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join(SOURCES));
    sources.sort();
    let mut hasher = DefaultHasher::new();
    for source in sources {
        fs::read(source).unwrap().hash(&mut hasher);
    }
    Storm::home().hash(&mut hasher);

    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let jar = folder.join(format!("storm-{:x}.jar", hasher.finish()));
    if !jar.exists() {
        let work = tempfile::tempdir_in(folder).unwrap();
        compile(SOURCES, &work.path().join("classes"));
        let mut archive = Command::new("jar");
        assert!(archive.args(["cf", "test.jar", "-C", "classes", "."]).current_dir(&work).status().unwrap().success());
        // Other tests may build it at the same time, and must not see a partial file.
        fs::rename(work.path().join("test.jar"), &jar).unwrap();
    }
    jar
}

impl Project {
    pub fn new() -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        fs::copy(test_jar(), project.path("test.jar")).unwrap();
        project
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn out(&self) -> String {
        self.path("out").display().to_string()
    }

    /// Returns the recorded lines, sorted.
    pub fn lines(&self) -> Vec<String> {
        let mut lines: Vec<_> = fs::read_to_string(self.out()).unwrap().lines().map(str::to_owned).collect();
        lines.sort();
        lines
    }

    /// Waits until `count` recorded lines end with `text`.
    pub fn await_lines(&self, text: &str, count: usize) {
        wait_for(&format!("{count} lines with {text:?}"), || {
            let found = self.lines().iter().filter(|line| line.ends_with(text)).count();
            if found >= count { Ok(()) } else { Err(format!("there are {found}")) }
        });
    }

    /// Waits until a line `got N` is recorded for each N below `count`.
    pub fn await_messages(&self, count: usize) {
        wait_for(&format!("{count} messages"), || {
            let lines = self.lines();
            let got: BTreeSet<_> = lines.iter().filter_map(|line| line.split_once(" got ")).map(|it| it.1).collect();
            let lost = (0..count).filter(|number| !got.contains(number.to_string().as_str())).count();
            if lost == 0 { Ok(()) } else { Err(format!("{lost} are missing")) }
        });
    }

    /// Returns `squall jar --local` with these further arguments.
    pub fn local(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(squall_tests::binary::squall());
        command.args(["jar", "--local", "-c", &format!("out={}", self.out())]).args(arguments);
        command
    }

    /// Clears the recorded lines, and starts a command in the folder.
    pub fn start(&self, command: &mut Command) -> Daemon {
        fs::write(self.out(), "").unwrap();
        fs::write(self.path("log"), "").unwrap();
        if !command.get_envs().any(|(name, _)| name == "STORM_HOME") {
            command.env("STORM_HOME", Storm::home());
        }
        command.env("JAVA_TOOL_OPTIONS", QUICK_JVM);

        Daemon::start(command.current_dir(&self.0).env("TMPDIR", self.0.path()), &self.path("log")).unwrap()
    }

    /// Runs a command, and returns its exit code and output.
    pub fn run(&self, command: &mut Command) -> (i32, String) {
        let mut process = self.start(command);
        let status = wait_for("the command's end", || process.ended().unwrap().ok_or_else(|| process.said(30)));
        (status.code().unwrap(), process.said(200))
    }

    #[track_caller]
    pub fn succeed(&self, command: &mut Command) {
        let (code, output) = self.run(command);
        assert_eq!(code, 0, "{output}");
    }

    #[track_caller]
    pub fn fail(&self, command: &mut Command, expected: &[&str]) {
        let (code, output) = self.run(command);
        assert!(code == 1 && expected.iter().all(|text| output.contains(text)), "{code} {expected:?}: {output}");
    }

    /// Starts a command, and returns it once a recorded line ends with `text`.
    pub fn run_until(&self, command: &mut Command, text: &str) -> Daemon {
        let mut process = self.start(command);
        wait_for(&format!("{text:?} from {command:?}"), || {
            assert!(process.ended().unwrap().is_none(), "{command:?}: {}", process.said(40));
            self.lines().iter().any(|line| line.ends_with(text)).then_some(()).ok_or_else(|| process.said(40))
        });
        process
    }
}

/// Waits until a command prints all of `expected`.
pub fn await_output(cluster: &Whole, line: &[&str], expected: &[&str]) {
    wait_for(&format!("{expected:?} from {line:?}"), || {
        let output = cluster.squall(line);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if expected.iter().all(|it| text.contains(it)) { Ok(()) } else { Err(text) }
    });
}

/// Returns a component's metrics, as `squall top` shows them.
pub fn metrics(cluster: &Whole, topology: &str, component: &str) -> Result<serde_json::Value, String> {
    let top = cluster.json(&["top", topology, "--once"])?;
    let mut components = top["topologies"][0]["components"].as_array().into_iter().flatten();
    components.find(|it| it["component"] == component).cloned().ok_or_else(|| top.to_string())
}

/// Returns the JVMs that a process has started for its topologies.
pub fn jvms_of(parent: i32) -> Vec<i32> {
    let is_child = |pid: &i32| {
        fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|it| it.contains(&format!("\nPPid:\t{parent}\n")))
    };
    let pids = fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    pids.filter(is_child).filter(|pid| is_jvm(*pid)).collect()
}

fn is_jvm(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains("squall.storm."))
}

pub fn await_exit(jvm: i32) {
    wait_for("the JVM's exit", || if is_jvm(jvm) { Err("it runs") } else { Ok(()) });
}
