//! Runs the commands of a transcript and records their output.

use std::fmt::Write as _;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::commands::fake::{ClusterState, Fake};

/// The working directory and the master for a transcript.
pub struct Transcript {
    fake: Fake,
    dir: TempDir,
}

impl Transcript {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("good.toml", "data_dir = \"~/squall\"\n[log]\nformat = \"json\"\n");
        write("bad.toml", "lisen = \"127.0.0.1:1\"\n\n[log]\nformat = \"xml\"\n");
        write("words.json", crate::commands::answers::DESCRIPTION);
        write("package", "some bytes");
        Self { fake: Fake::start(), dir }
    }

    /// Runs the commands, and returns them with their output.
    pub fn run(&mut self, written: &str) -> String {
        let mut transcript = String::new();
        for line in written.lines() {
            match line.split_once(' ') {
                Some(("#", _)) if transcript.is_empty() => writeln!(transcript, "{line}").unwrap(),
                Some(("#", _)) => writeln!(transcript, "\n{line}").unwrap(),
                Some(("@", cluster_state)) => {
                    self.fake.is(ClusterState::named(cluster_state));
                    writeln!(transcript, "\n{line}").unwrap();
                }
                Some(("$", command)) => {
                    writeln!(transcript, "\n{line}").unwrap();
                    transcript.push_str(&self.output_of(command));
                }
                _ => {}
            }
        }
        transcript
    }

    fn output_of(&self, line: &str) -> String {
        let mut words = words(line).into_iter();
        assert_eq!(words.next().as_deref(), Some("squall"), "{line}");
        let mut command = Command::new(env!("CARGO_BIN_EXE_squall"));
        command.env_clear().env("HOME", "/nowhere").env("SQUALL_CONNECT", self.fake.address()).stdin(Stdio::null());
        let output = command.args(words).current_dir(self.dir.path()).output().unwrap();
        let mut transcript = String::new();
        for line in String::from_utf8(output.stdout).unwrap().lines() {
            writeln!(transcript, "{}", format!("  {}", self.stable(line)).trim_end()).unwrap();
        }
        for line in String::from_utf8(output.stderr).unwrap().lines() {
            writeln!(transcript, "{}", format!("! {}", self.stable(line)).trim_end()).unwrap();
        }
        match output.status.code().unwrap() {
            0 => {}
            code => writeln!(transcript, "= {code}").unwrap(),
        }
        transcript
    }

    /// Replaces the folder and the port, which vary between runs.
    fn stable(&self, line: &str) -> String {
        let line =
            line.replace(self.fake.address(), "127.0.0.1:7400").replace(self.dir.path().to_str().unwrap(), "/here");
        moments(&line)
    }
}

/// Replaces times that are relative to now with a placeholder. Fixed times, which are all in January 2026, are kept.
fn moments(line: &str) -> String {
    const LONG: usize = "2026-01-31T12:30:00.000Z".len();
    let is_moment = |text: &str| text.starts_with("20") && text.ends_with('Z') && text.as_bytes()[10] == b'T';
    let mut stable = line.to_owned();
    for at in 0..line.len() {
        if let Some(text) = line.get(at..at + LONG).filter(|text| is_moment(text) && !text.starts_with("2026-01-")) {
            stable = stable.replace(text, "A-MOMENT-OF-THE-LAST-DAYS");
        }
    }
    stable
}

/// Splits a command into words. Single quotes group words.
fn words(line: &str) -> Vec<String> {
    let quoted = line.split('\'').enumerate();
    let words = quoted.flat_map(|(number, part)| match number % 2 {
        0 => part.split_whitespace().map(str::to_owned).collect(),
        _ => vec![part.to_owned()],
    });
    words.collect()
}
