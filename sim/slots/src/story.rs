//! The scenarios that make the leader decide from metrics, and the decisions that each must lead to.

use std::collections::BTreeSet;

use clap::ValueEnum as _;
use squall::{ProblemKind, ServerAddress};
use squall_control::scaling::DecisionKind;
use squall_control::{Audit, EventKind, RollbackReason, UpgradeStep};

/// A long fault or a change, which is the only one in its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Story {
    /// A worker can never again reach the sink's server.
    CutFromServer,
    /// A worker can never again reach the other workers.
    CutFromWorkers,
    /// No worker can connect to the sink's server for a long time.
    DeadServer,
    /// The sink's server accepts connections, but answers nobody for a long time.
    SilentServer,
    /// The sink's server refuses everyone for a long time.
    RefusingServer,
    /// The sink leaves a worker that cannot reach its server, and then its new worker has the same fault for a while.
    SecondSickWorker,
    /// The topology is updated to a version that works.
    GoodUpdate,
    /// The topology is updated to a version that rejects every record.
    RejectingUpdate,
    /// The topology is updated to a version whose sink commits nothing.
    StallingUpdate,
    /// The topology is edited to a pipeline that works, without a standby period.
    GoodEdit,
    /// The topology is edited to a pipeline whose sink cannot connect, without a standby period.
    MistypedEdit,
    /// The first rows take a bolt more time than one executor has.
    Surge,
}

impl Story {
    /// Returns the story of a seed. Consecutive seeds cycle through all stories.
    pub fn of(seed: u64) -> Self {
        let all = Self::value_variants();
        all[usize::try_from(seed % all.len() as u64).unwrap_or(0)]
    }

    /// Returns `true` if the sink has one task, so that only one worker shows that its server is down.
    pub const fn has_one_sink_task(self) -> bool {
        matches!(self, Self::DeadServer | Self::SilentServer | Self::RefusingServer | Self::SecondSickWorker)
    }

    /// Returns the problem that the sink has with its server. Only an unreachable one fails a probe.
    pub fn problem(self) -> ProblemKind {
        match self {
            Self::SilentServer => ProblemKind::Silent,
            Self::RefusingServer => ProblemKind::Refused,
            _ => ProblemKind::Unreachable(ServerAddress::new("table", 5432).expect("the address is valid")),
        }
    }

    /// Describes how the decisions of a finished run differ from those that the story requires, if they do.
    pub fn judge(self, decisions: &[Decision]) -> Option<String> {
        use Decision::{Finished, Grew, Healed, HealingFailed, Shrank, TrialFailed, TrialPassed};

        let expected: &[Decision] = match self {
            Self::CutFromServer | Self::CutFromWorkers => &[Healed, Finished],
            Self::SecondSickWorker => &[Healed, Healed, Finished],
            Self::DeadServer | Self::RefusingServer => &[Finished],
            Self::SilentServer => &[Healed, HealingFailed, Finished],
            Self::GoodUpdate | Self::GoodEdit => &[TrialPassed, Finished],
            Self::RejectingUpdate | Self::StallingUpdate | Self::MistypedEdit => &[TrialFailed, Finished],
            Self::Surge => &[Grew, Shrank, Finished],
        };

        // Scaling can take several steps in each direction.
        let mut found = decisions.to_vec();
        found.dedup_by(|one, other| one == other && matches!(one, Grew | Shrank));
        (found != expected).then(|| format!("the leader decided {decisions:?} instead of {expected:?}"))
    }
}

/// A decision of the leader that depends on metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Decision {
    Healed,
    HealingFailed,
    TrialPassed,
    TrialFailed,
    Finished,
    Grew,
    Shrank,
}

impl Decision {
    pub const ALL: [Self; 7] = [
        Self::Healed,
        Self::HealingFailed,
        Self::TrialPassed,
        Self::TrialFailed,
        Self::Finished,
        Self::Grew,
        Self::Shrank,
    ];

    /// Returns the decision that an event records, if any.
    ///
    /// `is_undone` tells whether the latest update was rolled back, because a rollback ends with the same step as a
    /// trial that passes.
    pub fn of(event: &EventKind, is_undone: bool) -> Option<Self> {
        match event {
            EventKind::Audited(Audit::Healing { .. }) => Some(Self::Healed),
            EventKind::Audited(Audit::HealingFailed { .. }) => Some(Self::HealingFailed),
            EventKind::TopologyUpgrading { to: Some(step), .. } => match step {
                UpgradeStep::Finish if !is_undone => Some(Self::TrialPassed),
                UpgradeStep::Undo(RollbackReason::Degraded(_)) => Some(Self::TrialFailed),
                _ => None,
            },
            EventKind::TopologyAssigned { placed: 0, unplaced: 0, .. } => Some(Self::Finished),
            EventKind::TopologyScaled { decision, .. } => match decision.kind {
                DecisionKind::Grow(_) => Some(Self::Grew),
                DecisionKind::Shrink => Some(Self::Shrank),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns the distinct names of some decisions.
    pub fn names(decisions: &[Self]) -> BTreeSet<String> {
        decisions.iter().map(|it| format!("{it:?}")).collect()
    }
}
