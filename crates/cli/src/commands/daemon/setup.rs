//! Prepares a daemon process: configuration, certificates, logging and the async runtime.

use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use squall_daemon::certs::{CertificateIssue, Material};
use squall_daemon::config::{self, Configured, HostPort, Layers, Log, LogFormat, LogLevel, Tls};
use tracing_subscriber::filter::LevelFilter;

use super::args::DaemonArgs;
use crate::client::now;
use crate::error::CliError;

/// Time allowed for remaining tasks to finish after the daemon stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(200);

/// Returns the default data directory for a kind of daemon.
pub fn data_dir(kind: &str) -> Option<PathBuf> {
    config::default_data_dir(kind, rustix::process::geteuid().is_root(), |name| std::env::var(name).ok())
}

/// Reads a configuration file.
pub fn read(path: &Path) -> Result<String, CliError> {
    let unreadable = |source| config::ConfigError::Unreadable { path: path.to_owned(), source };
    crate::file::read_settings(path).map_err(|source| CliError::Config(unreadable(source).into()))
}

/// Collects a daemon's configuration file, environment and flags.
pub fn layers<C: Configured>(args: &DaemonArgs<C>) -> Result<Layers, CliError> {
    let file = args.file.as_ref().map(|path| Ok::<_, CliError>((path.clone(), read(path)?))).transpose()?;
    Ok(Layers { file, environment: std::env::vars().collect(), flags: args.flags.clone() })
}

/// Returns configuration layers that contain only a file, and the variable `HOME` for expanding `~`.
pub fn file_layers(path: PathBuf, text: String) -> Layers {
    let home = std::env::var("HOME").map(|home| ("HOME".to_owned(), home));
    Layers { file: Some((path, text)), environment: home.into_iter().collect(), flags: Vec::new() }
}

/// Loads a daemon's configuration and prints its warnings.
pub fn load<C: Configured>(args: &DaemonArgs<C>) -> Result<C, CliError> {
    let config = config::load::<C>(&layers(args)?, data_dir(C::ROLE))?.config;
    for warning in config.warnings() {
        eprintln!("warning: {warning}");
    }
    Ok(config)
}

/// A daemon's configuration that names a certificate.
pub trait Certified: Configured {
    /// Loads the certificate as the daemon does at startup, and returns its expiry warnings.
    ///
    /// # Errors
    /// Fails if it is unreadable, does not match its key or is not currently valid.
    fn certificate(&self) -> Result<Vec<CertificateIssue>, CliError>;
}

pub(super) fn certificate(
    tls: &Tls,
    role: &'static str,
    advertise: Option<&HostPort>,
    listen: SocketAddr,
) -> Result<Vec<CertificateIssue>, CliError> {
    let Some(files) = tls.files() else { return Ok(Vec::new()) };
    let material = Material::read(&files, now(), role)?;
    let host = advertise.map(|it| it.host().to_owned());
    // With a wildcard `listen` and no `advertise`, the host is known only at startup.
    let host = host.or_else(|| (!listen.ip().is_unspecified()).then(|| listen.ip().to_string()));
    host.iter().try_for_each(|host| material.is_for(host, &files.cert))?;
    Ok(material.expiry().issues(now(), tls.warn_before()))
}

/// Runs a daemon to completion on a multi-threaded runtime.
pub(super) fn on_threads(work: impl Future<Output = Result<ExitCode, CliError>>) -> Result<ExitCode, CliError> {
    allow_files();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|source| CliError::System { what: "start the async runtime", source })?;
    let ended = runtime.block_on(work);
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    ended
}

/// Raises the open file limit to its maximum, because every worker and client needs a connection.
fn allow_files() {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, files) {
        tracing::warn!("cannot raise the open file limit: {error}");
    }
}

/// Sends the process's log to stderr.
pub fn log(log: &Log) {
    let level = match log.level {
        LogLevel::Off => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    let format = tracing_subscriber::fmt().with_writer(std::io::stderr).with_max_level(level);
    // Drop the logger's own errors. They would also go to stderr, and would stop the daemon if its disk is full.
    let format = format.log_internal_errors(false);
    // This cannot fail, because nothing else installs a subscriber in this process.
    let _ = match log.format {
        LogFormat::Text => tracing::subscriber::set_global_default(format.with_ansi(false).finish()),
        LogFormat::Json => tracing::subscriber::set_global_default(format.json().flatten_event(true).finish()),
    };
}
