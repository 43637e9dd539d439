//! `squall node`: runs a master and a worker in one process from one configuration file.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use squall_daemon::config::{self, Configured, Effective, Layers};
use squall_daemon::http::Readiness;
use squall_master::config::MasterConfig;
use squall_worker::config::WorkerConfig;

use super::args::DaemonArgs;
use super::hangup::reload_on_hangup;
use super::setup::{log, on_threads, read};
use super::{lifecycle, ready};
use crate::client::{Output, now};
use crate::error::CliError;
use crate::shutdown::Stop;

/// The master and worker configurations of a node.
pub struct NodeConfig {
    /// The master's configuration.
    pub master: Effective<MasterConfig>,
    /// The worker's configuration.
    pub worker: Effective<WorkerConfig>,
}

/// Loads both roles' configurations from a file.
///
/// # Errors
/// Returns all errors of the first role that has any.
pub fn node_config(path: &Path) -> Result<NodeConfig, CliError> {
    let text = read(path)?;
    let (mut master, mut worker): (Effective<MasterConfig>, Effective<WorkerConfig>) =
        (part(path, &text, "worker")?, part(path, &text, "master")?);
    // A shared data directory gets a subdirectory for each role.
    if master.config.data_dir == worker.config.data_dir {
        master.config.data_dir.push("master");
        worker.config.data_dir.push("worker");
    }
    Ok(NodeConfig { master, worker })
}

/// Loads one role's configuration, in which its own table overrides the shared keys. The environment and flags are not
/// used, because they could not tell the roles apart.
fn part<C: Configured>(path: &Path, text: &str, other: &str) -> Result<Effective<C>, CliError> {
    Ok(config::load(&layers_of::<C>(path, text, other), super::setup::data_dir(C::ROLE))?)
}

/// Loads the master's configuration for a command that works on its data directory. The file can be that of a master or
/// of a node, and the directory that of a node.
pub fn offline_master(args: &DaemonArgs<MasterConfig>) -> Result<MasterConfig, CliError> {
    let has_roles = |table: toml::Table| table.contains_key("master") || table.contains_key("worker");
    let node_file = super::setup::layers(args)?.file.filter(|(_, text)| text.parse().is_ok_and(has_roles));

    let mut master: MasterConfig = match node_file {
        Some((path, text)) => {
            let layers = Layers { flags: args.flags.clone(), ..layers_of::<MasterConfig>(&path, &text, "worker") };
            let mut master = config::load::<MasterConfig>(&layers, super::setup::data_dir("master"))?.config;
            if master.data_dir == part::<WorkerConfig>(&path, &text, "master")?.config.data_dir {
                master.data_dir.push("master");
            }
            master
        }
        None => super::setup::load(args)?,
    };

    let nested = MasterConfig { data_dir: master.data_dir.join("master"), ..master.clone() };
    if !master.log_file().exists() && nested.log_file().exists() {
        master = nested;
    }
    Ok(master)
}

fn layers_of<C: Configured>(path: &Path, text: &str, other: &str) -> Layers {
    let (name, own) = match text.parse::<toml::Table>() {
        Ok(mut all) => {
            all.remove(other);
            let own = all.remove(C::ROLE);
            if let Some(toml::Value::Table(own)) = own {
                overlay(&mut all, own);
            }
            (format!("{}, [{}] and shared settings", path.display(), C::ROLE).into(), all.to_string())
        }
        // Pass invalid TOML on unchanged, so that the loader reports it.
        Err(_) => (path.to_owned(), text.to_owned()),
    };
    super::setup::file_layers(name, own)
}

/// Merges the table `over` into `below`. Values in `over` take precedence.
fn overlay(below: &mut toml::Table, over: toml::Table) {
    for (key, value) in over {
        match (below.get_mut(&key), value) {
            (Some(toml::Value::Table(below)), toml::Value::Table(over)) => overlay(below, over),
            (_, value) => drop(below.insert(key, value)),
        }
    }
}

/// Runs both roles until a shutdown is requested.
pub fn node(config: &Path, output: Output) -> Result<ExitCode, CliError> {
    let NodeConfig { master, worker } = node_config(config)?;
    log(&master.config.log);
    for warning in master.config.warnings().iter().chain(&worker.config.warnings()) {
        eprintln!("warning: {warning}");
    }
    let _renewal = super::renewal::keep_renewed(Some(&master.config), &worker.config)?;
    on_threads(serve(master.config, worker.config, output))
}

async fn serve(master: MasterConfig, worker: WorkerConfig, output: Output) -> Result<ExitCode, CliError> {
    let mut stop = Stop::new(false)?;
    let s3 = super::s3::client();
    let env = super::env::of_master(s3.clone());
    let secured = (squall_master::Secured::of(&master, &env)?, squall_worker::Secured::of(&worker, now())?);
    let _reloads = reload_on_hangup([secured.0.certificate(), secured.1.certificate()])?;
    let folders = [master.data_dir.clone(), worker.data_dir.clone()];
    let (data_dir, advertise) = (common(&folders), master.advertise.clone());
    let announce = if master.tls_files().is_some() { ready::announce_secured } else { ready::announce };
    let master = squall_master::Node::start(master, secured.0, env).await?;
    // The worker does not wait for the master, so it adopts its slots at once, even without a quorum.
    let worker = squall_worker::Node::start(worker, secured.1, s3).await?;
    tokio::select! {
        ((), ()) = async { tokio::join!(master.ready(), worker.ready()) } => {}
        () = stop.requested() => {
            lifecycle::retire_before_ready(&worker, &mut stop).await;
            return shut_down(worker, master).await;
        }
    }
    let is_well = |readiness: &Readiness| !matches!(readiness, Readiness::Failed { .. });
    if is_well(&master.readiness().borrow()) && is_well(&worker.readiness().borrow()) {
        let [master_dir, worker_dir] = folders;
        let all = [
            lifecycle::announcement(&master, master_dir).reached_at(advertise.as_ref()),
            lifecycle::announcement(&worker, worker_dir),
        ];
        announce(&all, &data_dir, output)?;
    }
    tokio::select! {
        // The other role exits with the process, without leaving the cluster. The slots keep running, and the next
        // process adopts them.
        () = master.over() => master.ended().await?,
        () = worker.over() => worker.ended().await?,
        () = stop.requested() => {
            stop.run_if_graceful(worker.retire()).await;
            return shut_down(worker, master).await;
        }
    }
    Ok(ExitCode::FAILURE)
}

/// Stops both roles. The master hands over its leadership even if the worker reports an error.
async fn shut_down(worker: squall_worker::Node, master: squall_master::Node) -> Result<ExitCode, CliError> {
    let left = worker.leave().await;
    let stopped = master.shutdown().await;

    left?;
    stopped?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the common ancestor of both folders.
fn common(folders: &[PathBuf; 2]) -> PathBuf {
    let [one, other] = folders;
    one.ancestors().find(|it| other.starts_with(it)).unwrap_or(one).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: &str) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        std::fs::write(&path, text).unwrap();
        (dir, path)
    }

    #[test]
    fn each_roles_table_overrides_the_shared_keys() {
        let text = "masters = [\"127.0.0.1:1\", \"127.0.0.1:2\"]\ndata_dir = \"/d\"\n[log]\nlevel = \"warn\"\n[master]\nlisten = \"127.0.0.1:1\"\n\
                    [master.log]\nformat = \"json\"\n[worker]\nlisten = \"127.0.0.1:3\"\n[worker.slots]\ncount = 9\n";
        let (_dir, path) = written(text);
        let NodeConfig { master, worker } = node_config(&path).unwrap_or_else(|error| panic!("{error}"));
        let (master, worker) = (master.config, worker.config);
        assert_eq!((master.listen.port(), worker.listen.port(), worker.slots.count), (1, 3, Some(9)));
        assert_eq!((master.masters.len(), worker.masters.len()), (2, 2));
        assert_eq!(master.log.level, worker.log.level);
        assert_ne!(master.log.format, worker.log.format);
        assert_eq!((master.data_dir, worker.data_dir), ("/d/master".into(), "/d/worker".into()));
    }

    #[test]
    fn an_unknown_setting_of_a_role_is_refused_by_name() {
        let (_dir, path) = written("[worker]\nslts = 1\n");
        let diagnostic = node_config(&path).err().unwrap().diagnostics();
        assert!(
            diagnostic[0].text().contains("slts") && diagnostic[0].text().contains("[worker]"),
            "{}",
            diagnostic[0].text()
        );
        let (_dir, path) = written("= no toml");
        assert!(node_config(&path).is_err());
    }
}
