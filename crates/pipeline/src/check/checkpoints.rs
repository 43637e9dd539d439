//! Checks the sections `[checkpoints]` and `[state]`.

use squall::Checkpoints;
use squall_connectors::registry::missing_feature;

use super::Checker;
use crate::document::{Item, Node};
use crate::keys::{CheckpointKeys, StateKeys};

impl Checker<'_> {
    /// Returns the memory budget of state, if the file sets one.
    pub(super) fn state_memory(&mut self, root: &Node) -> Option<String> {
        let node = root.get("state").filter(|node| matches!(node.item, Item::Table(_)))?;
        let StateKeys { memory, max_rejected } = self.reader.read(node, &[])?;
        match max_rejected.as_deref().map(squall_types::size::parse) {
            Some(Err(error)) => _ = self.reader.problems.at(&node.span_of(["max_rejected"]), error.to_string()),
            Some(Ok(0)) => {
                let problem = self.reader.problems.at(&node.span_of(["max_rejected"]), "`max_rejected` cannot be 0");
                problem.help("to keep no records of a component, give it on_error = \"skip\"");
            }
            _ => {}
        }

        let memory = memory?;
        if let Err(error) = squall::parse_state_memory(&memory) {
            self.reader.problems.at(&node.span_of(["memory"]), error);
        }
        Some(memory)
    }

    pub(super) fn checkpoints(&mut self, root: &Node) -> Option<CheckpointKeys> {
        let node = root.get("checkpoints").filter(|node| matches!(node.item, Item::Table(_)))?;
        let keys: CheckpointKeys = self.reader.read(node, &[])?;
        let problems = &mut self.reader.problems;
        if keys.interval.is_some_and(|interval| interval.0 < Checkpoints::MIN_INTERVAL) {
            let shortest = squall::duration::format(Checkpoints::MIN_INTERVAL);
            problems.at(&node.span_of(["interval"]), format!("`interval` must be at least {shortest}"));
        }
        if let Some(feature) = missing_feature("s3").filter(|_| keys.s3.is_some()) {
            problems.at(&node.span_of(["s3"]), "this build cannot keep checkpoints in S3").suggest_feature(feature);
        }
        if let Some(Err(error)) = keys.s3.as_ref().map(squall::S3Store::validate) {
            problems.at(&node.span_of(["s3"]), error);
        }
        // The store's settings are part of the description, which the read role can see.
        for key in ["secret_access_key", "session_token"] {
            if let Some(literal) = node.get("s3").and_then(|s3| s3.get(key)).filter(|it| it.as_text().is_some()) {
                let problem = problems.at(&literal.span, format!("`{key}` cannot be a literal"));
                problem.help("write { secret = \"NAME\" }, { env = \"NAME\" } or { file = \"PATH\" }");
            }
        }
        Some(keys)
    }
}
