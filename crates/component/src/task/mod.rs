//! A task's identity: its static description, its fencing tokens and its sleeper.

mod fencing;
mod sleeper;

use std::sync::Arc;

use squall_types::topology::rebuild::Part;
use squall_types::topology::{Checked, Config, Keying, StreamDecl, Tables};
use squall_types::{ComponentId, TaskId};

use crate::rejected::{Keeper, TaskKeeper};

pub use fencing::{Fencing, FencingExt, FencingToken};
pub use sleeper::{Sleeper, SleeperExt};

/// The static description of a task.
#[derive(Clone, Debug)]
pub struct TaskInfo {
    /// The component.
    pub component: ComponentId,
    /// The task.
    pub task: TaskId,
    /// The task's zero-based index within its component.
    pub index: usize,
    /// The component's task count.
    pub tasks: usize,
    /// Every component of the topology with its tasks.
    pub directory: Arc<[(ComponentId, Box<[TaskId]>)]>,
    /// The whole topology. A test harness has none.
    pub topology: Option<Arc<Checked>>,
    /// The topology's settings with the component's overrides applied.
    pub config: Arc<Config>,
    /// The declared output streams.
    pub streams: Arc<[StreamDecl]>,
    /// The declared keyed state tables.
    pub keeps: Arc<Tables>,
    /// Whether the component's inputs are keyed, which keyed state requires.
    pub keying: Arc<Keying>,
    /// Whether the topology tracks roots and reports their outcome to spouts.
    pub tracked: bool,
    /// Whether the topology takes checkpoints.
    pub checkpoints: bool,
    /// The source of the task's fencing tokens.
    pub fencing: Fencing,
    /// The handle through which a blocking bolt waits.
    pub sleeper: Sleeper,
    /// The task's part in a rebuild, if its generation begins with one.
    pub rebuild: Option<Part>,
    /// The slot's keeper of rejected records, if the topology keeps them.
    pub keeper: Option<Keeper>,
}

impl TaskInfo {
    /// Returns the task's access to the kept records, if the topology keeps them.
    pub fn task_keeper(&self) -> Option<TaskKeeper> {
        self.keeper.as_ref()?.task(&self.component, self.index)
    }

    /// Returns the component's [stored name](squall_types::topology::Component::stored_name).
    pub fn stored_name(&self) -> &str {
        let component = self.topology.as_deref().and_then(|it| Some(it.component(it.index_of(&self.component)?)));
        component.map_or(self.component.as_str(), |it| it.stored_name())
    }
}
