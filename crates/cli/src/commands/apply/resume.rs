//! The options `--resume` and `--from`, which start new pipelines from killed ones or from a savepoint.

use std::path::Path;

use super::files::File;
use super::refusal;
use crate::client::Session;
use crate::commands::checkpoints::{last_savepoint, verify_savepoint};
use crate::commands::views;
use crate::error::CliError;
use crate::output::utc;

/// Adds a savepoint to each new pipeline: that of the killed pipeline `from`, or if that is empty, of its own name.
pub(super) async fn attach(session: &mut Session, files: &mut [File], from: &str) -> Result<(), CliError> {
    if !from.is_empty() && files.len() > 1 {
        let cause = format!("--resume={from} applies to one pipeline, but {} files were found", files.len());
        return Err(refusal(cause, "name only that pipeline's file"));
    }

    let topologies = session.topologies().await?;
    let exists = |name: &str| topologies.iter().any(|it| it.name == name);
    let mut missing = Vec::new();

    for file in files.iter_mut().filter(|file| !exists(&file.name)) {
        let killed = if from.is_empty() { file.name.clone() } else { from.to_owned() };

        // The masters may keep the checkpoint of an even earlier pipeline of that name.
        if exists(&killed) {
            return Err(refusal(format!("{killed} still exists"), &format!("run `squall kill {killed} --wait` first")));
        }
        let Some(savepoint) = last_savepoint(session, &killed).await? else {
            missing.push(killed);
            continue;
        };

        if !savepoint.is_final {
            views::warn(&[format!(
                "{killed} did not stop at its checkpoint of {}, so later output is written again, and rows that a source \
                 cannot read again are missing from the state",
                utc(savepoint.manifest.taken_at_ms)
            )]);
        }
        file.attach_savepoint(&savepoint.file, savepoint.manifest)?;
        file.hold(savepoint.file);
    }

    if missing.is_empty() {
        return Ok(());
    }
    let cause = format!("the masters keep no checkpoint of a killed {}", missing.join(" or "));
    if !files.iter().any(|file| file.resumes) {
        return Err(refusal(cause, "list them with `squall checkpoints --killed`; to start empty, remove --resume"));
    }

    views::warn(&[format!("{cause}; a pipeline without one starts empty")]);
    Ok(())
}

/// Adds a savepoint from a file to the one pipeline, which must be new.
pub(super) async fn attach_file(session: &mut Session, files: &mut [File], savepoint: &Path) -> Result<(), CliError> {
    let [file] = files else {
        let cause = format!("--from applies to one pipeline, but {} files were found", files.len());
        return Err(refusal(cause, "name only that pipeline's file"));
    };
    let manifest = verify_savepoint(savepoint)?;

    let name = &file.name;
    if session.topologies().await?.iter().any(|topology| topology.name == *name) {
        let next = format!("to keep its state, remove --from; to replace it, run `squall kill {name} --wait` first");
        return Err(refusal(format!("{name} already exists, so it cannot start from a savepoint"), &next));
    }
    file.attach_savepoint(savepoint, manifest)
}
