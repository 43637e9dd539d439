//! Collects the reports that a master holds for the leader: denied calls, a token request and lost packages.
//!
//! The leader pulls them in its member poll, so no caller can push them into the log.

use squall_proto::internal;
use squall_types::cluster::BlobId;

use crate::api::denials::Denial;
use crate::core::Core;
use crate::tokens::wanted::Wanted;

/// Maximum number of lost packages in one report.
pub(crate) const MAX_LOST: usize = 64;

/// The reports that one master holds for the leader.
#[derive(Default)]
pub(crate) struct PendingReports {
    /// Denied calls.
    pub denials: Vec<internal::Denial>,
    /// A requested bootstrap token.
    pub wanted: Option<internal::WantedToken>,
    /// Packages that the index lists for this master but that are missing on its disk.
    pub lost: Vec<BlobId>,
}

impl PendingReports {
    /// Collects the reports that are not committed yet.
    pub(crate) fn of(core: &Core) -> Self {
        let now = core.cluster_time();
        let on_record = |request| matches!(core.read().answered(request, now), Ok(Some(_)) | Err(_));
        let denials = core.denials.waiting(now, on_record).into_iter().map(denial).collect();
        Self { denials, wanted: Self::wanted(core), lost: lost(core) }
    }

    /// Returns the token requested in the data directory. Removes the request if the token already exists.
    fn wanted(core: &Core) -> Option<internal::WantedToken> {
        let wanted = match Wanted::read(&core.data_dir) {
            Ok(wanted) => wanted?,
            Err(error) => {
                let file = crate::tokens::wanted::file(&core.data_dir);
                tracing::warn!("cannot create the token requested in {}: {error}", file.display());
                return None;
            }
        };
        let there = core.read().tokens().any(|(id, _)| id == wanted.id);
        if there {
            match Wanted::remove(&core.data_dir) {
                Ok(()) => tracing::info!("created bootstrap token {} for {}", wanted.id, wanted.user),
                Err(error) => tracing::warn!("cannot remove the token request file: {error}"),
            }
            return None;
        }
        let hash = wanted.hash.as_bytes().to_vec().into();
        Some(internal::WantedToken { id: wanted.id.get(), user: wanted.user.to_string(), hash })
    }
}

/// Finds lost packages. The index lists a master only after it stored the package, so a missing one was lost.
fn lost(core: &Core) -> Vec<BlobId> {
    let state = core.read();
    let named = state.blobs().iter().filter(|(_, blob)| blob.held_by.contains(&core.local.id)).map(|(id, _)| *id);
    named.filter(|id| core.blobs.size(*id).is_none()).take(MAX_LOST).collect()
}

fn denial(denial: Denial) -> internal::Denial {
    internal::Denial {
        request_id: denial.request.to_string(),
        call: denial.call.to_string(),
        actor: denial.actor.map_or_else(String::new, |actor| actor.to_string()),
        origin: denial.origin.to_string(),
    }
}
