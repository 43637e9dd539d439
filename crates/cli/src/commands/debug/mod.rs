//! `squall debug bundle`: collects diagnostics into an archive and redacts secrets and rows.

mod archive;

use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use squall_daemon::redact::{self, Redaction};
use squall_proto::slot;

use self::archive::Archive;
use crate::client::{Settings, now};
use crate::error::CliError;
use crate::output::{View, show, size};

/// Subcommands of `squall debug`.
#[derive(clap::Subcommand)]
pub enum DebugCommand {
    /// Archive status, events, topologies, metrics, configuration and recent logs, with secrets redacted
    Bundle(BundleArgs),
}

/// Arguments of `squall debug bundle`.
#[derive(clap::Args)]
pub struct BundleArgs {
    /// Output file [default: squall-bundle-TIME.tar.gz]
    file: Option<PathBuf>,
    /// Include this configuration file
    #[arg(long, value_name = "FILE")]
    config: Vec<PathBuf>,
    /// Include the end of each log in this data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Vec<PathBuf>,
    /// Include `/metrics` from this address (plain HTTP)
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Vec<String>,
    /// Include the values of topology settings; only those that look secret are redacted
    #[arg(long)]
    include_settings: bool,
    /// Include text that may quote rows: the details of errors, if your role may see them, and the output of slots
    #[arg(long)]
    include_rows: bool,
}

/// The number of bytes to include from the end of each log.
const LOG: u64 = 256 << 10;
/// The maximum directory depth at which logs are found.
const MAX_DEPTH: usize = 5;
/// How long `/metrics` may take.
const METRICS: Duration = Duration::from_secs(3);

/// The commands to run, each with the name of its output file.
const COMMANDS: [(&str, &[&str]); 8] = [
    ("status.json", &["status"]),
    ("topologies.json", &["topologies"]),
    ("workers.json", &["workers"]),
    ("masters.json", &["masters"]),
    ("blobs.json", &["blobs"]),
    ("top.json", &["top", "--once"]),
    ("events.jsonl", &["events"]),
    ("doctor.json", &["doctor"]),
];

struct Bundle {
    file: PathBuf,
    bytes: u64,
    files: Vec<String>,
}

impl View for Bundle {
    fn text(&self, wide: bool) -> String {
        let listed: String = self.files.iter().filter(|_| wide).map(|file| format!("  {file}\n")).collect();
        let (file, files) = (self.file.display(), self.files.len());
        format!(
            "wrote {file}: {files} files, {}; likely secrets were redacted, but review the bundle before sharing it\n{listed}",
            size(self.bytes)
        )
    }

    fn json(&self) -> Value {
        json!({ "file": self.file, "bytes": self.bytes, "files": self.files })
    }
}

/// Runs the subcommand.
pub fn run(command: &DebugCommand, settings: &Settings) -> Result<ExitCode, CliError> {
    let DebugCommand::Bundle(args) = command;
    let at = now();
    let stamp = at.utc().to_string().replace([':', '.'], "-");
    let name = format!("squall-bundle-{stamp}");
    let file = args.file.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let failed = |source| CliError::File { what: "write", path: file.clone(), source };
    let out = private(&file)?;
    let mut files = Vec::new();
    let mut archive = Archive::new(out, name, at.get() / 1_000);
    let collecting = Settings { hides_rows: !args.include_rows, ..settings.clone() };
    for (name, text) in collect_files(args, &collecting) {
        archive.add(&name, redact::text(&text).as_bytes()).map_err(failed)?;
        files.push(name);
    }
    let out = archive.end().map_err(failed)?;
    let bytes = out.metadata().map_err(failed)?.len();
    show(&Bundle { file, bytes, files }, settings.output)?;
    Ok(ExitCode::SUCCESS)
}

/// Creates a file that only its owner can read.
fn private(path: &Path) -> Result<std::fs::File, CliError> {
    match crate::file::create(path, true) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Err(CliError::Exists(path.to_owned())),
        opened => opened.map_err(|source| CliError::File { what: "write", path: path.to_owned(), source }),
    }
}

/// Collects file names and contents, before redaction. An item that is unavailable holds the error instead.
fn collect_files(args: &BundleArgs, settings: &Settings) -> Vec<(String, String)> {
    let mut files = vec![("about.json".to_owned(), about(settings))];
    for (name, command) in COMMANDS {
        files.push((format!("cluster/{name}"), capture(settings, command)));
    }
    for topology in topologies(&files) {
        let described = capture(settings, &["describe", &topology]);
        let described = if args.include_settings { described } else { without_values(&described) };
        files.push((format!("cluster/topologies/{topology}.json"), described));
        files.push((format!("cluster/topologies/{topology}.why.json"), capture(settings, &["why", &topology])));
    }
    for path in &args.config {
        let text = std::fs::read_to_string(path).unwrap_or_else(|error| format!("cannot read the file: {error}"));
        files.push((format!("configs/{}", flat(path)), text));
    }
    for folder in &args.data_dir {
        let mut logs = Vec::new();
        find_logs(folder, MAX_DEPTH, &mut logs);
        logs.retain(|path| args.include_rows || !is_slot_output(path));
        logs.sort();
        for path in logs {
            let text = end_of(&path).unwrap_or_else(|error| format!("cannot read the log: {error}"));
            files.push((format!("logs/{}", flat(&path)), text));
        }
    }
    for address in &args.metrics {
        let text = metrics(address).unwrap_or_else(|error| format!("cannot fetch metrics: {error}"));
        files.push((format!("metrics/{}.txt", address.replace(':', "_")), text));
    }
    files
}

fn about(settings: &Settings) -> String {
    let system = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    let connect: Vec<_> = settings.connect.iter().map(ToString::to_string).collect();
    let about = json!({
        "release": env!("CARGO_PKG_VERSION"), "at": now().utc().to_string(), "connect": connect, "tls": settings.ca.is_some(),
        "cores": std::thread::available_parallelism().map_or(0, std::num::NonZero::get),
        "os": std::env::consts::OS, "arch": std::env::consts::ARCH, "kernel": system("/proc/sys/kernel/osrelease"),
        "load": system("/proc/loadavg"), "pressure_cpu": system("/proc/pressure/cpu"), "pressure_io": system("/proc/pressure/io"),
    });
    format!("{about:#}\n")
}

/// Runs a command with JSON output and returns its stdout followed by its stderr.
fn capture(settings: &Settings, args: &[&str]) -> String {
    let Ok(program) = std::env::current_exe() else { return String::new() };
    let connect: Vec<_> = settings.connect.iter().map(ToString::to_string).collect();
    let mut command = Command::new(program);
    command.args(["-o", "json", "--connect", &connect.join(",")]).args(args).stdin(Stdio::null());
    if settings.hides_rows {
        command.env(Settings::HIDE_ROWS, "1");
    }
    // The token is not an argument, because other users can see those.
    if let Some(token) = &settings.token {
        command.env("SQUALL_TOKEN", token);
    }
    // The command finds an embedded certificate in the same settings file.
    if let Some(ca) = settings.ca.as_ref().and_then(|ca| ca.file()) {
        command.arg("--ca").arg(ca);
    }
    if let Some((cert, key)) = &settings.pair {
        command.arg("--cert").arg(cert).arg("--key").arg(key);
    }
    match command.output() {
        Ok(output) => {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            text(&output.stdout) + &text(&output.stderr)
        }
        Err(error) => format!("cannot run the command: {error}"),
    }
}

/// Splits a command's output into its JSON and the messages that follow.
fn leading_json(output: &str) -> Option<(Value, &str)> {
    let mut values = serde_json::Deserializer::from_str(output).into_iter::<Value>();
    Some((values.next()?.ok()?, &output[values.byte_offset()..]))
}

/// Removes the values of all settings from the output of `describe`.
fn without_values(output: &str) -> String {
    let Some((mut topology, messages)) = leading_json(output) else {
        // Keep an error message, but drop truncated JSON, which cannot be redacted and could hold any value.
        return if output.starts_with('{') { "the output of `squall describe` is incomplete\n" } else { output }.into();
    };
    topology.get_mut("description").into_iter().for_each(|it| Redaction::AllValues.description(it));
    topology.get_mut("config").into_iter().for_each(|it| Redaction::AllValues.config(it));
    format!("{topology:#}{messages}")
}

fn topologies(files: &[(String, String)]) -> Vec<String> {
    let listed = files.iter().find(|(name, _)| name == "cluster/topologies.json").map(|(_, text)| text.as_str());
    let listed: Value = leading_json(listed.unwrap_or_default()).unwrap_or_default().0;
    let names = listed["topologies"].as_array().into_iter().flatten();
    names.filter_map(|it| it["name"].as_str().map(str::to_owned)).collect()
}

/// Converts a path to a single file name.
fn flat(path: &Path) -> String {
    path.display().to_string().trim_start_matches('/').replace('/', "_")
}

fn find_logs(folder: &Path, deep: usize, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let kind = entry.file_type();
        if deep > 0 && kind.as_ref().is_ok_and(std::fs::FileType::is_dir) {
            find_logs(&path, deep - 1, found);
        } else if kind.is_ok_and(|kind| kind.is_file()) && path.extension().is_some_and(|it| it == "log") {
            found.push(path);
        }
    }
}

/// Returns `true` for a slot's stdout or stderr, which may quote rows.
fn is_slot_output(path: &Path) -> bool {
    path.ends_with(slot::STDOUT) || path.ends_with(slot::STDERR)
}

fn end_of(path: &Path) -> std::io::Result<String> {
    let mut file = std::fs::File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG)))?;
    let mut bytes = Vec::new();
    file.take(LOG).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    // Drop a truncated first line. It could hold a secret whose key was cut off, which would escape redaction.
    Ok(if length > LOG { text.split_once('\n').map_or_else(String::new, |(_, rest)| rest.to_owned()) } else { text })
}

/// Fetches `/metrics`.
fn metrics(address: &str) -> std::io::Result<String> {
    const MOST: u64 = 16 << 20;
    let nowhere = || std::io::Error::other("the address does not resolve");
    let to = address.to_socket_addrs()?.next().ok_or_else(nowhere)?;
    let mut stream = TcpStream::connect_timeout(&to, METRICS)?;
    stream.set_read_timeout(Some(METRICS))?;
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut text = Vec::new();
    stream.take(MOST).read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}
