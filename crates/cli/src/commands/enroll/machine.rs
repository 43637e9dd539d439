//! Works out a new node's name, addresses and slot user.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use squall_daemon::config::HostPort;
use squall_types::Code;
use squall_types::cluster::WorkerName;

use super::interfaces;
use crate::error::CliError;

/// The distance from the master's port to the worker's. Each daemon serves HTTP on its next port.
pub(super) const WORKER_OFFSET: u16 = 100;
/// The masters refuse a worker with more than 64 tags, and the worker adds some for its platform.
const MAX_TAGS: usize = 48;

/// The flags that describe a new node.
#[derive(Clone, clap::Args)]
pub(super) struct MachineArgs {
    /// Folder for the node's configuration, keys and data [default: /var/lib/squall/node for root]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Name of the node [default: the machine's host name]
    #[arg(long)]
    name: Option<WorkerName>,
    /// DNS name or IP address at which the other nodes reach this one [default: detected]
    #[arg(long)]
    host: Option<String>,
    /// Port of the master; the dashboard uses PORT+1, and the worker PORT+100 and PORT+101
    #[arg(long, default_value_t = 7400, value_parser = clap::value_parser!(u16).range(1..65_000))]
    port: u16,
    /// User that runs the pipelines [default: nobody, if this command runs as root]
    #[arg(long, value_name = "USER")]
    run_as: Option<String>,
    /// Tag that components can require for placement, such as gpu; may be repeated
    #[arg(long = "tag", value_name = "TAG", value_delimiter = ',', value_parser = label)]
    tags: Vec<String>,
    /// Failure zone of the machine, such as a rack; executors are spread across zones
    #[arg(long, value_parser = label)]
    zone: Option<String>,
}

fn label(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=128).contains(&text.len()) && !text.contains(|it: char| it.is_whitespace() || it.is_control());
    if is_valid { Ok(text.to_owned()) } else { Err("expected 1 to 128 bytes without spaces") }
}

/// A new node's settings.
pub(super) struct Machine {
    pub name: WorkerName,
    pub host: String,
    pub listen: IpAddr,
    pub port: u16,
    pub run_as: Option<String>,
    pub tags: Vec<String>,
    pub zone: Option<String>,
}

pub(super) fn unusable(what: impl Into<String>, next: impl Into<String>) -> CliError {
    CliError::Unusable { code: Code::new(7022), what: what.into(), next: next.into() }
}

impl MachineArgs {
    /// Fills in the defaults. `own_address` is this machine's address on the way to the masters, if it is known.
    pub(super) fn resolve(&self, folder: &Path, own_address: Option<IpAddr>) -> Result<Machine, CliError> {
        let host_name = host_name();
        let name = self.name.clone().or_else(|| host_name.parse().ok());
        let name = name.ok_or_else(|| unusable("this machine's host name cannot name a node", "pass --name"))?;

        let detected = || own_address.or_else(|| addresses(&host_name).find(|ip| ip.is_ipv4() && !ip.is_loopback()));
        let host = match self.host.clone().or_else(|| Some(detected()?.to_string())) {
            Some(host) => host,
            // Debian maps the host name to a loopback address.
            None => only_address(&interfaces::own_addresses())?.to_string(),
        };

        // A name can point to loopback on its own machine, and an address can belong to a router.
        let listen = match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() => {
                return Err(unusable(format!("no node can connect to {ip}"), "pass this machine's address as --host"));
            }
            Ok(ip) if TcpListener::bind((ip, 0)).is_ok() => ip,
            Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            Err(_) if host == "localhost" => Ipv4Addr::LOCALHOST.into(),
            Ok(IpAddr::V4(_)) | Err(_) => Ipv4Addr::UNSPECIFIED.into(),
        };

        let run_as = self.run_as.clone().or_else(|| default_user(folder));
        let machine =
            Machine { name, host, listen, port: self.port, run_as, tags: self.tags.clone(), zone: self.zone.clone() };
        machine.check()?;
        Ok(machine)
    }
}

impl Machine {
    /// Returns the address at which others reach the port at this distance from the master's.
    pub(super) fn advertised(&self, offset: u16) -> String {
        let port = self.port + offset;
        self.host.parse().map_or_else(|_| format!("{}:{port}", self.host), |ip| SocketAddr::new(ip, port).to_string())
    }

    pub(super) fn listening(&self, offset: u16) -> String {
        SocketAddr::new(self.listen, self.port + offset).to_string()
    }

    /// Finds the mistakes that would otherwise show only after a token is used up.
    fn check(&self) -> Result<(), CliError> {
        if self.tags.len() > MAX_TAGS {
            return Err(unusable(format!("a node can have at most {MAX_TAGS} tags"), "pass fewer with --tag"));
        }

        if let Some(Err(error)) = self.run_as.as_deref().map(squall_worker::check_slot_user) {
            return Err(unusable(error.to_string(), "pass another user as --run-as, or leave the flag out"));
        }

        let invalid =
            |_| unusable(format!("{:?} is not a host", self.host), "pass a DNS name or an IP address, without a port");
        self.advertised(0).parse::<HostPort>().map_err(invalid)?;

        for address in [0, 1, squall_master::config::RESULTS_OFFSET, WORKER_OFFSET, WORKER_OFFSET + 1]
            .map(|offset| self.listening(offset))
        {
            let taken = |error| unusable(format!("cannot listen on {address}: {error}"), "pass another --port");
            TcpListener::bind(&address).map_err(taken)?;
        }
        Ok(())
    }
}

fn only_address(addresses: &BTreeSet<IpAddr>) -> Result<IpAddr, CliError> {
    let cause = match Vec::from_iter(addresses)[..] {
        [address] => return Ok(*address),
        [] => "cannot detect this machine's address".to_owned(),
        _ => {
            let listed: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            format!("this machine has several addresses: {}", listed.join(", "))
        }
    };
    Err(unusable(cause, "pass --host with the address that other nodes reach"))
}

fn host_name() -> String {
    let printed = || {
        let output = std::process::Command::new("uname").arg("-n").output();
        output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| printed()).unwrap_or_default().trim().to_owned()
}

fn addresses(host: &str) -> impl Iterator<Item = IpAddr> + use<> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip())
}

/// Returns the user for slots, if this process can switch users and that user can reach the node's folder.
fn default_user(folder: &Path) -> Option<String> {
    let is_open = |path: &Path| path.metadata().map_or(true, |found| found.mode() & 0o001 != 0);
    if rustix::process::geteuid().is_root() && folder.ancestors().all(is_open) {
        return Some("nobody".to_owned());
    }

    eprintln!(
        "warning: pipelines will run as this user, and can read the node's keys, including a master's; to prevent \
         that, set up the node as root, in a --dir that other users can enter"
    );
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_chosen_only_if_there_is_no_other() {
        let choose = |texts: &[&str]| {
            let addresses = texts.iter().map(|text| text.parse().unwrap()).collect();
            only_address(&addresses).map_or_else(|error| error.to_string(), |address| address.to_string())
        };

        assert_eq!(choose(&["192.0.2.7"]), "192.0.2.7");
        assert_eq!(choose(&["192.0.2.7", "192.0.2.8"]), "this machine has several addresses: 192.0.2.7, 192.0.2.8");
        assert_eq!(choose(&[]), "cannot detect this machine's address");
    }
}
