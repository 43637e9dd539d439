//! Reports the topologies that lack the latest value of a secret, and will not get it without an operator.

use squall_control::State;
use squall_control::registry::{SecretUse, UseStage};
use squall_proto::v1;
use squall_proto::v1::secret_use::State as UseState;
use squall_types::cluster::TopologyName;
use squall_types::{Code, Message};

use super::issues::amber;

const TRIAL_FAILED: Code = Code::new(6214);
const NEEDS_RESTART: Code = Code::new(6215);

/// Describes a topology's part in a roll-out.
pub(crate) fn describe(state: &State, name: &TopologyName, used: &SecretUse) -> v1::SecretUse {
    let mut cause = String::new();
    let use_state = match &used.stage {
        UseStage::Waiting if state.topology(name).is_some_and(|it| !it.restarts_for_secrets()) => {
            UseState::NeedsRestart
        }
        UseStage::Waiting => UseState::Waiting,
        UseStage::OnTrial | UseStage::Returning => UseState::OnTrial,
        UseStage::Unproven => UseState::Unproven,
        UseStage::Passed => UseState::Passed,
        UseStage::Failed(reason) => {
            cause = reason.to_string();
            UseState::Failed
        }
    };
    v1::SecretUse { topology: name.to_string(), state: use_state.into(), cause }
}

/// Returns the issues of all topologies, or of one.
pub(super) fn concerns(state: &State, only: Option<&TopologyName>, sees_rows: bool) -> Vec<v1::Concern> {
    let mut concerns = Vec::new();
    for (secret, rollout) in state.rollouts() {
        for (name, used) in rollout.iter().filter(|(name, _)| only.is_none_or(|only| only == *name)) {
            let subject = format!("topology {name}");
            let described = describe(state, name, used);

            if described.state() == UseState::Failed {
                let reason = if sees_rows { described.cause.as_str() } else { Message::HIDDEN };
                let cause = format!("it returned to the previous value of secret {secret}: {reason}");
                let next_step = format!(
                    "run `squall secrets set {secret}` with the right value, or with the same one once the server accepts it"
                );
                concerns.push(amber(subject, TRIAL_FAILED, cause, next_step));
            } else if described.state() == UseState::NeedsRestart && !state.is_rollout_paused(secret) {
                let cause =
                    format!("it has the previous value of secret {secret}, because a restart could lose rows or state");
                concerns.push(amber(subject, NEEDS_RESTART, cause, format!("squall restart {name}")));
            }
        }
    }
    concerns
}
