//! The errors that prevent a topology from starting.

use squall_types::{Code, ComponentId, TaskId};

use crate::api::{ContextError, Failure};
use crate::task::TaskInfo;

/// An error that prevents a topology from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A component's `prepare` or `open` failed, or the topology's saved state cannot be used.
    #[error("{}{what}", blame(component, *task))]
    Prepare {
        /// The component. It is empty if the error concerns the whole topology.
        component: ComponentId,
        /// The task.
        task: TaskId,
        /// The error message.
        what: String,
        /// The error's code, if it is one of Squall's own errors.
        code: Option<Code>,
    },
    /// A custom grouping has no code.
    #[error("{component} is grouped by {name:?}, which the program does not implement")]
    NoGrouping {
        /// The component that subscribes to the stream.
        component: ComponentId,
        /// The grouping's name.
        name: String,
    },
    /// A thread could not be spawned.
    #[error("cannot start a thread")]
    NoThread(#[source] std::io::Error),
    /// The system's random number source is unavailable.
    #[error("failed to read the system's random number source")]
    NoRandomness(#[source] getrandom::Error),
    /// A lane ended before it was ready.
    #[error("a lane ended before it was ready: this is a bug in Squall")]
    LaneEnded,
}

/// Returns the start of a message about a task, or nothing if there is no component.
fn blame(component: &ComponentId, task: TaskId) -> String {
    if component.as_str().is_empty() { String::new() } else { format!("{component} (task {task}) can't be prepared: ") }
}

impl StartError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Prepare { code, .. } => code.unwrap_or(Code::new(2401)),
            Self::NoGrouping { .. } => Code::new(2402),
            Self::NoThread(_) | Self::NoRandomness(_) => Code::new(2403),
            Self::LaneEnded => Code::new(2404),
        }
    }

    /// Returns a suggested fix.
    pub fn next_step(&self) -> &'static str {
        match self {
            Self::Prepare { code: Some(code), .. } if (2900..3000).contains(&code.number()) => {
                "see the page of this error code; no checkpoint was changed"
            }
            Self::Prepare { .. } => "fix the reported error or the component's settings",
            Self::NoGrouping { .. } => "register the grouping with `custom` in the topology builder",
            Self::NoThread(_) => {
                "raise the limit of threads for this user, or lower the parallelism of blocking components"
            }
            Self::NoRandomness(_) => "make the system's source of randomness readable to this process",
            Self::LaneEnded => "report this bug, and include the log",
        }
    }
}

/// The methods of [`StartError`] that only the runtime calls.
pub trait StartErrorExt {
    /// Creates an error that concerns the whole topology, such as a checkpoint that cannot be restored.
    fn of_topology(what: String, code: Option<Code>) -> Self;

    /// Creates the error of a task whose `prepare` or `open` has failed.
    fn prepare(info: &TaskInfo, failure: &Failure) -> Self;
}

impl StartErrorExt for StartError {
    fn of_topology(what: String, code: Option<Code>) -> Self {
        Self::Prepare { component: "".into(), task: TaskId::new(1), what, code }
    }

    fn prepare(info: &TaskInfo, failure: &Failure) -> Self {
        let own = failure.source().downcast_ref::<ContextError>();
        Self::Prepare {
            component: info.component.clone(),
            task: info.task,
            what: failure.chain(),
            code: own.map(ContextError::code),
        }
    }
}
