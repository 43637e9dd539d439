//! Prints the line that announces that a daemon or cluster is ready.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde_json::{Value, json};
use squall_daemon::config::HostPort;

use crate::client::Output;
use crate::error::CliError;
use crate::output::write;

/// A running daemon, in this process or in a child process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ready {
    pub role: &'static str,
    pub name: String,
    pub pid: u32,
    pub grpc: String,
    pub http: Option<String>,
    /// The URL of a master's dashboard.
    pub dashboard: Option<String>,
    /// The address at which a master serves results over PostgreSQL's protocol.
    pub postgres: Option<SocketAddr>,
    pub data_dir: PathBuf,
}

impl Ready {
    pub(super) fn json(&self) -> Value {
        let Self { role, name, pid, grpc, http, dashboard, postgres, data_dir } = self;
        json!({
            "role": role, "name": name, "pid": pid, "grpc": grpc, "http": http, "dashboard": dashboard,
            "postgres": postgres, "data_dir": data_dir,
        })
    }

    /// Replaces a wildcard address with the advertised one, which the certificate covers.
    pub(super) fn reached_at(mut self, advertised: Option<&HostPort>) -> Self {
        let is_anywhere = self.grpc.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_unspecified());
        if let Some(advertised) = advertised.filter(|_| is_anywhere) {
            self.grpc = advertised.to_string();
        }
        self
    }

    /// Prints the announcement. A parent process can wait for this line.
    pub(super) fn announce(&self, output: Output) -> Result<(), CliError> {
        match output {
            Output::Json => write(&format!("{}\n", self.json())),
            Output::Table | Output::Wide => {
                let Self { role, name, grpc, data_dir, .. } = self;
                write(&format!("{role} {name} is up at {grpc}, data in {}\n", data_dir.display()))
            }
        }
    }
}

/// Announces that a node with TLS is ready. A command needs a CA and credentials, which this machine may lack.
pub(super) fn announce_secured(
    processes: &[Ready],
    data_dir: &std::path::Path,
    output: Output,
) -> Result<(), CliError> {
    if output == Output::Json {
        return announce(processes, data_dir, output);
    }

    let first = &processes[0];
    let mut text = format!("squall is up: a master and a worker on this machine, data in {}\n", data_dir.display());
    if let Some(url) = &first.dashboard {
        text += &format!("dashboard: {url}\n");
    }
    if let Some(address) = first.postgres {
        text +=
            &format!("results: PostgreSQL clients connect to port {}, with a token as the password\n", address.port());
    }
    write(&text)
}

/// Announces that a whole cluster is ready.
pub(super) fn announce(processes: &[Ready], data_dir: &std::path::Path, output: Output) -> Result<(), CliError> {
    let first = &processes[0];
    let masters: Vec<_> = processes.iter().filter(|it| it.role == "master").map(|it| it.grpc.as_str()).collect();
    let connect = masters.join(",");
    match output {
        Output::Json => {
            let mut pids: Vec<_> = processes.iter().map(|it| it.pid).collect();
            pids.dedup();
            let all: Vec<_> = processes.iter().map(Ready::json).collect();
            let line = json!({
                "connect": connect, "name": first.name, "grpc": first.grpc, "http": first.http, "data_dir": data_dir, "pids": pids,
                "processes": all, "dashboard": first.dashboard, "postgres": first.postgres,
            });
            write(&format!("{line}\n"))
        }
        Output::Table | Output::Wide => write(&format!(
            "squall is up: {} master(s) and {} worker(s) on this machine, data in {}; check it with `squall --connect {connect} status`\n{}{}",
            masters.len(),
            processes.len() - masters.len(),
            data_dir.display(),
            first.dashboard.as_ref().map_or_default(|url| format!("dashboard: {url}\n")),
            first.postgres.map_or_default(|it| format!("results: psql -h {} -p {}\n", it.ip(), it.port())),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_address_is_never_announced() {
        let reached = |grpc: &str| {
            let (name, grpc, data_dir) = (String::new(), grpc.to_owned(), PathBuf::new());
            let ready =
                Ready { role: "master", name, pid: 1, grpc, http: None, dashboard: None, postgres: None, data_dir };
            ready.reached_at(Some(&"node-1:7400".parse().unwrap())).grpc
        };
        assert_eq!(["0.0.0.0:7400", "127.0.0.1:7400"].map(reached), ["node-1:7400", "127.0.0.1:7400"]);
    }
}
