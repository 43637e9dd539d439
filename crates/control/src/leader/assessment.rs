//! Conclusions that the leader's host draws from a topology's metrics and health issues.

use std::collections::BTreeMap;

use squall_types::cluster::{SecretName, TopologyName};

use super::opening::Opening;

/// The result of comparing a new version with the one on standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The new version is no worse, is idle, or is not on trial.
    Passed,
    /// The leader has no metrics of one of the versions.
    Unknown,
    /// The new version is starting, or none of its tuples has succeeded yet.
    Unproven,
    /// The new version is worse, for this reason.
    Worse(String),
}

/// The facts about one topology that the leader cannot derive from slot reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assessment {
    /// The verdict on its current version.
    pub verdict: Verdict,
    /// The state of the components that its current version has changed, while that is on trial.
    pub opening: Opening,
    /// The state of the components that use each secret with a roll-out.
    pub secrets: BTreeMap<SecretName, Opening>,
    /// Whether the current version rejects more records than the standby version, or has no metrics yet.
    pub may_reject_more: bool,
    /// Whether the topology's checkpoints may hold output whose commit is not confirmed.
    pub may_have_uncommitted_output: bool,
    /// A component reports a problem, or output is kept for a removed sink.
    pub has_problem: bool,
}

/// The assessment that is assumed for a topology that has none. It is cautious, so that no decision based on it loses
/// data.
static UNKNOWN: Assessment = Assessment {
    verdict: Verdict::Unknown,
    opening: Opening::Starting,
    secrets: BTreeMap::new(),
    may_reject_more: true,
    may_have_uncommitted_output: true,
    has_problem: true,
};

#[cfg(test)]
impl Assessment {
    pub(super) fn unknown() -> &'static Self {
        &UNKNOWN
    }
}

/// Assessments by topology.
#[derive(Clone, Debug, Default)]
pub struct Assessments(BTreeMap<TopologyName, Assessment>);

impl Assessments {
    pub(super) fn of(&self, name: &TopologyName) -> &Assessment {
        self.0.get(name).unwrap_or(&UNKNOWN)
    }
}

impl FromIterator<(TopologyName, Assessment)> for Assessments {
    fn from_iter<I: IntoIterator<Item = (TopologyName, Assessment)>>(assessments: I) -> Self {
        Self(assessments.into_iter().collect())
    }
}
