//! Removes the pipelines of a group whose files are gone.

use std::path::PathBuf;

use squall_proto::v1;
use squall_proto::v1::pipeline_change::Action;
use squall_proto::v1::pipelines_client::PipelinesClient;
use squall_proto::v1::topologies_client::TopologiesClient;

use super::files::File;
use super::refusal;
use crate::client::{Client, Session, contracts};
use crate::error::CliError;

async fn get(session: &mut Session, name: &str) -> Result<v1::Pipeline, CliError> {
    let request = &v1::GetPipelineRequest { name: name.to_owned(), version: 0 };
    session.client.ask(|link| async move { PipelinesClient::new(link).get(request.clone()).await }).await
}

/// Returns the pipelines of `group` that are not among `files`.
///
/// # Errors
/// Fails if a remaining pipeline reads one of them, or one of the `skipped` files may be its own.
pub(super) async fn find(
    session: &mut Session,
    group: &str,
    files: &[File],
    skipped: &[PathBuf],
) -> Result<Vec<String>, CliError> {
    let has_file = |name: &String| files.iter().any(|file| file.name == *name);
    let members = session.topologies().await?.into_iter().filter(|topology| topology.group == group);
    let pruned = Vec::from_iter(members.map(|topology| topology.name).filter(|name| !has_file(name)));
    if pruned.is_empty() {
        return Ok(pruned);
    }

    // Only its syntax shows that a file without a connector is a pipeline, so an error in it must not remove that.
    for path in skipped {
        if let Some(name) = pruned.iter().find(|name| path.file_stem().is_some_and(|stem| stem == name.as_str())) {
            let cause = format!("{name} would be pruned, because {} is not a valid pipeline", path.display());
            return Err(refusal(cause, &format!("correct or remove that file, or first run `squall kill {name}`")));
        }
    }

    for listed in contracts::list(session).await?.iter().filter(|it| pruned.contains(&it.pipeline)) {
        let name = &listed.pipeline;
        let others = listed.readers.iter().filter(|reader| !has_file(reader) && !pruned.contains(reader));
        let own = files.iter().filter(|file| file.reads(name)).map(|file| &file.name);

        let readers = Vec::from_iter(others.chain(own).map(String::as_str)).join(", ");
        if !readers.is_empty() {
            let cause = format!("{name} would be pruned, but these pipelines read its results: {readers}");
            return Err(refusal(cause, &format!("keep the file of {name}, or change or remove its readers too")));
        }
    }
    Ok(pruned)
}

/// Refuses a change that takes over a target of a `pruned` pipeline. It would start empty, and overwrite the totals there.
pub(super) async fn check_targets(
    session: &mut Session,
    pruned: &[String],
    changes: &[v1::PipelineChange],
) -> Result<(), CliError> {
    for name in pruned {
        let old = get(session, name).await?;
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
    }
    Ok(())
}

/// Kills a pipeline. The masters refuse that while it has output to commit.
pub(super) async fn kill(session: &mut Session, name: &str) -> Result<(), CliError> {
    let request = &v1::KillRequest { mutation: Client::mutation()?, name: name.to_owned(), wait_ms: None };
    session.client.change(|link| async move { TopologiesClient::new(link).kill(request.clone()).await }).await.map(drop)
}
