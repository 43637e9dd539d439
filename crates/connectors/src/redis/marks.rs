//! Records in the group what a later run needs to find a loss, if the task dies.
//!
//! A mark is a consumer that reads nothing. All releases must agree on the names:
//!
//! - `squall-TASK-trimmed`: the task is responsible for entries that Redis no longer has. A renewal or a claim removes
//!   deleted entries from the pending list, so a later run would not miss them.
//! - `squall-TASK-reading-PROGRESS`: the task has sent a read from this [`Progress`], and has not checked the answer. A
//!   read moves the group past a gap, and leaves no trace of it.
//! - `squall-TASK-checked-PROGRESS`: the task has handled every loss before this [`Progress`]. It stands in for a saved
//!   position, without which Redis's own counts can hide a loss.

use redis::aio::MultiplexedConnection;
use redis::{Cmd, cmd};

use super::trimming::Progress;
use super::{RedisSourceOptions, failed, info};
use crate::broker::Task;
use crate::outage::Fault;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    Trimmed,
    Reading(Progress),
    Checked(Progress),
}

impl Mark {
    pub(super) fn name(self, task: usize) -> String {
        match self {
            Self::Trimmed => format!("squall-{task}-trimmed"),
            Self::Reading(progress) => format!("squall-{task}-reading-{}", serde_json::json!(progress)),
            Self::Checked(progress) => format!("squall-{task}-checked-{}", serde_json::json!(progress)),
        }
    }

    /// Returns the task and the mark that a consumer's name stands for.
    fn parse(name: &str) -> Option<(usize, Self)> {
        let (task, kind) = name.strip_prefix("squall-")?.split_once('-')?;
        let mark = match kind.split_once('-') {
            None if kind == "trimmed" => Self::Trimmed,
            Some(("reading", progress)) => Self::Reading(serde_json::from_str(progress).ok()?),
            Some(("checked", progress)) => Self::Checked(serde_json::from_str(progress).ok()?),
            _ => return None,
        };
        Some((task.parse().ok()?, mark))
    }
}

/// Returns the earliest progress that the marks record as checked. A later one may lie after another task's loss.
pub(super) fn checked(marks: &[(String, Mark)]) -> Option<Progress> {
    let checked = marks.iter().filter_map(|(_, mark)| match mark {
        Mark::Checked(progress) => Some(*progress),
        Mark::Trimmed | Mark::Reading(_) => None,
    });
    checked.min_by_key(|progress| progress.delivered)
}

/// Returns the command that sets a mark.
pub(super) fn command(options: &RedisSourceOptions, name: &str) -> Cmd {
    // Reading a consumer's pending entries creates it. Unlike `XGROUP CREATECONSUMER`, that works on a server that is
    // out of memory. `NOACK` makes the server persist and replicate the new consumer.
    let mut read = cmd("XREADGROUP");
    read.arg("GROUP").arg(&options.group).arg(name).arg("NOACK").arg("STREAMS").arg(&options.stream).arg(0);
    read
}

pub(super) async fn set(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    name: &str,
) -> Result<(), Fault> {
    command(options, name).exec_async(&mut connection.clone()).await.map_err(failed)
}

pub(super) async fn clear(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    name: &str,
) -> Result<(), Fault> {
    let mut delete = cmd("XGROUP");
    delete.arg("DELCONSUMER").arg(&options.stream).arg(&options.group).arg(name);
    delete.exec_async(&mut connection.clone()).await.map_err(failed)
}

/// Returns the marks of the task with their names, and its share of the marks of tasks that no longer exist.
pub(super) async fn find(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    task: &Task,
) -> Result<Vec<(String, Mark)>, Fault> {
    let mut marks = Vec::new();
    for name in info::consumers(connection, options).await.map_err(failed)? {
        if let Some((owner, mark)) = Mark::parse(&name)
            && owner % task.tasks == task.index
        {
            marks.push((name, mark));
        }
    }
    Ok(marks)
}
