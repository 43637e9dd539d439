//! Shows the owner of a task to its earlier owners, which would otherwise keep taking entries and renewing them.
//!
//! The label of an owner is a consumer that reads nothing. Its name is `squall-TASK-owner-ID-VERSION`, on which all
//! releases must agree.

use redis::aio::MultiplexedConnection;
use redis::{RedisResult, cmd};

use super::{RedisSourceOptions, failed, info};
use crate::outage::Fault;
use crate::ownership::Ownership;

/// Adds this owner's label to the group, and deletes the task's other labels. Fails if a later owner has one.
pub(super) async fn announce(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    consumer: &str,
    ownership: &Ownership,
) -> Result<(), Fault> {
    match replace_labels(&mut connection.clone(), options, consumer, ownership).await {
        // An ACL or a full server may refuse the label, and a missing group is reported elsewhere.
        Err(error) if error.code().is_none() => Err(failed(error)),
        _ => ownership.check(),
    }
}

async fn replace_labels(
    connection: &mut MultiplexedConnection,
    options: &RedisSourceOptions,
    consumer: &str,
    ownership: &Ownership,
) -> RedisResult<()> {
    let command = |name: &str, subcommand: &str| {
        let mut command = cmd(name);
        command.arg(subcommand).arg(&options.stream).arg(&options.group);
        command
    };

    let any_label = format!("{consumer}-owner-");
    let prefix = format!("{any_label}{:016x}-", ownership.id());
    let own = format!("{prefix}{}", ownership.version());

    let consumers = info::consumers(connection, options).await?;
    let labels: Vec<_> = consumers.iter().map(String::as_str).filter(|name| name.starts_with(&any_label)).collect();

    let highest = labels.iter().filter_map(|label| label.strip_prefix(&prefix)?.parse().ok()).max();
    if ownership.observe(highest.unwrap_or_default()).is_err() || labels.contains(&own.as_str()) {
        return Ok(());
    }

    command("XGROUP", "CREATECONSUMER").arg(&own).exec_async(connection).await?;
    for label in labels {
        command("XGROUP", "DELCONSUMER").arg(label).exec_async(connection).await?;
    }
    Ok(())
}
