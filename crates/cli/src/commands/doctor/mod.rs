//! `squall doctor`: checks this machine and its connection to the masters.

mod findings;
mod measure;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use squall_daemon::config::HostPort;
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;

use self::findings::{Finding, Grade};
use self::measure::Targets;
use super::config::Role;
use super::daemon::{Certified, DaemonArgs, data_dir, load, node_config};
use crate::client::{Client, Settings, now};
use crate::error::{CliError, Diagnostic, Exit};
use crate::output::{Table, View, show};

/// How long one master may take to answer.
const WITHIN: Duration = Duration::from_secs(3);

/// Arguments of `squall doctor`.
#[derive(clap::Args)]
pub struct DoctorArgs {
    /// Also check the ports and directories in this daemon configuration
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Type of daemon that the file configures
    #[arg(long, value_enum, default_value_t = Role::Master, requires = "config")]
    role: Role,
    /// Do not contact the masters
    #[arg(long)]
    offline: bool,
    /// Exit with 6 if any check is amber, or 7 if any is red
    #[arg(long)]
    check: bool,
}

/// The results of all checks.
struct Findings(Vec<Finding>);

const fn grade_label(grade: Grade) -> &'static str {
    match grade {
        Grade::Green => "green",
        Grade::Amber => "amber",
        Grade::Red => "red",
    }
}

impl View for Findings {
    fn text(&self, _: bool) -> String {
        let mut table = Table::new(["", "CHECK", "RESULT"]);
        for it in &self.0 {
            table.row([grade_label(it.grade).to_owned(), it.what.clone(), it.found.clone()]);
        }
        let wrong = self.0.iter().filter(|it| it.grade > Grade::Green);
        let next: String =
            wrong.map(|it| format!("{}: {}\n  next: {}\n", grade_label(it.grade), it.what, it.next)).collect();
        table.text("no checks were run") + &next
    }

    fn json(&self) -> Value {
        let finding = |it: &Finding| json!({ "health": grade_label(it.grade), "what": it.what, "found": it.found, "next_step": it.next });
        json!({ "findings": self.0.iter().map(finding).collect::<Vec<_>>() })
    }
}

/// Runs `squall doctor`.
pub async fn run(args: &DoctorArgs, settings: &Settings) -> Result<ExitCode, CliError> {
    let found = examine(args, settings).await?;
    let worst = found.iter().map(|it| it.grade).max();
    show(&Findings(found), settings.output)?;
    Ok(match worst {
        Some(Grade::Amber) if args.check => Exit::Amber.into(),
        Some(Grade::Red) if args.check => Exit::Red.into(),
        _ => ExitCode::SUCCESS,
    })
}

/// Checks this machine and its connection to the configured masters.
async fn examine(args: &DoctorArgs, settings: &Settings) -> Result<Vec<Finding>, CliError> {
    let (places, certificates) = configured(args)?;
    let mut found = measure::machine(&places);
    found.extend(certificates);
    if !args.offline {
        // Explicit client settings override the daemon's configuration.
        let masters = if settings.named || places.masters.is_empty() { &settings.connect } else { &places.masters };
        for master in masters {
            found.extend(ask(master, settings).await);
        }
    }
    Ok(found)
}

/// Returns the targets that a daemon's configuration names, and the findings about its certificates.
fn configured(args: &DoctorArgs) -> Result<(Targets, Vec<Finding>), CliError> {
    let Some(file) = args.config.clone() else {
        let data_dirs = data_dir("master").into_iter().filter(|it| it.is_dir()).collect();
        return Ok((Targets { data_dirs, has_slots: true, ..Targets::default() }, Vec::new()));
    };
    let listens = |role: &str, listen, http: Option<std::net::SocketAddr>| {
        let named = |setting: &str| format!("{role}'s {setting}");
        [Some((named("listen"), listen)), http.map(|http| (named("http.listen"), http))].into_iter().flatten()
    };
    let of_master = |config: &squall_master::config::MasterConfig| {
        let results = config.results.listen.map(|address| ("master's results.listen".to_owned(), address));
        listens("master", config.listen, config.http.listen).chain(results)
    };
    Ok(match args.role {
        Role::Master => {
            let config = load(&DaemonArgs::<squall_master::config::MasterConfig>::of_file(file))?;
            let listens = of_master(&config).collect();
            let (data_dirs, masters) = (vec![config.data_dir.clone()], config.masters.clone());
            (Targets { listens, data_dirs, masters, has_slots: false }, vec![certificate(&config)])
        }
        Role::Worker => {
            let config = load(&DaemonArgs::<squall_worker::config::WorkerConfig>::of_file(file))?;
            let listens = listens("worker", config.listen, config.http.listen).collect();
            let (data_dirs, masters) = (vec![config.data_dir.clone()], config.masters.clone());
            (Targets { listens, data_dirs, masters, has_slots: true }, vec![certificate(&config)])
        }
        Role::Node => {
            let node_config = node_config(&file)?;
            let (master, worker) = (node_config.master.config, node_config.worker.config);
            let certificates = vec![certificate(&master), certificate(&worker)];
            let listens = of_master(&master).chain(listens("worker", worker.listen, worker.http.listen)).collect();
            let (data_dirs, masters) = (vec![master.data_dir, worker.data_dir], master.masters);
            (Targets { listens, data_dirs, masters, has_slots: true }, certificates)
        }
    })
}

fn certificate<C: Certified>(config: &C) -> Finding {
    let checked = config.certificate();
    if let Some(issue) = checked.iter().flatten().next() {
        return Finding::wrong(
            Grade::Amber,
            format!("{}'s certificate", C::ROLE),
            issue.cause.clone(),
            issue.next_step,
        );
    }
    let wrong = checked.err().and_then(|error| error.diagnostics().into_iter().next());
    findings::certificate(C::ROLE, wrong.map(|diagnostic| (found(&diagnostic), diagnostic.next)))
}

/// Formats an error and its causes as one line.
fn found(diagnostic: &Diagnostic) -> String {
    let causes = diagnostic.causes.iter().map(|cause| format!(": {cause}")).collect::<String>();
    format!("{}{causes}", diagnostic.what)
}

/// Checks one master's status and clock.
async fn ask(master: &HostPort, settings: &Settings) -> Vec<Finding> {
    let alone = Settings { connect: vec![master.clone()], timeout: WITHIN.min(settings.timeout), ..settings.clone() };
    let name = master.to_string();
    let unreachable_finding = |error: &CliError| {
        let diagnostic = error.diagnostics().into_iter().next();
        let (found, next) =
            diagnostic.map_or_else(Default::default, |diagnostic| (found(&diagnostic), diagnostic.next));
        // Other masters may be reachable, so the advice is only about this master.
        let is_silent = matches!(error, CliError::NoMaster { .. });
        let next = if is_silent {
            "start the master; if it is running, check firewalls and its `listen` setting"
        } else {
            &next
        };
        vec![Finding::wrong(Grade::Red, format!("master {name}"), found, next)]
    };
    let mut client = match Client::new(&alone) {
        Ok(client) => client,
        Err(error) => return unreachable_finding(&error),
    };
    let call = |link| async move { ClusterClient::new(link).status(v1::StatusRequest {}).await };
    // The first call opens the connection, so that the second measures only the round trip.
    if let Err(error) = client.ask(call).await {
        return unreachable_finding(&error);
    }
    let (before, started) = (now().get(), Instant::now());
    match client.ask(call).await {
        Ok(status) => {
            let round = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
            let ours = before.saturating_add(round / 2);
            let offset = i64::try_from(status.now_ms).unwrap_or(i64::MAX).saturating_sub_unsigned(ours);
            vec![
                findings::clock(&name, offset, round),
                findings::release(&name, &status.release, env!("CARGO_PKG_VERSION")),
            ]
        }
        Err(error) => unreachable_finding(&error),
    }
}
