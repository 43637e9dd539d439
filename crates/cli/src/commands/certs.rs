//! `squall certs`: creates a certificate authority and issues certificates.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall_daemon::certs::{Authority, DAY, Identity, Issued, Request};
use squall_types::cluster::{MasterName, Role, UserName, WorkerName};

use crate::client::{Output, now};
use crate::error::CliError;
use crate::file::create;
use crate::output::{View, show};

/// Subcommands of `squall certs`.
#[derive(clap::Subcommand)]
pub enum CertsCommand {
    /// Create a certificate authority (CA): distribute ca.crt and keep ca.key secret
    Init {
        #[command(flatten)]
        place: CertDir,
        /// CA name
        #[arg(long, default_value = "Squall cluster authority")]
        name: String,
        /// Validity period in days
        #[arg(long, value_name = "DAYS", default_value_t = 3_650)]
        days: u32,
    },
    /// Issue a certificate and its private key
    #[command(subcommand)]
    Issue(IssueCommand),
    /// Make the masters refuse a node that has joined with a token
    Revoke {
        /// Node name
        name: String,
    },
}

/// The location of the certificate files.
#[derive(clap::Args)]
pub struct CertDir {
    /// Directory for the CA and issued certificates
    #[arg(long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
}

/// Subcommands of `squall certs issue`.
#[derive(clap::Subcommand)]
pub enum IssueCommand {
    /// Issue a master certificate
    Master {
        /// Master name
        #[arg(long)]
        name: MasterName,
        #[command(flatten)]
        daemon: DaemonCert,
    },
    /// Issue a worker certificate
    Worker {
        /// Worker name
        #[arg(long)]
        name: WorkerName,
        #[command(flatten)]
        daemon: DaemonCert,
    },
    /// Issue a client certificate for a user or tool
    User {
        /// User name
        #[arg(long)]
        name: UserName,
        /// Role to grant: read, operate or admin
        #[arg(long, default_value = "read")]
        role: Role,
        /// Validity period in days
        #[arg(long, value_name = "DAYS", default_value_t = 90)]
        days: u32,
        #[command(flatten)]
        place: CertDir,
    },
}

/// Options of a daemon's certificate.
#[derive(clap::Args)]
pub struct DaemonCert {
    /// Host name or IP address of the daemon; repeat for each one in use
    #[arg(long = "host", value_name = "HOST", required = true)]
    hosts: Vec<String>,
    /// Validity period in days
    #[arg(long, value_name = "DAYS", default_value_t = 365)]
    days: u32,
    #[command(flatten)]
    place: CertDir,
}

struct CertFiles {
    cert: PathBuf,
    key: PathBuf,
    subject: String,
}

impl View for CertFiles {
    fn text(&self, _: bool) -> String {
        format!("{}\n{}\n", self.cert.display(), self.key.display())
    }

    fn json(&self) -> Value {
        json!({ "cert": self.cert, "key": self.key, "identity": self.subject })
    }
}

/// Runs the subcommand.
pub fn run(command: &CertsCommand, output: Output) -> Result<ExitCode, CliError> {
    let made = match command {
        CertsCommand::Revoke { .. } => unreachable!("commands that need a cluster are dispatched separately"),
        CertsCommand::Init { place, name, days } => init(&place.dir, name, *days)?,
        CertsCommand::Issue(IssueCommand::Master { name, daemon }) => {
            issue_daemon(Identity::Master(name.clone()), daemon)?
        }
        CertsCommand::Issue(IssueCommand::Worker { name, daemon }) => {
            issue_daemon(Identity::Worker(name.clone()), daemon)?
        }
        CertsCommand::Issue(IssueCommand::User { name, role, days, place }) => {
            issue(Identity::User { name: name.clone(), role: *role }, Vec::new(), *days, &place.dir)?
        }
    };
    show(&made, output)?;
    Ok(ExitCode::SUCCESS)
}

fn good_for(days: u32) -> Duration {
    DAY.saturating_mul(days)
}

fn init(dir: &Path, name: &str, days: u32) -> Result<CertFiles, CliError> {
    std::fs::create_dir_all(dir).map_err(|source| CliError::File { what: "write", path: dir.to_owned(), source })?;
    let issued = Authority::generate(name, now(), good_for(days))?;
    let made = write(dir, "ca", &issued, name.to_owned())?;
    eprintln!(
        "keep {} off the cluster's machines: anyone who has it can issue trusted certificates",
        made.key.display()
    );
    Ok(made)
}

fn issue_daemon(identity: Identity, daemon: &DaemonCert) -> Result<CertFiles, CliError> {
    issue(identity, daemon.hosts.clone(), daemon.days, &daemon.place.dir)
}

fn issue(identity: Identity, hosts: Vec<String>, days: u32, dir: &Path) -> Result<CertFiles, CliError> {
    let name = identity.name().to_owned();
    let subject = identity.to_string();
    let request = Request { identity, hosts, now: now(), valid_for: good_for(days) };
    if let Some((cert, key)) = super::enroll::reissue(dir, &request)? {
        return Ok(CertFiles { cert, key, subject });
    }

    let read = |name: &str| {
        let path = dir.join(name);
        std::fs::read_to_string(&path).map_err(|source| CliError::File { what: "read", path, source })
    };
    let authority = Authority::from_pem(&read("ca.crt")?, &read("ca.key")?)?;
    let issued = authority.issue(&request)?;
    let files = write(dir, &name, &issued, subject)?;
    if authority.expires_at() < now().plus(good_for(days)) {
        eprintln!("warning: the CA expires at {}, before this certificate", authority.expires_at().utc());
    }
    Ok(files)
}

/// Writes both files, or neither.
fn write(dir: &Path, name: &str, issued: &Issued, subject: String) -> Result<CertFiles, CliError> {
    let made = CertFiles { cert: dir.join(format!("{name}.crt")), key: dir.join(format!("{name}.key")), subject };
    put(&made.cert, &issued.cert, false)?;
    if let Err(error) = put(&made.key, &issued.key, true) {
        let _ = std::fs::remove_file(&made.cert);
        return Err(error);
    }
    Ok(made)
}

fn put(path: &Path, text: &str, secret: bool) -> Result<(), CliError> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::AlreadyExists => CliError::CertExists(path.to_owned()),
        _ => CliError::File { what: "write", path: path.to_owned(), source },
    };
    create(path, secret)
        .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
        .map_err(failed)
}
