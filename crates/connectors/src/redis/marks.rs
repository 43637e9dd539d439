//! Records in the group that a task is responsible for entries that Redis no longer has.
//!
//! A renewal or a claim removes deleted entries from the pending list, so a later run would not miss them. The mark of
//! a task is a consumer that reads nothing. Its name is `squall-TASK-trimmed`, on which all releases must agree.

use redis::aio::MultiplexedConnection;
use redis::cmd;

use super::{RedisSourceOptions, failed, info};
use crate::broker::Task;
use crate::outage::Fault;

fn name(task: usize) -> String {
    format!("squall-{task}-trimmed")
}

pub(super) async fn set(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    task: usize,
) -> Result<(), Fault> {
    // Reading a consumer's pending entries creates it. Unlike `XGROUP CREATECONSUMER`, that works on a server that is
    // out of memory. `NOACK` makes the server persist and replicate the new consumer.
    let mut read = cmd("XREADGROUP");
    read.arg("GROUP").arg(&options.group).arg(name(task)).arg("NOACK").arg("STREAMS").arg(&options.stream).arg(0);
    read.exec_async(&mut connection.clone()).await.map_err(failed)
}

pub(super) async fn clear(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    task: usize,
) -> Result<(), Fault> {
    let mut delete = cmd("XGROUP");
    delete.arg("DELCONSUMER").arg(&options.stream).arg(&options.group).arg(name(task));
    delete.exec_async(&mut connection.clone()).await.map_err(failed)
}

/// Applies `on_loss` to the mark of the task, and to its share of the marks of tasks that no longer exist.
pub(super) async fn check(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    task: &Task,
) -> Result<(), Fault> {
    let owner_of = |name: &str| name.strip_prefix("squall-")?.strip_suffix("-trimmed")?.parse::<usize>().ok();

    for consumer in info::consumers(connection, options).await.map_err(failed)? {
        let Some(owner) = owner_of(&consumer) else { continue };
        if owner % task.tasks == task.index {
            let stream = &options.stream;
            task.lose_own(
                &format!("entries were deleted from the stream `{stream}` before they were acknowledged"),
                1,
            )?;
            clear(connection, options, owner).await?;
        }
    }
    Ok(())
}
