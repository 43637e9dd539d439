//! Keeps a pipeline on the revision of SQL that has written its state, and on the results of that state.

use squall_sql::Revision;

use crate::document::Item;
use crate::files::Readable;
use crate::model::{Component, IMPLIED_KEY, Pipeline};
use crate::problem::{InvalidFile, Problems};

/// The most expressions that a message lists for one component.
const LISTED: usize = 3;
/// The length at which an expression is truncated.
const MAX_BYTES: usize = 100;

impl Pipeline {
    /// Parses a file in the latest revision in which it is valid.
    pub(crate) fn parse_latest(
        file: &str,
        contents: &[u8],
        params: &[(String, String)],
        readable: &Readable,
    ) -> Result<Self, InvalidFile> {
        let parse = |revision| {
            Self::parse_within(file, contents, params, readable.clone(), revision).map(Self::with_default_clock)
        };

        parse(Revision::LATEST).or_else(|error| {
            // A result can have another type in the latest revision, and a released file must stay valid.
            let Ok(mut pipeline) = parse(Revision::First) else {
                return Err(error);
            };

            let warning = "the pipeline's types fit only `sql_revision = 1`, which it therefore uses; set 3 to see why";
            pipeline.file_warnings.push(warning.to_owned());
            Ok(pipeline)
        })
    }

    /// Returns the pipeline as it continues from state of the given revision, which is 0 if the state records none. The
    /// components in `reset` start empty.
    ///
    /// # Errors
    /// Fails if the file asks for another revision, or is not valid in this one.
    pub fn continuing(self, revision: u32, reset: &[String]) -> Result<Self, InvalidFile> {
        let revision = self.latest_like(Revision::of_number(revision));
        if revision == self.latest_like(self.revision) || !self.keeps_state(reset) {
            return Ok(self);
        }

        if self.top.sql_revision.is_some() {
            let mut problems = Problems::default();
            let message = format!("the pipeline's state has revision {} of SQL", revision.number());
            let help = "pass --rebuild, or remove this key";
            problems.at(&self.root.span_of(["sql_revision"]), message).help(help);
            return Err(problems.into_error(&self.quotable));
        }

        let mut continued = Self::parse_clocked(&self.original, self.readable, revision, self.findings.clocked)?;
        continued.findings.clock_obstacle = self.findings.clock_obstacle;
        Ok(continued)
    }

    /// Returns the pipeline as it continues from state in which materialized views have no results. Those would lack
    /// their earlier rows, so they are left out unless the components in `reset` are all that have state.
    #[must_use]
    pub fn without_implied_results(mut self, reset: &[String]) -> Self {
        if !self.implies_results() || !self.keeps_state(reset) {
            return self;
        }

        self.components.retain(|it| !it.result().is_some_and(|result| result.is_implied));
        for section in self.root.entries_mut().iter_mut().filter(|section| section.key == "result") {
            if let Item::Table(results) = &mut section.node.item {
                results.retain(|result| result.node.get(IMPLIED_KEY).is_none());
            }
        }

        let warning = "the state is from release 0.4, so the materialized views become results only with --rebuild";
        self.file_warnings.push(warning.to_owned());
        Self { omits_results: true, ..self }
    }

    /// Returns the pipeline as it [continues](Self::continuing) from state of the given revision, which may
    /// [lack](Self::without_implied_results) the results of materialized views.
    ///
    /// # Errors
    /// Fails like [`continuing`](Self::continuing).
    pub fn following(self, revision: u32, has_implied_results: bool, reset: &[String]) -> Result<Self, InvalidFile> {
        let pipeline = self.continuing(revision, reset)?;
        Ok(if has_implied_results { pipeline } else { pipeline.without_implied_results(reset) })
    }

    /// Returns `true` if [`following`](Self::following) or [`keeping_arrival_filters`](Self::keeping_arrival_filters) can have an
    /// effect.
    pub fn follows_state(&self) -> bool {
        let depends_on_revision = self.latest_like(Revision::First) != Revision::LATEST;
        self.implies_results()
            || self.has_default_clock()
            || depends_on_revision && self.components.iter().any(Component::is_stateful)
    }

    fn implies_results(&self) -> bool {
        self.components.iter().filter_map(Component::result).any(|result| result.is_implied)
    }

    fn keeps_state(&self, reset: &[String]) -> bool {
        let is_reset = |it: &Component| self.upstream(it).chain([it]).any(|before| reset.contains(&before.id));
        self.components.iter().any(|it| it.is_stateful() && !is_reset(it))
    }

    /// Describes the parts of a component that a revision after `revision` changes.
    fn revised_parts(&self, component: &Component, revision: Revision) -> Vec<String> {
        self.notes.get(&component.id).map_or_default(|notes| notes.corrections_since(revision))
    }

    /// Returns the latest revision that gives this pipeline the results of `revision`.
    fn latest_like(&self, revision: Revision) -> Revision {
        let notes = || self.components.iter().filter_map(|component| self.notes.get(&component.id));

        if revision == Revision::First && notes().any(|notes| !notes.corrections().is_empty()) {
            Revision::First
        } else if revision < Revision::Third && notes().any(|it| !it.corrections_since(Revision::Second).is_empty()) {
            Revision::Second
        } else {
            Revision::LATEST
        }
    }

    /// Returns the revisions, up to the pipeline's own, that change a component's results.
    pub(crate) fn revisions_of(&self, component: &Component) -> Vec<Revision> {
        let mut revisions = Vec::new();
        let Some(notes) = self.notes.get(&component.id) else { return revisions };

        if self.revision >= Revision::Second && !notes.corrections().is_empty() {
            revisions.push(Revision::Second);
        }
        if self.revision >= Revision::Third && !notes.corrections_since(Revision::Second).is_empty() {
            revisions.push(Revision::Third);
        }
        revisions
    }

    /// Returns the revision that the file sets, or else the latest that gives the same results.
    pub(crate) fn effective_revision(&self) -> Revision {
        if self.top.sql_revision.is_some() { self.revision } else { self.latest_like(self.revision) }
    }

    /// Describes the results that a rebuild would correct, unless the file has chosen its revision.
    pub(crate) fn outdated(&self) -> Vec<String> {
        let release = if self.revision == Revision::First { "0.3" } else { "0.4" };
        let describe = |component: &Component| {
            let corrections = self.revised_parts(component, self.revision);
            let listed =
                Vec::from_iter(corrections.iter().take(LISTED).map(|it| &it[..it.floor_char_boundary(MAX_BYTES)]));

            (!listed.is_empty()).then(|| {
                format!(
                    "`{}` keeps the SQL rules of release {release} for its state, which may affect {}; --rebuild \
                     corrects that, and sql_revision = {} accepts it",
                    component.id,
                    listed.join("; "),
                    self.revision.number()
                )
            })
        };

        let is_behind = self.revision < Revision::LATEST && self.top.sql_revision.is_none();
        self.components.iter().filter(|_| is_behind).filter_map(describe).collect()
    }
}
