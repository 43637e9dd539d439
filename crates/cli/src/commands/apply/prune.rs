//! Removes the pipelines of a group whose files are gone.

use squall_proto::v1;
use squall_proto::v1::pipeline_change::Action;
use squall_proto::v1::pipelines_client::PipelinesClient;
use squall_proto::v1::topologies_client::TopologiesClient;

use super::refusal;
use crate::client::{Client, Session};
use crate::error::CliError;

async fn get(session: &mut Session, name: &str) -> Result<v1::Pipeline, CliError> {
    let request = &v1::GetPipelineRequest { name: name.to_owned(), version: 0 };
    session.client.ask(|link| async move { PipelinesClient::new(link).get(request.clone()).await }).await
}

/// Returns the pipelines of `group` that are not among `changes`.
///
/// # Errors
/// Fails if a change takes over a target of one of them. It would start empty, and overwrite the totals there.
pub(super) async fn find(
    session: &mut Session,
    group: &str,
    changes: &[v1::PipelineChange],
) -> Result<Vec<String>, CliError> {
    let mut pruned = Vec::new();
    for topology in session.topologies().await? {
        let is_kept = changes.iter().any(|change| change.name == topology.name);
        if topology.group != group || is_kept {
            continue;
        }

        let old = get(session, &topology.name).await?;
        for change in changes.iter().filter(|change| change.action() != Action::None) {
            let mut shared: Vec<_> = change.targets.iter().filter(|target| old.targets.contains(target)).collect();
            if !shared.is_empty() && change.action() == Action::Update {
                let before = get(session, &change.name).await.map_or_default(|it| it.targets);
                shared.retain(|target| !before.contains(target));
            }

            if let Some(target) = shared.first() {
                let cause = format!(
                    "{} would write to {target} without the state of {}, which is pruned",
                    change.name, old.name
                );
                let next =
                    format!("keep the name {0}, or write to a new target, or first run `squall kill {0}`", old.name);
                return Err(refusal(cause, &next));
            }
        }
        pruned.push(topology.name);
    }
    Ok(pruned)
}

/// Kills a pipeline. The masters refuse that while it has output to commit.
pub(super) async fn kill(session: &mut Session, name: &str) -> Result<(), CliError> {
    let request = &v1::KillRequest { mutation: Client::mutation()?, name: name.to_owned(), wait_ms: None };
    session.client.change(|link| async move { TopologiesClient::new(link).kill(request.clone()).await }).await.map(drop)
}
