//! Finds deletions that would remove a row which the same transaction writes.
//!
//! A key that changes from `1.0` to `1.00` arrives as a deletion and an insertion, but both name one row of the table.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};

use squall::{SinkError, Value};
use tokio_postgres::{Client, Error};

use super::blocked::Place;
use super::session::Session;
use super::write::{Request, Writer, end_attempt, identify};
use crate::database::output::Output;
use crate::outage::Fault;

/// The reason why a deletion is not needed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Needless {
    /// An insertion updates the row, under another spelling of its key.
    Replaced,
    /// The table had no such row before the transaction.
    Absent,
}

/// Returns the needless deletions of those sinks whose keys can have several spellings.
pub(super) async fn find(
    session: &Session,
    outputs: &mut [(usize, Output<'_>)],
    has_progress: &AtomicBool,
) -> Result<BTreeMap<Place, Needless>, SinkError> {
    let mut needless = BTreeMap::new();
    let mut deleted: HashMap<_, Vec<_>> = HashMap::new();

    for is_deletion in [true, false] {
        for (index, (member, output)) in outputs.iter_mut().enumerate() {
            if !session.has_key_aliases(*member) || !is_deletion && deleted.is_empty() {
                continue;
            }

            let table = &session.catalog.tables[member];
            let mut start = 0;
            let mut number = 0;
            while let Some(staged) = output.part(number).await? {
                let (writer, values) =
                    session.sink(*member).plan(table, staged).map_err(|cause| Fault::outage(cause).into_retry())?;
                let rows: Vec<_> = values.chunks(writer.input.len() + usize::from(writer.deletion.is_some())).collect();

                let mut indexes = writer.last_by_key(&rows);
                indexes.retain(|row| writer.is_deleted(rows[*row]) == is_deletion);
                let stored = stored_keys(session.client(), &writer, &rows, &indexes).await;
                let mut stored = stored.map_err(|error| session.failure(*member, &error))?;
                has_progress.store(true, Ordering::Relaxed);

                for row in indexes {
                    let place = Place { output: index, row: start + row };
                    let key: Vec<_> = writer.key.iter().map(|column| rows[row][*column].clone()).collect();

                    match (stored.remove(&row), is_deletion) {
                        (Some(stored), true) => deleted.entry((*member, stored)).or_default().push((place, key)),
                        (None, true) => _ = needless.insert(place, Needless::Absent),
                        (Some(stored), false) => {
                            let same_row = deleted.get(&(*member, stored)).into_iter().flatten();
                            let aliases = same_row.filter(|(_, other)| *other != key);
                            needless.extend(aliases.map(|(place, _)| (*place, Needless::Replaced)));
                        }
                        (None, false) => {}
                    }
                }

                start += rows.len();
                number += 1;
            }
        }
    }
    Ok(needless)
}

/// Returns the table's spelling of the key for each of `indexes` that names one of its rows.
async fn stored_keys(
    client: &Client,
    writer: &Writer,
    rows: &[&[Value]],
    indexes: &[usize],
) -> Result<HashMap<usize, String>, Error> {
    let mut stored = HashMap::new();
    let Some(deletion) = writer.deletion.as_ref().filter(|_| !indexes.is_empty()) else { return Ok(stored) };

    client.batch_execute("SAVEPOINT part").await?;
    let mut ranges = vec![indexes];
    while let Some(range) = ranges.pop() {
        let rows = range.iter().map(|index| rows[*index]).collect();
        let found = identify(client, Request { writer, statement: &deletion.identify, rows }).await;
        let result = found.map(|keys| stored.extend(keys.into_iter().map(|(at, key)| (range[at], key))));

        // A key that the column's type refuses cannot be in the table.
        if end_attempt(client, result).await?.is_some() && range.len() > 1 {
            ranges.extend(range.chunks(range.len().div_ceil(2)));
        }
    }

    client.batch_execute("RELEASE part").await?;
    Ok(stored)
}
