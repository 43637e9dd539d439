//! Runs a source into a file sink.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use serde_json::{Value as Json, json};
use squall::{OnError, Outcome, Runner, SourceSettings, Stopper, TopologyBuilder, rejected_columns};
use squall_connectors::file::{FileSinkOptions, FileSourceOptions};
use squall_connectors::registry::{SinkConnector, SourceConnector};
use squall_formats::Pushdown;
use squall_test_servers::wait_for;

/// A temporary folder. Runs in it share one state directory, and write rejected records to `rejected`.
pub struct Scratch {
    folder: tempfile::TempDir,
    pub resume: bool,
    pub settings: SourceSettings,
}

pub struct Running(Stopper, JoinHandle<Outcome>);

impl Running {
    pub fn wait(self) -> Outcome {
        self.1.join().expect("the run does not panic")
    }

    #[track_caller]
    pub fn finish(self) {
        let outcome = self.wait();
        assert!(outcome.is_success(), "{:?} {}", outcome.fatal(), outcome.report());
    }

    #[track_caller]
    pub fn stop(self) {
        self.0.stop();
        self.finish();
    }
}

impl Scratch {
    pub fn new() -> Self {
        Self { folder: tempfile::tempdir().expect("a folder"), resume: true, settings: SourceSettings::default() }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().expect("a parent")).expect("a folder");
        fs::write(self.path(name), content).expect("a writable file");
    }

    pub fn append(&self, name: &str, content: &str) {
        let mut file = File::options().append(true).open(self.path(name)).expect("an existing file");
        file.write_all(content.as_bytes()).expect("a writable file");
    }

    pub fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).expect("an existing file");
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Returns the names in a folder, in order.
    pub fn list(&self, name: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(name)).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    /// Waits until `out` is as long as `expected`, and compares them.
    #[track_caller]
    pub fn expect(&self, expected: &str) {
        let found =
            wait_for(expected, || Some(self.read("out")).filter(|it| it.len() >= expected.len()).ok_or("short"));
        assert_eq!(found, expected);
    }

    fn parse<T: serde::de::DeserializeOwned>(&self, mut options: Json) -> T {
        options["path"] = json!(self.path(options["path"].as_str().expect("a path")));
        serde_json::from_value(options).expect("valid options")
    }

    /// Copies the lines of `path` to the file `out`.
    pub fn copy(&self, path: &str, follow: bool) -> Running {
        self.files(
            json!({ "path": path, "format": "text", "follow": follow }),
            json!({ "path": "out", "format": "text" }),
        )
    }

    pub fn files(&self, source: Json, sink: Json) -> Running {
        self.start(&self.parse::<FileSourceOptions>(source), sink)
    }

    pub fn start(&self, source: &impl SourceConnector, sink: Json) -> Running {
        let mut topology = TopologyBuilder::new("files");
        let columns = source.check().expect("valid options");
        source.add(&mut topology, "in", self.settings.clone(), &Pushdown::default()).expect("valid options");
        let sink: FileSinkOptions = self.parse(sink);
        sink.add(&mut topology, "out", OnError::Reject, &columns).expect("valid options").global("in");
        let rejected: FileSinkOptions = self.parse(json!({ "path": "rejected", "if_exists": "append" }));
        let rejected = rejected.add(&mut topology, "bad", OnError::Fail, &rejected_columns());
        rejected.expect("valid options").global(("in", squall::REJECTED));
        let (program, state) = (topology.build().expect("a valid topology"), self.resume.then(|| self.path(".state")));
        let (sender, stopper) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut runner = Runner::new(program).without_signals().drain_timeout(std::time::Duration::from_secs(120));
            if let Some(state) = state {
                runner = runner.state_dir(state);
            }
            sender.send(runner.stopper()).expect("the test waits");
            runner.run().expect("the run starts")
        });
        Running(stopper.recv().expect("the run starts"), thread)
    }
}
