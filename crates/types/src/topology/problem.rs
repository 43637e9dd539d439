//! Topology validation errors.

use std::fmt;
use std::sync::Arc;

use super::Topology;
use super::names::Named;
use crate::{Code, ComponentId, StreamId};

/// A topology validation error. Its message gives the location and, for a likely typo, a suggestion.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// A name is empty, too long or contains an invalid character.
    #[error("invalid {0}: {rule}", rule = .0.what.rule())]
    IllegalName(Name),
    /// A name is reserved for Squall.
    #[error("{0} starts with the reserved prefix \"__\"")]
    ReservedName(Name),
    /// Two components have the same id.
    #[error("component {0:?} is declared twice")]
    DuplicateComponent(ComponentId),
    /// A component declares a stream twice.
    #[error("component {component:?} declares stream {stream:?} twice")]
    DuplicateStream {
        /// The component.
        component: ComponentId,
        /// The stream.
        stream: StreamId,
    },
    /// A stream has a field twice.
    #[error("stream {stream:?} of component {component:?} has field {field:?} twice")]
    DuplicateField {
        /// The component.
        component: ComponentId,
        /// The stream.
        stream: StreamId,
        /// The field.
        field: Arc<str>,
    },
    /// The topology is empty.
    #[error("the topology has no components")]
    NoComponents,
    /// The topology has no spout.
    #[error("the topology has no spout to emit tuples")]
    NoSpout,
    /// A spout has inputs.
    #[error("spout {0:?} has inputs; only bolts can have inputs")]
    SpoutWithInputs(ComponentId),
    /// A bolt has no inputs.
    #[error("bolt {0:?} has no inputs")]
    BoltWithoutInputs(ComponentId),
    /// An input refers to an unknown component.
    #[error("{at}: there is no component {:?}{}", .at.from, Suggestion(.nearest))]
    UnknownComponent {
        /// The input.
        at: Subscription,
        /// The component that was probably meant.
        nearest: Option<ComponentId>,
    },
    /// An input names a stream that its component doesn't declare.
    #[error("{at}: it declares no stream {:?}{}", .at.stream, Suggestion(.nearest))]
    UnknownStream {
        /// The input.
        at: Subscription,
        /// The stream that was probably meant.
        nearest: Option<StreamId>,
    },
    /// A grouping names a field that its stream doesn't have.
    #[error("{at} by {field:?}: the stream has no field {field:?}{}", Suggestion(.nearest))]
    UnknownField {
        /// The input.
        at: Subscription,
        /// The field.
        field: Arc<str>,
        /// The field that was probably meant.
        nearest: Option<Arc<str>>,
    },
    /// A bolt is unreachable from every spout.
    #[error("bolt {0:?} is not reachable from any spout")]
    Unreachable(ComponentId),
    /// A component has no executors.
    #[error("component {0:?} has a parallelism of 0")]
    ZeroParallelism(ComponentId),
    /// A component has no tasks.
    #[error("component {0:?} has 0 tasks")]
    ZeroTasks(ComponentId),
    /// A component has executors that would have no task to run.
    #[error("component {component:?} has {executors} executors for {tasks} task(s); each needs a task to run")]
    IdleExecutors {
        /// The component.
        component: ComponentId,
        /// The component's parallelism.
        executors: u32,
        /// The component's number of tasks.
        tasks: u32,
    },
    /// The topology has more tasks than there are task ids.
    #[error("the topology has {tasks} tasks; the maximum is {}", Topology::MAX_TASKS)]
    TooManyTasks {
        /// The total number of tasks.
        tasks: u64,
    },
    /// A keyed grouping has no key.
    #[error("{at} by {grouping} grouping, but names no fields to group by")]
    NoKeyFields {
        /// The input.
        at: Subscription,
        /// The grouping's name.
        grouping: &'static str,
    },
    /// A keyed grouping names a field twice.
    #[error("{at} by {field:?} twice")]
    RepeatedKeyField {
        /// The input.
        at: Subscription,
        /// The field.
        field: Arc<str>,
    },
    /// An input uses direct grouping on a stream that is not direct.
    #[error("{0} by direct grouping, but the stream is not direct")]
    StreamNotDirect(Subscription),
    /// An input on a direct stream does not use direct grouping.
    #[error("{at} by {grouping} grouping, but the stream is direct")]
    StreamDirect {
        /// The input.
        at: Subscription,
        /// The grouping's name.
        grouping: &'static str,
    },
    /// A bolt subscribes to a stream twice with the same grouping.
    #[error("{at} twice by the same {grouping} grouping")]
    DuplicateInput {
        /// The input.
        at: Subscription,
        /// The grouping's name.
        grouping: &'static str,
    },
    /// A custom grouping has no name.
    #[error("{0} by a custom grouping without a name")]
    UnnamedGrouping(Subscription),
    /// An async bolt's in-flight limit is zero.
    #[error("async bolt {0:?} has an in-flight limit of 0")]
    ZeroInFlight(ComponentId),
    /// A spout is declared async.
    #[error("spout {0:?} is declared async; only bolts can be")]
    AsyncSpout(ComponentId),
    /// A spout has a tick interval.
    #[error("spout {0:?} has a tick interval; only bolts receive ticks")]
    TickOnSpout(ComponentId),
    /// The number of key groups is out of range.
    #[error("the topology has {key_groups} key groups; it can have 1 to {}", Topology::MAX_KEY_GROUPS)]
    KeyGroupsOutOfRange {
        /// The number.
        key_groups: u16,
    },
    /// A keyed component has more tasks than there are key groups.
    #[error("keyed bolt {component:?} has {tasks} tasks, but the topology has only {key_groups} key group(s)")]
    TooFewKeyGroups {
        /// The bolt.
        component: ComponentId,
        /// The component's number of tasks.
        tasks: u32,
        /// The topology's key groups.
        key_groups: u16,
    },
    /// The message timeout is zero.
    #[error("the message timeout is 0, so every tuple would fail at once")]
    ZeroMessageTimeout,
    /// Max spout pending is zero.
    #[error("max spout pending is 0, so no spout could emit")]
    ZeroMaxSpoutPending,
    /// A tick interval is zero.
    #[error("bolt {0:?} has a tick interval of 0s")]
    ZeroTick(ComponentId),
    /// A component requests zero memory or CPU.
    #[error("component {component:?} has {resource} 0; resource requests must be positive")]
    ZeroResource {
        /// The component.
        component: ComponentId,
        /// `memory_mib` or `cpu_percent`.
        resource: &'static str,
    },
    /// A tag is empty.
    #[error("component {0:?} requires an empty worker tag")]
    EmptyTag(ComponentId),
}

/// A user-chosen name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    /// The kind of thing that is named.
    pub what: Named,
    /// The name.
    pub name: Arc<str>,
    /// The component that the name belongs to, or `None` for the topology's name.
    pub component: Option<ComponentId>,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.what, self.name)?;
        match (self.what, &self.component) {
            (Named::Stream | Named::Field, Some(component)) => write!(f, " of component {component:?}"),
            _ => Ok(()),
        }
    }
}

/// A bolt's input, as declared. Displayed as the start of a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The bolt.
    pub component: ComponentId,
    /// The component that emits the stream.
    pub from: ComponentId,
    /// The stream.
    pub stream: StreamId,
}

impl fmt::Display for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "bolt {:?} takes stream {:?} of {:?}", self.component, self.stream, self.from)
    }
}

/// Displays the suggestion for a likely typo.
pub(super) struct Suggestion<'a, T>(pub &'a Option<T>);

impl<T: fmt::Debug> fmt::Display for Suggestion<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map_or(Ok(()), |name| write!(f, "; did you mean {name:?}?"))
    }
}

/// A non-empty list of validation problems, displayed one per line with their codes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    first: Problem,
    others: Vec<Problem>,
}

impl Invalid {
    /// Returns `None` if `problems` is empty.
    pub(super) fn of(problems: Vec<Problem>) -> Option<Self> {
        let mut problems = problems.into_iter();
        let first = problems.next()?;
        Some(Self { first, others: problems.collect() })
    }

    /// Iterates over the problems: topology settings first, then components in declaration order, then graph structure.
    pub fn problems(&self) -> impl Iterator<Item = &Problem> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// Returns the first problem's code.
    pub fn code(&self) -> Code {
        self.first.code()
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.first.code(), self.first)?;
        self.others.iter().try_for_each(|problem| write!(f, "\n{}: {problem}", problem.code()))
    }
}

impl std::error::Error for Invalid {}
