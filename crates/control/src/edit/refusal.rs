//! The reasons for which an edit is refused.

use squall_types::{Code, nearest};

use super::plan::MAX_PLAN_SIZE;

/// An edit that cannot be applied as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsafeEdit {
    /// The edit would leave a target wrong.
    #[error("{harm}")]
    NeedsRebuild {
        /// The first component that would be wrong.
        harm: Harm,
        /// The components whose reset makes the edit acceptable.
        reset: Vec<String>,
    },
    /// A bolt with state is renamed or reset, but its state is only in the running processes.
    #[error("`{name}` has state but no checkpoints, so it cannot be renamed or reset")]
    NeedsCheckpoints {
        /// The bolt.
        name: String,
    },
    /// Several old or new components have the same definition.
    #[error("cannot tell whether `{name}` is the renamed `{}`", candidates.join("` or `"))]
    AmbiguousRename {
        /// The new component.
        name: String,
        /// The old components that it could be.
        candidates: Vec<String>,
    },
    /// The key `renamed_from` names no old component that is still free.
    #[error("`{name}` is renamed from `{from}`, but the previous version has no such component of the same section")]
    UnknownRename {
        /// The new component.
        name: String,
        /// The value of `renamed_from`.
        from: String,
    },
    /// A plan is too large to compare.
    #[error("a pipeline with more than {MAX_PLAN_SIZE} components and inputs cannot be edited")]
    TooLarge,
    /// A component to reset is not in the new plan.
    #[error("cannot reset `{name}`, because the pipeline has no such component")]
    UnknownReset {
        /// The name that was given.
        name: String,
        /// The names of the plan's components.
        known: Vec<String>,
    },
}

/// The way in which an edit would make a result wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each message names its fields")]
pub enum Harm {
    #[error("`{name}` would start empty, but `{input}` has already emitted rows that it may later change or remove")]
    Missed { name: String, input: String },
    #[error(
        "`{name}` or its input has changed, so its results for the earlier rows of the updating `{input}` would stay wrong"
    )]
    Changed { name: String, input: String },
    #[error(
        "the fields, key or format of the source `{name}` have changed, so its later changes would not match its earlier rows"
    )]
    Stored { name: String },
    #[error(
        "`{added}` would read its input from the start, but `{name}` keeps the rows that it got from `{earlier}`, so \
         rows could count twice"
    )]
    Repeated { name: String, added: String, earlier: String },
    #[error(
        "`{added}` reads {after} instead of {before}, but `{name}` keeps its earlier rows, so rows could count twice"
    )]
    Moved { name: String, added: String, before: String, after: String },
    #[error("`{name}` would start without the state of `{earlier}`, and write partial results to `{sink}`")]
    Emptied { name: String, sink: String, earlier: String },
    #[error("the condition on the totals in `{name}` has changed, so `{sink}` would keep rows that no longer meet it")]
    Undeleted { name: String, sink: String },
}

impl Harm {
    /// Returns the component whose reset removes the harm, and another for the case that the first is gone or reset.
    pub(super) fn components_to_reset(&self) -> (&str, &str) {
        match self {
            Self::Missed { name, input } | Self::Changed { name, input } => (input, name),
            Self::Repeated { name, added, .. } | Self::Moved { name, added, .. } => (added, name),
            Self::Undeleted { sink, .. } => (sink, sink),
            Self::Stored { name } | Self::Emptied { name, .. } => (name, name),
        }
    }
}

impl UnsafeEdit {
    /// The error code.
    pub const CODE: Code = Code::new(5044);

    /// Returns the suggested fix.
    pub fn next_step(&self) -> String {
        match self {
            Self::NeedsRebuild { harm, reset } => {
                let rename = match harm {
                    Harm::Repeated { added: name, earlier, .. } | Harm::Emptied { name, earlier, .. }
                        if name != earlier =>
                    {
                        format!("if `{name}` replaces `{earlier}`, give it renamed_from = \"{earlier}\"; otherwise ")
                    }
                    Harm::Moved { before, .. } => format!("if that is the same input, keep {before}; otherwise "),
                    _ => String::new(),
                };
                format!(
                    "{rename}run the new file under another name with new targets; or deactivate the pipeline, empty its \
                     targets, and pass --reset {}, which starts that and everything after it empty",
                    reset.join(" --reset ")
                )
            }
            Self::NeedsCheckpoints { .. } => {
                "turn checkpoints on in an update of its own, or use --in-place, which discards all state".to_owned()
            }
            Self::AmbiguousRename { candidates, .. } => format!(
                "give each renamed component its old name, as in renamed_from = {:?}",
                candidates.first().map_or("", String::as_str)
            ),
            Self::TooLarge => "split it into several pipelines".to_owned(),
            Self::UnknownRename { .. } => "correct or remove `renamed_from`".to_owned(),
            Self::UnknownReset { name, known } => match nearest(name, known.iter().map(String::as_str)) {
                Some(similar) => format!("did you mean `{similar}`?"),
                None => format!("name one of `{}`", known.join("`, `")),
            },
        }
    }
}
