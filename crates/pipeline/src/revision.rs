//! Keeps a pipeline on the revision of SQL that has written its state.

use squall_sql::{Notes, Revision};

use crate::model::{Component, Original, Pipeline};
use crate::problem::InvalidFile;

/// The most expressions that a message lists for one component.
const LISTED: usize = 3;
/// The length at which an expression is truncated.
const MAX_BYTES: usize = 100;

impl Pipeline {
    /// Returns the pipeline as it continues from state of the given revision. That is 0 if the state records none.
    ///
    /// # Errors
    /// Fails if a query is not valid in that revision.
    pub fn continuing(self, revision: u32) -> Result<Self, InvalidFile> {
        let revision = Revision::of_number(revision);
        if revision == self.revision || !self.follows_state() {
            return Ok(self);
        }

        let Original { file, contents, params } = &self.original;
        Self::parse_within(file, contents, params, self.readable, revision)
    }

    /// Returns `true` if [`continuing`](Self::continuing) can change the pipeline.
    pub fn follows_state(&self) -> bool {
        self.top.sql_revision.is_none()
            && self.depends_on_revision()
            && self.components.iter().any(Component::is_stateful)
    }

    fn revised_parts(&self, component: &Component) -> Vec<String> {
        self.notes.get(&component.id).map(Notes::corrections).unwrap_or_default()
    }

    fn depends_on_revision(&self) -> bool {
        self.components.iter().any(|component| !self.revised_parts(component).is_empty())
    }

    /// Returns `true` if a component may compute other results than in the first revision.
    pub(crate) fn is_revised(&self, component: &Component) -> bool {
        self.revision > Revision::First && !self.revised_parts(component).is_empty()
    }

    /// Returns the latest revision that gives the same results.
    pub(crate) fn effective_revision(&self) -> Revision {
        if self.depends_on_revision() { self.revision } else { Revision::LATEST }
    }

    /// Describes the results that a rebuild would correct, unless the file has chosen its revision.
    pub(crate) fn outdated(&self) -> Vec<String> {
        let describe = |component: &Component| {
            let corrections = self.revised_parts(component);
            let listed =
                Vec::from_iter(corrections.iter().take(LISTED).map(|it| &it[..it.floor_char_boundary(MAX_BYTES)]));

            (!listed.is_empty()).then(|| {
                format!(
                    "`{}` keeps the SQL rules of release 0.3 for its state, which may affect {}; --rebuild corrects that, \
                     and sql_revision = 1 accepts it",
                    component.id,
                    listed.join("; ")
                )
            })
        };

        let is_behind = self.revision < Revision::LATEST && self.top.sql_revision.is_none();
        self.components.iter().filter(|_| is_behind).filter_map(describe).collect()
    }
}
