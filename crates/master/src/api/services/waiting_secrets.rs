//! Gives the waiting value of a secret to the processes that an update or a restart is about to start.

use std::collections::BTreeMap;

use squall_control::registry::{RegistryCommand, SecretStep, SecretSteps, UseStage};
use squall_control::{Command, Deployed, State};

use crate::pipelines::options::Options;

/// Returns the command that must precede a restart of `old`, or its update to `new`.
///
/// A topology that the leader cannot restart has no other chance to get the value. A value that has failed may need the
/// new options, such as another host. Any other update keeps its values, so that a wrong one cannot undo it.
pub(super) fn adopt(state: &State, old: &Deployed, new: Option<&Deployed>) -> Option<Command> {
    let mut steps = BTreeMap::new();
    for (secret, used) in state.secret_uses(old.name()) {
        let needs_operator =
            used.stage == UseStage::Waiting && !old.restarts_for_secrets() && !state.is_rollout_paused(secret);
        let has_new_options = |new: &Deployed| {
            let before = Options::of(old);
            let after = Options::of(new);
            let mut components = new.shape().checked().components().iter().map(|it| it.id.as_str());
            components.any(|id| after.uses(id, secret) && after.is_changed(&before, id))
        };

        let lacks_value = matches!(used.stage, UseStage::Waiting | UseStage::Failed(_));
        if needs_operator || (lacks_value && new.is_some_and(has_new_options)) {
            steps.insert(secret.clone(), SecretStep::Try);
        }
    }

    if steps.is_empty() {
        return None;
    }
    let steps = SecretSteps { topology: old.name().clone(), seen: state.revision(), steps, restarts: false };
    Some(RegistryCommand::StepSecrets(steps).into())
}
