//! Reads a stream's history with `XRANGE`, which changes no group.

use redis::aio::MultiplexedConnection;
use redis::cmd;
use serde::Deserialize as _;

use super::entries::{self, FIRST_COUNT, next_count};
use super::head::Head;
use super::info::{self, unexpected};
use super::trimming::{Cursor, EntryId, Loss, Observation, Stream};
use super::{RedisSourceOptions, failed};
use crate::broker::{Feed, Replay, Span, Watch, with_next_step};
use crate::outage::Fault;

pub(super) const OPTION: &str = "group";

fn refusal(options: &RedisSourceOptions, cause: &str) -> Fault {
    Fault::setup(with_next_step(&format!("the stream `{}` {cause}", options.stream), OPTION))
}

/// Describes why the stream may lack entries of `range`.
fn find_gap(stream: &Stream, range: Span) -> Option<String> {
    let first = EntryId::from(range.first);

    if stream.generated < EntryId::from(range.last) {
        return Some("was replaced, or has lost its end".to_owned());
    }
    // Redis records only the highest deleted ID, which can hide lower ones.
    if stream.deleted >= first {
        return Some(format!("may lack entries that the source has read, because {} was deleted", stream.deleted));
    }
    if stream.removed() > 0 && stream.starts_after(first) {
        return Some(format!("has been trimmed, and no longer has its entries from {first} on"));
    }
    None
}

/// Checks that the stream is the one that the old version has read, and that it has all remaining entries.
pub(super) async fn check(
    connection: &MultiplexedConnection,
    options: &RedisSourceOptions,
    replay: &Replay,
) -> Result<(), Fault> {
    let Some(range) = replay.range() else { return Ok(()) };
    let (stream, Some(group)) = info::describe(connection, options).await? else {
        return Err(refusal(options, &format!("or its group `{}` was deleted", options.group)));
    };

    let observation = Observation { group, stream };
    for progress in replay.cursors.iter().filter_map(|cursor| Cursor::deserialize(cursor).ok()?.progress) {
        let (_, loss) = observation.compare(Some(progress), &Head::default());
        if loss == Some(Loss::Replaced) || group.delivered < progress.delivered {
            return Err(refusal(options, "was replaced, or its group was moved back"));
        }
    }

    if replay.has_arrival_times && ![range.first, range.last].into_iter().all(|id| EntryId::from(id).is_time()) {
        return Err(refusal(options, "has IDs that are not times, so a replay cannot repeat the arrival times"));
    }
    find_gap(&stream, range).map_or(Ok(()), |cause| Err(refusal(options, &cause)))
}

/// Passes the remaining entries to `feed`.
pub(super) async fn read(options: &RedisSourceOptions, feed: &Feed) -> Result<(), Fault> {
    let mut connection = Watch::connect(options.client.connect()).await?;
    feed.watch.answer(check(&connection, options, &feed.replay())).await?;

    let mut count = FIRST_COUNT;
    let mut buffer = Vec::new();
    while let Some((mut chunk, range)) = feed.next_chunk().await {
        let mut list = cmd("XRANGE");
        list.arg(&options.stream);
        list.arg(EntryId::from(range.first).to_string()).arg(EntryId::from(range.last).to_string());
        list.arg("COUNT").arg(count);
        let answer = feed.watch.answer(async { list.query_async(&mut connection).await.map_err(failed) }).await?;
        let page = entries::parse_list(answer)?;

        // Only a check after the read shows that the read has missed nothing.
        let (stream, _) = feed.watch.answer(info::describe(&connection, options)).await?;
        if let Some(cause) = find_gap(&stream, range) {
            return Err(refusal(options, &cause));
        }
        if page.is_empty() {
            return Err(refusal(options, "was replaced"));
        }

        let length = page.len();
        let mut last = range.first;
        let mut skipped_bytes = 0;
        for (text, fields) in page {
            let id = EntryId::parse(&text).ok_or_else(unexpected)?;
            last = id.into();

            let Some(span) = feed.span_of(last) else {
                skipped_bytes += entries::entry_bytes(fields);
                continue;
            };
            chunk.has_append_times = id.is_time();
            entries::push(options, &text, &entries::items(fields), &mut buffer, &mut chunk);
            chunk.identify(span);
        }

        count = next_count(count, length, chunk.bytes() + skipped_bytes);
        feed.submit(chunk, last).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_removals_within_the_range_are_a_gap() {
        let id = |millis: u64| EntryId::parse(&format!("{millis}-0")).unwrap();
        let gap = |first, last, deleted| {
            let entries = Some((id(first), id(last)));
            let stream = Stream { added: 100, length: 10, entries, generated: id(last), deleted: id(deleted) };
            find_gap(&stream, Span { first: id(20).into(), last: id(30).into() }).unwrap_or_default()
        };

        assert_eq!(gap(20, 30, 19), "");
        assert!(gap(21, 30, 0).contains("trimmed"));
        assert!(gap(10, 30, 20).contains("20-0 was deleted"));
        assert!(gap(10, 50, 40).contains("40-0 was deleted"));
        assert!(gap(10, 29, 0).contains("lost its end"));
    }
}
