//! Feature levels, which let masters of two releases share a cluster during a rolling upgrade.

use squall_types::cluster::FeatureLevel;

use crate::registry::RegistryCommand;
use crate::{Audit, Command, Refusal, RollbackReason, State, UpgradeStep};

/// The highest feature level that a build supports. This is the newest level, unless the build is held at an older one.
///
/// The level determines which commands the build can decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Supported(FeatureLevel);

impl Supported {
    /// The lowest feature level.
    pub const OLDEST: FeatureLevel = FeatureLevel::new(1);
    /// The highest feature level that this build supports.
    pub const NEWEST: FeatureLevel = FeatureLevel::new(14);

    /// The level of the previous release. A leader changes nothing in a cluster below it, so only `apply` knows the
    /// earlier levels, which it needs for stored logs.
    pub const PREVIOUS_RELEASE: FeatureLevel = FeatureLevel::new(12);

    /// The first level at which a new version can rebuild its results beside the running one.
    pub const SHADOWS: FeatureLevel = FeatureLevel::new(14);
    /// The first level at which an operator can change the cells of a topology that has no slot.
    pub const CELLS_WITHOUT_SLOTS: FeatureLevel = FeatureLevel::new(13);

    /// The first level with tokens that can only read results.
    pub const RESULT_TOKENS: FeatureLevel = FeatureLevel::new(12);

    /// The first level at which masters store large checkpoint files, and can keep them in a
    /// [bucket](crate::registry::Bucket).
    pub const LARGE_FILES: FeatureLevel = FeatureLevel::new(11);

    /// The first level at which a new value of a secret is [tried](crate::registry::SecretUse) before it replaces the old one.
    pub const SECRET_TRIALS: FeatureLevel = FeatureLevel::new(10);

    /// The first level with the [registry](crate::registry), and with pipelines that the masters compile.
    pub const REGISTRY: FeatureLevel = FeatureLevel::new(9);

    /// The first level at which the leader moves stuck topologies.
    pub const HEALING: FeatureLevel = FeatureLevel::new(9);

    /// The first level at which a plan for several topologies keeps the recorded incarnations of all their slots.
    pub const PRUNES_AFTER_PLAN: FeatureLevel = FeatureLevel::new(9);

    /// The first level at which masters compare the layouts of keyed state.
    pub const STATE_LAYOUTS: FeatureLevel = FeatureLevel::new(9);
    /// Updates match components by their stored names instead of their IDs.
    pub const STORED_NAMES: FeatureLevel = FeatureLevel::new(9);

    /// The first level at which an assignment without executors marks a topology as finished.
    pub const FINISHED: FeatureLevel = FeatureLevel::new(8);

    /// The first level with autoscaling.
    pub const AUTOSCALING: FeatureLevel = FeatureLevel::new(8);

    /// The first level at which the leader can rewind the cluster time.
    pub const CLOCK_REWIND: FeatureLevel = FeatureLevel::new(7);

    /// The first level with [`RollbackReason::Degraded`].
    pub const DEGRADED: FeatureLevel = FeatureLevel::new(7);

    /// The first level at which masters store cells.
    pub const CELLS: FeatureLevel = FeatureLevel::new(6);

    /// The first level at which masters retain the attachments that a description lists.
    pub const ATTACHMENTS: FeatureLevel = FeatureLevel::new(6);

    /// The first level with live executor migration.
    pub const MOVES: FeatureLevel = FeatureLevel::new(4);

    /// The first level with blue-green upgrades.
    pub const UPGRADES: FeatureLevel = FeatureLevel::new(5);

    /// The first level at which a rebalance keeps a component's task count, unless the executors would outnumber the
    /// tasks.
    pub const TASKS_STAY: FeatureLevel = FeatureLevel::new(5);

    /// The first level at which a leader's timestamp is capped by the request's creation time plus
    /// [`WINDOW`](crate::WINDOW).
    pub const CAPPED_TIMESTAMPS: FeatureLevel = FeatureLevel::new(3);

    /// Returns support for all of this build's levels.
    pub const fn newest() -> Self {
        Self(Self::NEWEST)
    }

    /// Returns support up to `level`, clamped to the range that this build implements.
    pub fn level(level: FeatureLevel) -> Self {
        Self(level.clamp(Self::OLDEST, Self::NEWEST))
    }

    /// Returns the highest supported level.
    pub const fn get(self) -> FeatureLevel {
        self.0
    }
}

impl Command {
    /// Returns the feature level that introduced this command.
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
            Self::Upgrade(_) | Self::StepUpgrade { .. } | Self::RecordIncarnations { .. } => Supported::UPGRADES,
            Self::Autoscale(_) | Self::Scale(_) => Supported::AUTOSCALING,
            Self::Registry(command) => match **command {
                RegistryCommand::RollOutSecret(_) | RegistryCommand::StepSecrets(_) => Supported::SECRET_TRIALS,
                RegistryCommand::Bucket(_) => Supported::LARGE_FILES,
                RegistryCommand::CreateResultToken(..) => Supported::RESULT_TOKENS,
                _ => Supported::REGISTRY,
            },
            Self::Audit(Audit::Healing { .. } | Audit::HealingFailed { .. }) => Supported::HEALING,
            Self::SwapCell(_) => Supported::CELLS,
            Self::ReplaceCell(_) => Supported::CELLS_WITHOUT_SLOTS,
            Self::MoveShadow(_) => Supported::SHADOWS,
        }
    }
}

impl State {
    /// Checks that a leader of this release may propose a command. Below [`Supported::PREVIOUS_RELEASE`], that is only
    /// one that leads to a higher level, because an older master could apply any other differently.
    ///
    /// # Errors
    /// Fails if the cluster's feature level is too low.
    pub fn admits(&self, command: &Command) -> Result<(), Refusal> {
        if !matches!(command, Command::ReportMember { .. } | Command::RaiseLevel(_) | Command::RewindClock(_)) {
            self.require_level(Supported::PREVIOUS_RELEASE)?;
        }
        self.may_propose(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::tests::history::History;

    #[test]
    fn a_cluster_of_an_older_release_only_raises_its_level() {
        let current = FeatureLevel::new(9);
        let old = History::at_level(1, current).state;
        let change = Command::Audit(Audit::BackupTaken);

        assert_eq!(
            old.admits(&change),
            Err(Refusal::NeedsHigherLevel { needed: Supported::PREVIOUS_RELEASE, current })
        );
        assert_eq!(old.admits(&Command::RaiseLevel(Supported::NEWEST)), Ok(()));
        assert_eq!(History::new(1).state.admits(&change), Ok(()));
    }

    #[test]
    fn the_supported_level_is_clamped_to_the_builds_range() {
        assert_eq!(Supported::level(FeatureLevel::new(99)), Supported::newest());
        assert_eq!(Supported::level(FeatureLevel::new(1)).get(), FeatureLevel::new(1));
        assert_eq!(Supported::level(FeatureLevel::ZERO).get(), Supported::OLDEST);
    }
}
