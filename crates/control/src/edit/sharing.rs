//! Finds sources of two pipelines that would divide a stream between them.

use super::facts::{History, Position};
use super::plan::{Node, Plan, Role};

/// Two sources with one position on a server, if their servers are the same. A plan does not record those.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedPosition {
    /// The source of the new pipeline.
    pub source: String,
    /// The source of the running pipeline.
    pub other: String,
    /// The option that names the position.
    pub option: String,
}

/// Returns the sources of `new` that would take records from a source of `running`.
pub fn shared_positions(running: &Plan, new: &Plan) -> Vec<SharedPosition> {
    let mut shared = Vec::new();

    for source in new.nodes.iter().filter(|it| it.role == Role::Source && it.facts.history == History::Acked) {
        let Position::OnServer { option, .. } = &source.facts.position else { continue };
        let is_same = |it: &&Node| it.facts.position == source.facts.position && it.has_recorded_target_of(source);

        if let Some(other) = running.nodes.iter().find(is_same) {
            shared.push(SharedPosition {
                source: source.name.clone(),
                other: other.name.clone(),
                option: option.clone(),
            });
        }
    }
    shared
}
