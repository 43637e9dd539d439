//! The reasons for which an edit is refused.

use squall_types::{Code, nearest};

use super::open_choices::OpenChoice;
use super::plan::MAX_PLAN_SIZE;
use super::reset::ResetAdvice;

const FROM_NOW_ON: &str = "pass --from-now-on, which keeps the results so far and applies the edit to later rows";

/// An edit that cannot be applied as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsafeEdit {
    /// The edit would leave a target wrong.
    #[error("{harm}")]
    NeedsRebuild {
        /// The first component that would be wrong.
        harm: Box<Harm>,
        /// The reset that makes the edit acceptable.
        reset: Box<ResetAdvice>,
        /// The reason why the edit cannot be rebuilt, if there is one.
        obstacle: Option<Box<Obstacle>>,
    },
    /// The edit would apply only to later rows, and cannot be rebuilt.
    #[error("{harm}, and the edit cannot be rebuilt: {obstacle}")]
    OnlyLaterRows {
        /// The first output that would be partial.
        harm: Box<Harm>,
        /// The reason why the edit cannot be rebuilt.
        obstacle: Box<Obstacle>,
    },
    /// The edit needs a rebuild that does more than apply it to the history.
    #[error("{harm}; a rebuild corrects that, but {doubt}")]
    NeedsConsent {
        /// The first component that would be wrong.
        harm: Box<Harm>,
        /// The further effect of the rebuild.
        doubt: Doubt,
        /// Whether the edit may apply from now on instead.
        allows_later_rows: bool,
    },
    /// A rebuild would not give the right result.
    #[error("cannot rebuild: {obstacle}")]
    CannotRebuild {
        /// The reason.
        obstacle: Obstacle,
        /// The reset to use instead, if nothing removes the obstacle.
        reset: Option<Box<ResetAdvice>>,
    },
    /// An upgrade needs a rebuild, after which a target could have the keys of both releases.
    #[error("{harm}; after the rebuild that corrects this, `{sink}` could keep keys that only the earlier values gave")]
    StaleKeys {
        /// The reason for the rebuild.
        harm: Box<Harm>,
        /// The sink.
        sink: String,
        /// Whether the sink can delete those keys.
        can_delete: bool,
    },
    /// `--delete-stale` would have no effect.
    #[error(
        "--delete-stale has no effect, because no PostgreSQL, MySQL or Redis sink with a key gets a complete result"
    )]
    NothingComplete,
    /// A rollback would cross a rebuild.
    #[error("a rebuild has replaced the state of that version")]
    Rebuilt,
    /// A rollback would cross a reset, and leave state incomplete.
    #[error("a reset has dropped the state of `{name}`, and that version would not read the earlier rows of `{input}`")]
    WasReset {
        /// The bolt or result.
        name: String,
        /// The source.
        input: String,
    },
    /// A bolt with state is renamed or reset, but its state is only in the running processes.
    #[error("`{name}` has state but no checkpoints, so it cannot be renamed or reset")]
    NeedsCheckpoints {
        /// The bolt.
        name: String,
    },
    /// A source is reset, but its server still has its position.
    #[error(
        "a reset of `{name}` would not read its earlier input, because the server keeps the position of its `{option}` \
         {value:?}"
    )]
    KeptPosition {
        /// The source.
        name: String,
        /// The option that names the position.
        option: String,
        /// The value of that option.
        value: String,
        /// Whether the source would skip its earlier input even without a position.
        starts_late: bool,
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
    /// The edit needs a choice that the file does not make.
    #[error("{}", .0.cause)]
    OpenChoice(Box<OpenChoice>),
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
    #[error(
        "`{name}` filters or computes its updating rows in another way, so `{sink}` would keep rows that nothing removes"
    )]
    Undeleted { name: String, sink: String },
    #[error("`{name}` has a new slot, so the targets would keep changes from after the savepoint that no longer hold")]
    NewSlot { name: String },
    #[error("the result `{name}` has other columns, another `key` or `order`, or has gained or lost `keep`")]
    Layout { name: String },
    #[error(
        "an earlier release could give {expressions} in `{name}` other values, so removals would not match the rows \
         that it has added"
    )]
    Revised { name: String, expressions: String },
    #[error("`{name}` would show the edit only for later rows")]
    Partial { name: String },
}

/// The reason why a rebuild must be requested.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each message names its fields")]
pub enum Doubt {
    #[error("`{name}` uses {feature}, which would give the whole history today's values")]
    Varies { name: String, feature: String },
    #[error("`{name}` must load its table again, and output pauses meanwhile")]
    Reloads { name: String },
    #[error(
        "`{name}` does not know which keys it has written, so its target could keep some that the new result lacks"
    )]
    UnknownKeys { name: String, can_delete: bool },
    #[error("the targets may have later rows than the savepoint")]
    Savepoint,
    #[error("output pauses meanwhile, because the pipeline runs on an earlier release")]
    EarlierRelease,
}

impl Doubt {
    fn next_step(&self) -> String {
        match self {
            Self::UnknownKeys { name, can_delete: true } => format!(
                "repeat the command with --delete-stale, which deletes all keys that the new result lacks; if other \
                 rows belong in the target, set shared_target = true on `{name}` instead"
            ),
            Self::UnknownKeys { name, can_delete: false } => {
                format!("give `{name}` a new target, or repeat the command with --rebuild to accept that")
            }
            Self::EarlierRelease => "repeat the command with --upgrade, or with --rebuild to accept that".to_owned(),
            _ => "repeat the command with --rebuild to accept that".to_owned(),
        }
    }
}

/// The reason why a rebuild is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each message names its fields")]
pub enum Obstacle {
    #[error("a rebuild needs checkpoints, before and after the edit")]
    NoCheckpoints,
    #[error("there is no state from this release that records the earlier version")]
    NoPlan,
    #[error("--since applies to Kafka topics, and none is replayed")]
    NoTopic,
    #[error("`{name}` is a source of type {kind}, which cannot read its input again")]
    Unreplayable { name: String, kind: String },
    #[error("the source `{name}` is new, reset or reads another input, so it has no history")]
    NewSource { name: String },
    #[error("`{name}` has another format, or a `key` was added or removed, so its positions do not apply")]
    Framing { name: String },
    #[error("the new start of `{name}` is later than the old one, or its release cannot replay from there")]
    LaterStart { name: String },
    #[error("`{name}` uses {feature}, so a replay would not repeat its results")]
    Clock { name: String, feature: String },
    #[error("`{name}` reads replayed rows and also `{input}`, which is not replayed")]
    Mixed { name: String, input: String },
    #[error("`{name}` follows an alert or rejected rows, so the history does not reach it")]
    Unreached { name: String },
    #[error("`{name}` would lose the keys that were last written before --since")]
    PartialTable { name: String },
    #[error("`{name}` would rank only a part of the first window after --since")]
    Ranks { name: String },
    #[error("the alert `{name}` has another key or other input columns, so it cannot keep its open alerts")]
    Alert { name: String },
    #[error("`{name}` has written a change log that the new result may not continue")]
    Log { name: String },
    #[error("`{name}` has written a change log whose values a rebuild may not repeat, since `{bolt}` uses {feature}")]
    LoggedValues { name: String, bolt: String, feature: String },
    #[error(
        "`{name}` has appended windows or other rows that wait for their time, and the edit may change when they are due"
    )]
    Windows { name: String },
}

impl From<Obstacle> for UnsafeEdit {
    fn from(obstacle: Obstacle) -> Self {
        Self::CannotRebuild { obstacle, reset: None }
    }
}

impl Obstacle {
    /// Returns the component whose history cannot be repeated, if no option or further flag changes that.
    pub(super) fn without_history(&self) -> Option<&str> {
        match self {
            Self::Unreplayable { name, .. }
            | Self::NewSource { name }
            | Self::Framing { name }
            | Self::Clock { name, .. }
            | Self::Mixed { name, .. }
            | Self::PartialTable { name } => Some(name),
            _ => None,
        }
    }

    fn next_step(&self) -> String {
        match self {
            Self::NoCheckpoints => "add `[checkpoints]` to the file, in an update of its own".to_owned(),
            Self::NoPlan => "run the unchanged file once without --rebuild".to_owned(),
            Self::NoTopic | Self::Ranks { .. } => "remove --since".to_owned(),
            Self::LaterStart { .. } => {
                "pass --since TIME, or restore the old start; for an earlier start on release 0.4, pass --upgrade"
                    .to_owned()
            }
            Self::Unreached { name } => {
                format!("also pass --reset {name}, which starts that and everything after it empty")
            }
            Self::Alert { name } => format!("also pass --reset {name}, which forgets them without resolving them"),
            Self::Log { name } | Self::LoggedValues { name, .. } | Self::Windows { name } => {
                format!("empty the target of `{name}` or give it a new one, and also pass --reset {name}")
            }
            _ => "run the new file under another name with new targets".to_owned(),
        }
    }
}

impl Harm {
    /// Returns the component whose reset removes the harm, and another for the case that the first is gone or reset.
    pub(super) fn components_to_reset(&self) -> (&str, &str) {
        match self {
            Self::Missed { name, input } | Self::Changed { name, input } => (input, name),
            Self::Repeated { name, added, .. } | Self::Moved { name, added, .. } => (added, name),
            Self::Undeleted { sink, .. } => (sink, sink),
            Self::Stored { name }
            | Self::Revised { name, .. }
            | Self::NewSlot { name }
            | Self::Layout { name }
            | Self::Partial { name }
            | Self::Emptied { name, .. } => (name, name),
        }
    }
}

impl UnsafeEdit {
    /// The error code.
    pub const CODE: Code = Code::new(5044);

    /// Returns the suggested fix.
    pub fn next_step(&self) -> String {
        match self {
            Self::NeedsRebuild { harm, reset, obstacle } => step_after_harm(harm, reset, obstacle.as_deref()),
            Self::OnlyLaterRows { obstacle, .. } if obstacle.without_history().is_some() => {
                format!("{FROM_NOW_ON}; or pass --reset with a component's name, which starts that empty")
            }
            Self::OnlyLaterRows { obstacle, .. } => {
                format!("{FROM_NOW_ON}; for a rebuild with --rebuild, {}", obstacle.next_step())
            }
            Self::NeedsConsent { doubt, allows_later_rows: true, .. } => {
                format!("{}; or {FROM_NOW_ON}", doubt.next_step())
            }
            Self::NeedsConsent { doubt, .. } => doubt.next_step(),
            Self::CannotRebuild { reset: Some(reset), .. } => {
                format!("remove --rebuild, and {}", reset.text_with_second_pipeline())
            }
            Self::CannotRebuild { obstacle, reset: None } => obstacle.next_step(),
            Self::StaleKeys { sink, can_delete: true, .. } => format!(
                "repeat the command with --delete-stale, which deletes the keys that the new result lacks; if other rows \
                 belong in the target, set shared_target = true on `{sink}` instead"
            ),
            Self::StaleKeys { sink, can_delete: false, .. } => format!(
                "`{sink}` cannot find those keys, so empty its target or give it a new one; then apply the file with \
                 --upgrade --rebuild, or run it with --rebuild"
            ),
            Self::NothingComplete => {
                "combine it with --rebuild, without --since, for a sink that has its target to itself".to_owned()
            }
            Self::Rebuilt | Self::WasReset { .. } => {
                "apply the earlier file with --rebuild, which names the reset to use if the input cannot be replayed"
                    .to_owned()
            }
            Self::NeedsCheckpoints { .. } => {
                "turn checkpoints on in an update of its own, or use --in-place, which discards all state".to_owned()
            }
            Self::AmbiguousRename { candidates, .. } => format!(
                "give each renamed component its old name, as in renamed_from = {:?}",
                candidates.first().map_or("", String::as_str)
            ),
            Self::KeptPosition { name, option, starts_late, .. } => {
                let start = if *starts_late { ", and an earlier start" } else { "" };
                format!(
                    "give `{name}` a `{option}` that has never been used{start}; to count from zero instead, reset \
                     only the components after it"
                )
            }
            Self::OpenChoice(choice) => choice.next_step.clone(),
            Self::TooLarge => "split it into several pipelines".to_owned(),
            Self::UnknownRename { .. } => "correct or remove `renamed_from`".to_owned(),
            Self::UnknownReset { name, known } => match nearest(name, known.iter().map(String::as_str)) {
                Some(similar) => format!("did you mean `{similar}`?"),
                None => format!("name one of `{}`", known.join("`, `")),
            },
        }
    }
}

fn step_after_harm(harm: &Harm, reset: &ResetAdvice, obstacle: Option<&Obstacle>) -> String {
    let rename = match harm {
        Harm::Repeated { added: name, earlier, .. } | Harm::Emptied { name, earlier, .. } if name != earlier => {
            format!("if `{name}` replaces `{earlier}`, give it renamed_from = \"{earlier}\"; otherwise ")
        }
        Harm::Moved { before, .. } => format!("if that is the same input, keep {before}; otherwise "),
        _ => String::new(),
    };

    match obstacle {
        None => format!(
            "{rename}compute the results again from the history: remove any --from-now-on, or else pass --rebuild; or {}",
            reset.text()
        ),
        Some(
            it @ (Obstacle::Alert { .. }
            | Obstacle::LaterStart { .. }
            | Obstacle::Log { .. }
            | Obstacle::LoggedValues { .. }
            | Obstacle::Windows { .. }),
        ) => {
            format!("{rename}repeat the command with --rebuild; because {it}, {}", it.next_step())
        }
        Some(obstacle) => {
            format!("{rename}{}. A rebuild is not possible: {obstacle}", reset.text_with_second_pipeline())
        }
    }
}
