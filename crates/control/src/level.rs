//! Feature levels, which let masters of two releases share a cluster during a rolling upgrade.

use squall_types::cluster::FeatureLevel;

use crate::{Audit, Command, RollbackReason, UpgradeStep};

/// The commands that a build understands, and from level 3 on who changes the members ([`Author`](crate::Author)). The newest, unless it is asked to behave as an older build does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Supported(FeatureLevel);

impl Supported {
    /// The first level there was.
    pub const OLDEST: FeatureLevel = FeatureLevel::new(1);
    /// This build's own level.
    pub const NEWEST: FeatureLevel = FeatureLevel::new(7);

    /// The first level at which the leader can rewind the cluster time.
    pub const CLOCK_REWIND: FeatureLevel = FeatureLevel::new(7);

    /// The first level with [`RollbackReason::Degraded`].
    pub const DEGRADED: FeatureLevel = FeatureLevel::new(7);

    /// The first level at which masters understand topologies with checkpoints.
    pub const CHECKPOINTS: FeatureLevel = FeatureLevel::new(7);

    /// The first level at which masters parse durations such as `1.5s`, `1m30s` and `1d` in a description.
    pub const COMPOUND_DURATIONS: FeatureLevel = FeatureLevel::new(7);

    /// The first level at which masters store cells.
    pub const CELLS: FeatureLevel = FeatureLevel::new(6);

    /// The first level at which masters retain the attachments that a description lists.
    pub const ATTACHMENTS: FeatureLevel = FeatureLevel::new(6);

    /// From this level of the cluster on, executors move while they run.
    pub const MOVES: FeatureLevel = FeatureLevel::new(4);

    /// From this level of the cluster on, new versions are started beside those that run.
    pub const UPGRADES: FeatureLevel = FeatureLevel::new(5);

    /// From this level of the cluster on, a component's tasks stay as they are in a rebalance, unless it is to have more executors.
    pub const TASKS_STAY: FeatureLevel = FeatureLevel::new(5);

    /// From this level of the cluster on, a leader's stamp counts only as far as the request's own time vouches for it.
    pub const TWO_CLOCKS: FeatureLevel = FeatureLevel::new(3);

    /// What this build understands.
    pub const fn newest() -> Self {
        Self(Self::NEWEST)
    }

    /// What a build of this level understands; at most what this one does.
    pub fn level(level: FeatureLevel) -> Self {
        Self(level.clamp(Self::OLDEST, Self::NEWEST))
    }

    /// The level.
    pub const fn get(self) -> FeatureLevel {
        self.0
    }
}

impl Command {
    /// The level that this command came with.
    pub const fn level(&self) -> FeatureLevel {
        match self {
            Self::Submit(_)
            | Self::Activate(_)
            | Self::Deactivate(_)
            | Self::Rebalance(_)
            | Self::Kill { .. }
            | Self::FinishKill(_)
            | Self::Rollback { .. }
            | Self::Assign(_)
            | Self::RegisterWorker { .. }
            | Self::Drain(_)
            | Self::Undrain(_)
            | Self::ForgetWorker(_)
            | Self::RecordWorkers(_)
            | Self::ReportMember { .. }
            | Self::StoreBlob { .. }
            | Self::CollectBlobs(_)
            | Self::CreateToken(_)
            | Self::RevokeToken(_)
            | Self::RaiseLevel(_)
            | Self::BeginEpoch(_)
            | Self::Audit(Audit::BackupTaken | Audit::LeadershipTransferred { .. } | Audit::AccessDenied { .. }) => {
                FeatureLevel::new(1)
            }
            Self::Quarantine { .. } => FeatureLevel::new(2),
            Self::Prepare(_) | Self::Advance { .. } => Supported::MOVES,
            Self::Audit(Audit::StateLost { .. }) | Self::LoseBlobs { .. } => FeatureLevel::new(4),
            Self::StepUpgrade { to: UpgradeStep::Undo(RollbackReason::Degraded(_)), .. } => Supported::DEGRADED,
            Self::RewindClock(_) => Supported::CLOCK_REWIND,
            Self::Upgrade(_) | Self::StepUpgrade { .. } | Self::RecordLives { .. } => Supported::UPGRADES,
            Self::SwapCell(_) => Supported::CELLS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_claims_no_level_that_it_does_not_understand() {
        assert_eq!(Supported::level(FeatureLevel::new(99)), Supported::newest());
        assert_eq!(Supported::level(FeatureLevel::new(1)).get(), FeatureLevel::new(1));
        assert_eq!(Supported::level(FeatureLevel::ZERO).get(), Supported::OLDEST);
    }
}
