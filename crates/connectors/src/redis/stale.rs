//! Finds the hashes, or the members of a sorted set, that a complete result lacks.

use std::collections::HashSet;

use redis::{Cmd, RedisError, cmd};
use squall::{SinkError, Value};
use squall_component::sink::CompleteResult;
use xxhash_rust::xxh3::xxh3_64;

use super::command::Commands;
use super::{ClientOptions, failed};
use crate::broker::Watch;
use crate::outage::Fault;

/// The number of entries that one step of a scan visits.
const PAGE: usize = 1_000;

/// Counts the stale entries, or deletes them and returns 0. The sink's rows have `width` values.
pub(super) async fn reconcile(
    client: &ClientOptions,
    commands: &Commands,
    result: &CompleteResult,
    width: usize,
    watch: &Watch,
) -> Result<u64, SinkError> {
    let fail = |fault: Fault| {
        let fault = watch.locate(fault);
        if fault.is_setup { fault.into_fatal() } else { fault.into_retry() }
    };

    let mut known = hashes(commands, result, width).await?;
    let mut connection = Watch::connect(client.connect()).await.map_err(fail)?;
    let mut count = 0;
    let mut cursor = 0;

    loop {
        let request = async { scan(commands, cursor).query_async(&mut connection).await.map_err(refusal) };
        let (next, page): (u64, Vec<Vec<u8>>) = watch.answer(request).await.map_err(fail)?;

        // Each member is followed by its score, and a scan can return an entry twice.
        let names = page.iter().step_by(if commands.has_key_columns { 1 } else { 2 });
        let stale: Vec<_> = names.filter(|name| known.insert(xxh3_64(name))).collect();

        if result.deletes_stale && !stale.is_empty() {
            result.check_current().await?;
            let request = async { delete(commands).arg(&stale).exec_async(&mut connection).await.map_err(refusal) };
            watch.answer(request).await.map_err(fail)?;
        } else {
            count += stale.len() as u64;
        }

        cursor = next;
        if cursor == 0 {
            return Ok(count);
        }
    }
}

/// A server that forbids or lacks a command would refuse it again.
fn refusal(error: RedisError) -> Fault {
    if matches!(error.code(), Some("NOPERM" | "ERR")) { Fault::setup(error.to_string()) } else { failed(error) }
}

/// Returns a hash of each name in the result. A collision can only keep a stale entry.
async fn hashes(commands: &Commands, result: &CompleteResult, width: usize) -> Result<HashSet<u64>, SinkError> {
    let mut hashes = HashSet::new();
    let mut row = vec![Value::Null; width];
    let mut buffer = Vec::new();

    let mut keys = result.keys();
    while let Some(values) = keys.next().await? {
        for key in values.chunks_exact(result.key.len()) {
            result.key.iter().zip(key).for_each(|(column, value)| row[*column] = value.clone());
            hashes.extend(commands.identify(&row, &mut buffer).map(xxh3_64));
        }
    }
    Ok(hashes)
}

fn scan(commands: &Commands, cursor: u64) -> Cmd {
    let mut scan = Cmd::new();
    if commands.has_key_columns {
        // The name is text, and not a pattern.
        let pattern: Vec<u8> = commands.name.bytes().flat_map(|byte| [b'\\', byte]).chain(*b":*").collect();
        scan.arg("SCAN").arg(cursor).arg("MATCH").arg(pattern).arg("TYPE").arg("hash");
    } else {
        scan.arg("ZSCAN").arg(&commands.name).arg(cursor);
    }

    scan.arg("COUNT").arg(PAGE);
    scan
}

fn delete(commands: &Commands) -> Cmd {
    if commands.has_key_columns { cmd("DEL") } else { cmd("ZREM").arg(&commands.name).clone() }
}
