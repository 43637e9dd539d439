//! The option `--from`, which starts a topology from a savepoint.

use std::path::{Path, PathBuf};

use squall::store::StoreError;
use squall_control::edit::{PLAN, Plan, Review};
use squall_runtime::checkpoint::format::{Manifest, SavepointReader};
use squall_types::codes;
use squall_types::topology::{Checked, CheckpointStore, Topology};

use super::earlier_plan::{Earlier, plan_in, review, taken_over};
use super::edit::EditArgs;
use crate::client::submission::Submission;
use crate::commands::views;
use crate::error::{CliError, PipelineError};

/// The size of the attachments in which a savepoint is shipped. This is the default of the masters' `limits.package`.
pub const PIECE_BYTES: u64 = 1 << 30;

/// The savepoint that a topology starts from.
#[derive(clap::Args)]
pub struct FromArgs {
    /// Start with the state and source positions in this savepoint
    #[arg(long, value_name = "SAVEPOINT")]
    from: Option<PathBuf>,
    /// With --from: discard the state of components that the topology no longer has
    #[arg(long, requires = "from")]
    drop_unmatched: bool,
}

impl FromArgs {
    /// Returns the savepoint's path.
    pub fn path(&self) -> Option<&Path> {
        self.from.as_deref()
    }

    /// Returns the plan of the pipeline that wrote the savepoint, if there is one and it has recorded that.
    pub fn plan(&self) -> Option<Plan> {
        // `check` reports a savepoint that cannot be read.
        let savepoint = SavepointReader::open(self.path().filter(|path| path.is_file())?).ok()?;
        plan_in(savepoint.manifest())
    }

    /// Checks that the savepoint is intact and fits `topology`, which has had this `review`.
    pub fn check(&self, topology: &Checked, review: Option<&Review>) -> Result<(), CliError> {
        let Some(path) = self.path() else { return Ok(()) };
        if topology.topology().checkpoints.is_none() {
            return Err(PipelineError::WrongOption("--from needs a topology that uses checkpoints").into());
        }
        let manifest = verify_savepoint(path)?;
        let mut dropped = manifest.check(topology)?;
        dropped.retain(|name| !review.is_some_and(|it| it.resets(name)));
        if !dropped.is_empty() && !self.drop_unmatched {
            let message = format!(
                "the savepoint has state for {dropped:?}, which the topology lacks; pass --drop-unmatched to discard it"
            );
            return Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_INCOMPATIBLE).into());
        }
        Ok(())
    }

    /// Reviews a new pipeline that continues from the savepoint or from a bucket, and gives it its stored names.
    pub async fn review(&self, submission: &mut Submission, args: &EditArgs) -> Result<Option<Review>, CliError> {
        let Ok(topology) = serde_json::from_str::<Topology>(&submission.header().description) else { return Ok(None) };
        let Some(plan) = PLAN.get(&topology.config) else { return Ok(None) };

        let old = if self.from.is_some() { self.plan() } else { taken_over(&topology).await };
        let earlier = match old {
            None if args.first().is_none() => {
                if self.from.is_none() {
                    super::earlier_plan::require_choices(&plan)?;
                }
                return Ok(None);
            }
            _ if self.from.is_some() => Earlier::Savepoint(old),
            Some(_) => Earlier::State(old),
            None => Earlier::Nothing,
        };

        let review = review(&earlier, &plan, args)?;
        submission.edit(|description| review.write(description));
        views::warn(&review.notes());
        Ok(Some(review))
    }

    /// Checks a submission's checkpoint settings, and ships the savepoint with it.
    pub fn add_to(&self, submission: &mut Submission, review: Option<&Review>) -> Result<(), CliError> {
        let topology = serde_json::from_str::<Topology>(&submission.header().description).ok();
        // Skip an invalid description here, because the masters report it.
        if let Some(topology) = topology.and_then(|topology| topology.validate().ok()) {
            let store = topology.topology().checkpoints.as_ref().map(|checkpoints| &checkpoints.store);
            store.map(refuse_literal_keys).transpose()?;
            self.check(&topology, review)?;
        }
        self.path().map_or(Ok(()), |path| submission.attach_savepoint(path, PIECE_BYTES))
    }
}

/// Checks that a savepoint's file is intact, and returns its manifest.
pub fn verify_savepoint(path: &Path) -> Result<Manifest, CliError> {
    // Refuse a pipe, because the file is read again when it is uploaded or restored.
    if path.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(super::source::no_checkpoint(format!("savepoint {} is not a regular file", path.display())));
    }
    Ok(SavepointReader::open(path)?.verify()?)
}

/// Refuses S3 secrets that would be stored in the description, where the read role can see them.
fn refuse_literal_keys(store: &CheckpointStore) -> Result<(), StoreError> {
    let CheckpointStore::S3(settings) = store else { return Ok(()) };
    let literal = ["secret_access_key", "session_token"].into_iter().find(|key| settings[*key].is_string());
    literal.map_or(Ok(()), |key| {
        Err(StoreError::permanent(format!(
            "S3 `{key}` cannot be a literal on a cluster; use Secret::env or Secret::file"
        )))
    })
}

#[cfg(test)]
mod tests {
    use squall::{S3Store, Secret};

    use super::*;

    #[test]
    fn a_literal_s3_secret_is_not_submitted() {
        let store = |secret| CheckpointStore::from(S3Store::new("s3://b/a").access_key(Secret::literal("id"), secret));
        assert!(refuse_literal_keys(&store(Secret::env("KEY"))).is_ok());
        let error = refuse_literal_keys(&store(Secret::literal("hunter2"))).unwrap_err().to_string();
        assert!(error.contains("`secret_access_key`") && !error.contains("hunter2"), "{error}");
    }
}
