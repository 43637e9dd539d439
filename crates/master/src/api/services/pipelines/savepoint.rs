//! Starts a new pipeline from the savepoint in its request.
//!
//! The savepoint's pieces are blobs with the names that a slot looks for, and its plan is a file. The masters cannot read
//! a savepoint themselves.

use serde_json::Value;
use squall_control::edit::{Plan, SAVEPOINT_PLAN_FILE};
use squall_proto::v1;
use squall_proto::v1::pipeline_change::Edit;
use squall_types::cluster::checkpoint_files::savepoint_attachment;
use squall_types::cluster::{Attachments, BlobId};

use crate::api::fault::{Answer, Fault};
use crate::api::services::edits;
use crate::api::services::pipeline_input::Input;
use crate::core::Core;

/// The state from which a new pipeline continues.
pub(super) struct Savepoint {
    pieces: Vec<BlobId>,
    plan: Option<Plan>,
}

impl Savepoint {
    /// Removes the savepoint from a request's files, because it is not part of the pipeline's text.
    pub(super) fn take(input: &mut Input) -> Answer<Option<Self>> {
        let mut pieces = Vec::new();
        while let Some(id) = input.files.remove(&savepoint_attachment(pieces.len())) {
            pieces.push(id);
        }
        if pieces.is_empty() {
            return Ok(None);
        }

        let contents = input.files.remove(SAVEPOINT_PLAN_FILE).and_then(|id| input.contents.get(&id));
        let plan = contents.and_then(|contents| serde_json::from_slice(contents).ok());
        let missing = || Fault::field("files", format!("a savepoint needs its plan as JSON in {SAVEPOINT_PLAN_FILE}"));
        Ok(Some(Self { pieces, plan: plan.ok_or_else(missing)? }))
    }

    /// Returns the plan of the pipeline that has written the state. It is empty if none is recorded.
    pub(super) fn plan(&self) -> Plan {
        self.plan.clone().unwrap_or_default()
    }

    /// Reviews the differences from the pipeline that wrote the savepoint, and makes `description` start from it.
    pub(super) async fn resume(
        self,
        core: &Core,
        description: &mut Value,
        options: &mut v1::SubmitOptions,
        change: &mut v1::PipelineChange,
    ) -> Answer<()> {
        let review = edits::review_savepoint(core, self.plan, description, options.clone()).await?;

        // Otherwise the submission would be reviewed again, as that of a pipeline without state.
        options.delete_stale = false;

        let mut attachments =
            Attachments::of(&description.to_string()).map_err(|error| Fault::field("files", error))?;
        for (number, id) in self.pieces.into_iter().enumerate() {
            attachments.insert(&savepoint_attachment(number), id).map_err(|error| Fault::field("blobs", error))?;
        }
        attachments.add_to(description);

        // A new pipeline has a class of edit only if it resumes, which tells a client that the savepoint is understood.
        change.set_edit(if review.rebuilds {
            Edit::Rebuild
        } else if review.has_same_options {
            Edit::SameResults
        } else {
            Edit::FromNowOn
        });
        change.warnings.extend(review.notes());
        Ok(())
    }
}
