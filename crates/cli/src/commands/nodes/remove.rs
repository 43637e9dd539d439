//! Removes a node in steps. Each run starts from the daemons that are left, so it can complete an interrupted one.

use std::process::ExitCode;
use std::time::Duration;

use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::nodes_client::NodesClient;
use squall_types::cluster::WorkerName;
use squall_types::{Code, codes, duration, nearest};
use tokio::time::Instant;

use super::list::Nodes;
use crate::client::{Client, Session};
use crate::commands::views::Done;
use crate::commands::{masters, workers};
use crate::error::CliError;

/// The masters' refusal to revoke a name that has not joined with a token.
const NOT_JOINED: Code = Code::new(6220);
/// The time in which the leader disconnects a worker whose key is revoked.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The time in which the leader notices that any other worker has just stopped, or was revoked just before.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `squall nodes remove`.
#[derive(clap::Args)]
pub struct RemoveArgs {
    /// Node name
    name: WorkerName,
    /// Time to wait for its work to move
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "2m")]
    wait_timeout: Duration,
}

fn refusal(what: String, next: &str) -> CliError {
    CliError::Unusable { code: Code::new(7024), what, next: next.to_owned() }
}

/// Removes a node. Nothing that cannot be undone happens until its work has moved.
pub(super) async fn run(args: &RemoveArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let name = args.name.as_str();
    let nodes = Nodes::ask(session).await?;
    if nodes.is_stale {
        return Err(refusal("the masters have no quorum".to_owned(), "run `squall status` for recovery steps"));
    }

    let Some(node) = nodes.by_name.get(name) else {
        // A machine that joined and never started has only reserved its name.
        let applied = revoke(name, session).await?.ok_or_else(|| unknown(name, &nodes))?;
        return session.show(&Done::new(format!("node {name} was removed from the cluster"), Some(applied)));
    };

    let others = nodes.by_name.values().filter_map(|it| it.master.as_ref()).filter(|it| it.name != name);
    let others: Vec<_> = others.collect();
    if node.master.is_some() {
        check_quorum(name, &others)?;
    }

    if node.worker.is_some() {
        empty(name, args.wait_timeout, session).await?;
    }

    let mut applied = None;
    if let Some(master) = &node.master {
        applied = Some(remove_master(master, &others, session).await?);
    }

    let revoked = revoke(name, session).await?;
    if node.worker.is_some() {
        let patience = if revoked.is_some() { DISCONNECT_TIMEOUT } else { STOP_TIMEOUT };
        applied = Some(forget(name, patience, session).await?);
    }

    let mut text = format!("node {name} was removed from the cluster; if it still runs, stop it and erase its folder");
    if node.master.is_some() && others.len() % 2 == 0 {
        text += &format!("\n{} masters remain, so add one with `squall nodes add --master`", others.len());
    }
    session.show(&Done::new(text, applied))
}

fn unknown(name: &str, nodes: &Nodes) -> CliError {
    let similar = nearest(name, nodes.by_name.keys().map(String::as_str));
    let suggestion = similar.map_or_default(|similar| format!("; did you mean {similar}?"));
    refusal(format!("there is no node {name}{suggestion}"), "list the nodes with `squall nodes`")
}

/// Refuses a removal that the masters would refuse only after the node's work has moved.
fn check_quorum(name: &str, others: &[&v1::Master]) -> Result<(), CliError> {
    let voters: Vec<_> = others.iter().filter(|it| it.role() != v1::MasterRole::Learner).collect();
    if voters.is_empty() {
        return Err(refusal(
            format!("{name} runs the only master"),
            "first add another with `squall nodes add --master`",
        ));
    }

    let down: Vec<_> = voters.iter().filter(|it| !it.alive).map(|it| it.name.as_str()).collect();
    if down.len() * 2 >= voters.len() {
        let cause = format!("without {name}, the masters would have no quorum, because of {}", down.join(" and "));
        return Err(refusal(cause, "first start or remove the nodes that are down"));
    }
    Ok(())
}

async fn empty(name: &str, patience: Duration, session: &mut Session) -> Result<(), CliError> {
    workers::start_drain(name, session).await?;

    match workers::await_empty(name, patience, session).await {
        Err(CliError::NotYet { what, .. }) => {
            let next = format!(
                "`squall status` shows why; add a node and repeat this command, or keep this one with \
                 `squall undrain {name}`"
            );
            Err(CliError::NotYet { what, next })
        }
        result => result,
    }
}

/// Removes a master, and points the session at the others.
async fn remove_master(
    master: &v1::Master,
    others: &[&v1::Master],
    session: &mut Session,
) -> Result<v1::Applied, CliError> {
    // The settings may name only the master that leaves.
    let mut settings = session.settings.clone();
    settings.connect.retain(|address| address.to_string() != master.address);
    settings.connect.extend(others.iter().filter_map(|it| it.address.parse().ok()));
    session.client = Client::new(&settings)?;

    match masters::remove_member(&master.name, session).await {
        Err(CliError::Refused(failure)) if failure.code == codes::LEADER_CANT_LEAVE => {
            masters::transfer_leadership(None, session).await?;
            masters::remove_member(&master.name, session).await
        }
        result => result,
    }
}

/// Revokes a node's keys. Returns `None` if the masters know none, as for daemons that were configured by hand.
async fn revoke(name: &str, session: &mut Session) -> Result<Option<v1::Applied>, CliError> {
    let request = &v1::RevokeNodeRequest { mutation: Client::mutation()?, name: name.to_owned() };
    match session.client.change(|link| async move { NodesClient::new(link).revoke(request.clone()).await }).await {
        Ok(applied) => Ok(Some(applied)),
        Err(CliError::Refused(failure)) if failure.code == NOT_JOINED => Ok(None),
        Err(error) => Err(error),
    }
}

/// Removes a worker's record, once its daemon has disconnected.
async fn forget(name: &str, patience: Duration, session: &mut Session) -> Result<v1::Applied, CliError> {
    let began = Instant::now();
    loop {
        let request = &v1::ForgetWorkerRequest { mutation: Client::mutation()?, worker: name.to_owned() };
        let call = |link| async move { ClusterClient::new(link).forget_worker(request.clone()).await };
        match session.client.change(call).await {
            Err(CliError::Refused(failure)) if failure.code == codes::WORKER_IN_USE && began.elapsed() < patience => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_voters_must_keep_a_quorum() {
        let master = |role: v1::MasterRole, alive| v1::Master { role: role.into(), alive, ..Default::default() };
        let up = &master(v1::MasterRole::Follower, true);
        let down = &master(v1::MasterRole::Follower, false);
        let learner = &master(v1::MasterRole::Learner, true);

        for others in [&[up][..], &[up, up], &[up, up, up, down]] {
            assert!(check_quorum("n", others).is_ok());
        }
        for others in [&[][..], &[learner], &[up, down], &[up, down, learner]] {
            assert!(check_quorum("n", others).is_err());
        }
    }
}
