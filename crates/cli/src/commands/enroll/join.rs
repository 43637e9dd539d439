//! `squall join`: adds this machine to a cluster that `squall init` has created.

use std::net::{IpAddr, TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use squall_daemon::certs::{self, DefaultTimeProvider, JoinSecret, Material};
use squall_daemon::config::HostPort;
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::nodes_client::NodesClient;

use super::folder::{AUTHORITY_KEY, CA, Folder, NODE_CONFIG};
use super::machine::{MachineArgs, unusable};
use super::run;
use super::service::ServiceArgs;
use crate::client::{Client, Output, now, on_runtime};
use crate::commands::daemon::node_config;
use crate::error::CliError;
use crate::{file, prompt};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of `squall join`.
#[derive(clap::Args)]
pub struct JoinArgs {
    /// Address of any master
    #[arg(value_name = "HOST:PORT")]
    master: HostPort,
    /// Read the join token from this file instead of standard input
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    machine: MachineArgs,
    #[command(flatten)]
    service: ServiceArgs,
}

/// Sets up the node unless that has been done, and runs it or starts its service.
pub fn join(args: &JoinArgs, output: Output) -> Result<ExitCode, CliError> {
    let folder = Folder::of(args.machine.dir.as_deref())?;
    let units = args.service.prepare(&folder, None)?;
    if folder.is_set_up() {
        eprintln!(
            "{} is already set up, so its node starts with the settings there; to join again, pass an empty --dir",
            folder.root().display()
        );
    } else {
        on_runtime(set_up(&folder, args))?;
        eprintln!("joined the cluster; `squall nodes` lists this node, on a machine with the first node's client.toml");
    }

    let Some(units) = units else { return run::in_foreground(&folder, output, become_member) };
    units.start()?;
    run::beside_service(&folder, become_member)?;
    Ok(ExitCode::SUCCESS)
}

async fn set_up(folder: &Folder, args: &JoinArgs) -> Result<(), CliError> {
    let text = args.token_file.as_deref().map_or_else(|| prompt::read_secret("join token"), file::read_text)?;
    let next = "create one with `squall nodes add`, and pass it on standard input or with --token-file";
    let token = JoinSecret::parse(&text).ok_or_else(|| unusable("the input is not a whole join token", next))?;

    // The token is sent only to a master that the pinned authority vouches for.
    let mut stranger = Client::of_node(vec![args.master.clone()], certs::Client::unverified());
    let call = |link| async move { NodesClient::new(link).authority(v1::AuthorityRequest {}).await };
    let authority = stranger.ask(call).await?.certificate;
    if !token.pins(&authority) {
        let cause = format!("{} does not belong to the cluster that issued this token", args.master);
        return Err(unusable(cause, "check the address; the token was not sent"));
    }

    let machine = args.machine.resolve(folder.root(), own_address(&args.master))?;
    folder.create()?;
    folder.write(CA, &authority)?;

    let tls = certs::Client::with_authority(&folder.path(CA), Arc::new(DefaultTimeProvider))?;
    let request = &v1::JoinRequest {
        token: token.reveal(),
        name: machine.name.to_string(),
        host: machine.host.clone(),
        worker_key: folder.public_key("worker")?,
        master_key: folder.public_key("master")?,
    };
    let call = |link| async move { NodesClient::new(link).join(request.clone()).await };
    let joined = Client::of_node(vec![args.master.clone()], tls).change(call).await?;

    let has_master = !joined.authority_key.is_empty();
    let mut masters = joined.masters;
    if has_master {
        folder.write(AUTHORITY_KEY, &joined.authority_key)?;
        folder.sign_certificates(&machine)?;
        masters.retain(|address| *address != machine.advertised(0));
        masters.push(machine.advertised(0));
    } else {
        folder.write("worker.crt", &joined.worker_certificate)?;
    }

    folder.write_client_settings(&masters, None)?;
    folder.write_config(&machine, &masters, has_master)
}

/// Returns this machine's address on the way to a master.
fn own_address(master: &HostPort) -> Option<IpAddr> {
    let mut addresses = (master.host(), master.port()).to_socket_addrs().ok()?;
    let stream = addresses.find_map(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).ok())?;
    Some(stream.local_addr().ok()?.ip())
}

/// Asks the other masters to add this node's master, with the authority of its certificate.
async fn become_member(folder: &Folder) -> Result<(), CliError> {
    let config = node_config(&folder.path(NODE_CONFIG))?.master.config;
    let own = config.advertised(config.listen);
    let others: Vec<_> = config.masters.iter().filter(|address| **address != own).cloned().collect();
    let files = config.tls_files().filter(|_| !others.is_empty());
    let files =
        files.ok_or_else(|| unusable("the node lists no other master, or lacks TLS", "start it with `squall init`"))?;

    let material = Material::read(&files, now(), "master")?;
    let mut client = Client::of_node(others, certs::Client::with_certificate(&material, Arc::new(DefaultTimeProvider)));
    let listed =
        client.ask(|link| async move { ClusterClient::new(link).masters(v1::MastersRequest {}).await }).await?;
    if listed.masters.iter().any(|master| master.name == material.identity().name()) {
        return Ok(());
    }

    let request = &v1::AddMasterRequest { mutation: Client::mutation()?, address: own.to_string() };
    client.change(|link| async move { ClusterClient::new(link).add_master(request.clone()).await }).await.map(drop)
}
