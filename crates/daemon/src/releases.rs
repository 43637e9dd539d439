//! Finds the topologies whose programs are too old for this release.
//!
//! A deployed topology keeps its own binary when the daemons are upgraded. Workers relay checkpoint files only for
//! programs of release 0.5.0 or later.

use std::collections::BTreeMap;

use squall_types::Code;
use squall_types::cluster::checkpoint_files::{FORMAT_WITH_LARGE_FILES, NEWEST_FORMAT};
use squall_types::topology::Topology;
use squall_types::topology::settings::PIPELINE;

/// The error code for a node or a program that is too old for this release.
pub const TOO_OLD: Code = Code::new(5048);

/// A smaller package cannot contain Squall. It starts another binary, whose release its description does not tell.
const MIN_PROGRAM_BYTES: u64 = 1 << 20;

/// Returns `true` if a topology's package needs a slot protocol that this release lacks.
pub fn is_old_program(topology: &Topology, package_bytes: u64) -> bool {
    let is_old = match NEWEST_FORMAT.get(&topology.config) {
        Some(format) => format < FORMAT_WITH_LARGE_FILES,
        // Release 0.2 states no format, but neither does a description to which a user has added checkpoints.
        None => PIPELINE.is_set(&topology.config),
    };

    is_old && topology.checkpoints.is_some() && package_bytes >= MIN_PROGRAM_BYTES
}

/// The topologies that prevent the upgrade of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("this release cannot run the programs of these topologies, which are older than 0.5.0: {}", self.list())]
pub struct OldPrograms {
    /// The step that replaces the program, by the topology's name.
    steps: BTreeMap<String, &'static str>,
}

impl OldPrograms {
    /// The advice for an operator.
    pub const NEXT_STEP: &'static str =
        "nothing was changed; start release 0.5.0 on this node, take those steps with it, and then upgrade again";

    /// Adds a topology if its program is [old](is_old_program).
    pub fn check(&mut self, topology: &Topology, package_bytes: u64) {
        if !is_old_program(topology, package_bytes) {
            return;
        }

        let is_pipeline = PIPELINE.is_set(&topology.config);
        let step = if is_pipeline { "run `squall upgrade`" } else { "submit a new build" };
        self.steps.insert(topology.name.to_string(), step);
    }

    /// Ends the search.
    ///
    /// # Errors
    /// Fails if a topology was added.
    pub fn into_result(self) -> Result<(), Self> {
        if self.steps.is_empty() { Ok(()) } else { Err(self) }
    }

    fn list(&self) -> String {
        let named: Vec<_> = self.steps.iter().map(|(name, step)| format!("{name} ({step})")).collect();
        named.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const BINARY: u64 = 50 << 20;

    fn topology(name: &str, format: Option<u16>, is_pipeline: bool) -> Topology {
        let mut description = json!(Topology::new(name));
        description["checkpoints"] = json!({ "interval": "1s" });
        if let Some(format) = format {
            description["config"][NEWEST_FORMAT.key()] = format.into();
        }
        if is_pipeline {
            description["config"][PIPELINE.key()] = json!({ "file": "" });
        }

        serde_json::from_value(description).unwrap()
    }

    #[test]
    fn only_old_binaries_that_take_checkpoints_are_named() {
        let mut old = OldPrograms::default();
        old.check(&topology("current", Some(6), true), BINARY);
        old.check(&topology("edited", None, false), BINARY);
        old.check(&topology("script", Some(5), true), 40);
        old.check(&Topology { checkpoints: None, ..topology("acked", Some(5), true) }, BINARY);
        assert_eq!(old.clone().into_result(), Ok(()));

        old.check(&topology("sales", Some(5), true), BINARY);
        old.check(&topology("ancient", None, true), BINARY);
        old.check(&topology("words", Some(5), false), BINARY);

        let error = old.into_result().unwrap_err().to_string();
        let expected = ": ancient (run `squall upgrade`), sales (run `squall upgrade`), words (submit a new build)";
        assert!(error.ends_with(expected), "{error}");
    }
}
