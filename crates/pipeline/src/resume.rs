//! Decides whether a local run that can be resumed takes checkpoints.

use std::path::Path;

use squall::store::{DirectoryStore, StoreError};
use squall_connectors::registry::Commits;

use crate::model::{Component, Kind, Pipeline};

impl Pipeline {
    /// Prepares a local run that resumes from a state directory or a savepoint. Call it before [`local`](Self::local).
    ///
    /// Without a `[checkpoints]` section, this turns checkpoints on if the directory was created with them, or if it is
    /// new and the pipeline only turns recorded files into files.
    ///
    /// # Errors
    /// Fails if the directory cannot be opened, read or written.
    pub fn prepare_resume(&mut self, state_dir: Option<&Path>) -> Result<(), StoreError> {
        let if_new = self.has_checkpoints() || (self.checkpoints.is_none() && self.is_file_to_file());
        let uses_checkpoints = match state_dir {
            Some(path) => DirectoryStore::open(path)?.uses_checkpoints(if_new)?,
            None => if_new,
        };
        if uses_checkpoints {
            self.checkpoints.get_or_insert_default();
        }
        Ok(())
    }

    /// Returns `true` if checkpoints make the output exactly once, and neither delay live output nor change the requests
    /// that a server gets.
    fn is_file_to_file(&self) -> bool {
        let is_file_sink = |it: &Component| match &it.kind {
            Kind::Sink { connector, .. } => {
                connector.local_path().is_some() && matches!(connector.commits(), Commits::AfterCheckpoints(_))
            }
            _ => false,
        };
        let qualifies = |it: &Component| match &it.kind {
            Kind::Source { connector, .. } => connector.facts().reads_files && connector.is_bounded(),
            Kind::Sink { .. } => is_file_sink(it) || it.writes_stdout(),
            // A checkpoint waits for the acks of a shell bolt, whose child may hold rows for any time.
            Kind::Operator(_) => it.type_name != "shell",
            Kind::Query { .. } | Kind::View(_) | Kind::Result(_) => true,
        };
        self.components.iter().any(is_file_sink) && self.components.iter().all(qualifies)
    }
}
