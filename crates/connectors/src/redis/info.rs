//! Reads the state of a stream and its group with `XINFO`.

use std::collections::HashMap;

use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{Cmd, RedisResult, Value, cmd};

use super::trimming::{EntryId, Group, Observation, Stream};
use super::{RedisSourceOptions, failed, refused};
use crate::outage::Fault;

/// An answer of `XINFO`.
type Info = HashMap<String, Value>;

pub(super) fn unexpected() -> Fault {
    Fault::setup("received an unexpected answer; the source needs Redis 7 or later".to_owned())
}

fn missing() -> Fault {
    Fault::outage("the stream or its group no longer exists".to_owned())
}

fn xinfo(subcommand: &str, options: &RedisSourceOptions) -> Cmd {
    let mut command = cmd("XINFO");
    command.arg(subcommand).arg(&options.stream);
    command
}

/// Sends commands in one write, and returns their answers. Returns `None` if the stream does not exist.
///
/// Redis normally runs them without a command of another client in between. A transaction would guarantee that, but it
/// needs further permissions, and a server that is out of memory refuses it.
async fn send<const N: usize>(
    connection: &MultiplexedConnection,
    commands: [Cmd; N],
) -> Result<Option<[Value; N]>, Fault> {
    let mut pipeline = redis::pipe();
    for command in commands {
        pipeline.add_command(command);
    }

    let answers = connection.clone().req_packed_commands(&pipeline, 0, N).await.map_err(failed)?;
    for answer in &answers {
        if let Value::ServerError(error) = answer {
            let is_missing = error.details().is_some_and(|it| it.contains("no such key"));
            return if is_missing { Ok(None) } else { Err(refused(error.code(), error.details())) };
        }
    }
    answers.try_into().map(Some).map_err(|_| unexpected())
}

/// Parses an ID, or takes that of an entry.
fn entry_id(value: &Value) -> Option<EntryId> {
    match value {
        Value::BulkString(id) => EntryId::parse(str::from_utf8(id).ok()?),
        Value::Array(entry) => entry_id(entry.first()?),
        _ => None,
    }
}

fn id(info: &Info, name: &str) -> Result<EntryId, Fault> {
    info.get(name).and_then(entry_id).ok_or_else(unexpected)
}

fn number(info: &Info, name: &str) -> Result<u64, Fault> {
    let Some(Value::Int(number)) = info.get(name) else { return Err(unexpected()) };
    u64::try_from(*number).map_err(|_| unexpected())
}

fn parse_stream(answer: Value) -> Result<Stream, Fault> {
    let info: Info = redis::from_redis_value(answer).map_err(|_| unexpected())?;
    let length = number(&info, "length")?;
    Ok(Stream {
        added: number(&info, "entries-added")?,
        length,
        entries: if length == 0 { None } else { Some((id(&info, "first-entry")?, id(&info, "last-entry")?)) },
        generated: id(&info, "last-generated-id")?,
        deleted: id(&info, "max-deleted-entry-id")?,
    })
}

fn parse_group(answer: Value, options: &RedisSourceOptions) -> Result<Option<Group>, Fault> {
    let groups: Vec<Info> = redis::from_redis_value(answer).map_err(|_| unexpected())?;
    let name = Value::BulkString(options.group.clone().into_bytes());
    let Some(info) = groups.iter().find(|group| group.get("name") == Some(&name)) else { return Ok(None) };

    Ok(Some(Group {
        delivered: id(info, "last-delivered-id")?,
        read: number(info, "entries-read").ok(),
        pending: number(info, "pending")?,
    }))
}

/// Returns the state of the stream, and that of the group if it exists.
pub(super) async fn describe(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
) -> Result<(Stream, Option<Group>), Fault> {
    match send(connection, [xinfo("GROUPS", options), xinfo("STREAM", options)]).await? {
        Some([groups, stream]) => Ok((parse_stream(stream)?, parse_group(groups, options)?)),
        None => Ok((Stream::default(), None)),
    }
}

/// Like [`describe`], but fails if the group does not exist.
pub(super) async fn observe(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
) -> Result<Observation, Fault> {
    let (stream, group) = describe(connection, options).await?;
    Ok(Observation { group: group.ok_or_else(missing)?, stream })
}

/// The answer of a read, and the state around it.
pub(super) struct ObservedRead {
    pub answer: Value,
    /// The group before the read, and the stream after it. It shows every loss that the read can have skipped.
    pub before: Observation,
    pub after: Observation,
}

/// Sets a [mark](super::marks), and runs a read that does not block.
pub(super) async fn observe_read(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    mark: Cmd,
    read: Cmd,
) -> Result<ObservedRead, Fault> {
    let commands = [mark, xinfo("GROUPS", options), read, xinfo("GROUPS", options), xinfo("STREAM", options)];
    let [_, before, answer, after, stream] = send(connection, commands).await?.ok_or_else(missing)?;

    let stream = parse_stream(stream)?;
    let before = Observation { group: parse_group(before, options)?.ok_or_else(missing)?, stream };
    let after = Observation { group: parse_group(after, options)?.ok_or_else(missing)?, stream };
    Ok(ObservedRead { answer, before, after })
}

/// Returns the ID of the group's oldest unacknowledged entry, if there is one.
pub(super) async fn first_pending(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
) -> Result<Option<EntryId>, Fault> {
    let mut list = cmd("XPENDING");
    list.arg(&options.stream).arg(&options.group).arg("-").arg("+").arg(1);

    let entries: Vec<Value> = list.query_async(&mut connection.clone()).await.map_err(failed)?;
    entries.first().map(|entry| entry_id(entry).ok_or_else(unexpected)).transpose()
}

/// Returns the names of the group's consumers.
pub(super) async fn consumers(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
) -> RedisResult<Vec<String>> {
    let consumers: Vec<Info> =
        xinfo("CONSUMERS", options).arg(&options.group).query_async(&mut connection.clone()).await?;

    let mut names = Vec::new();
    for consumer in &consumers {
        if let Some(Value::BulkString(name)) = consumer.get("name") {
            names.push(String::from_utf8_lossy(name).into_owned());
        }
    }
    Ok(names)
}
