//! Checks that a topic still has the messages that a rebuild needs, and finds their offsets.

use rdkafka::Offset;
use rdkafka::admin::{AdminClient, AdminOptions, ConfigResource, ResourceSpecifier};
use rdkafka::consumer::Consumer;
use squall::{Clock, Result, Timestamp};
use squall_component::source::ReplayedSplit;
use squall_types::past::Past;

use super::monitor::{Offsets, PROBE_SETTINGS, find_offsets};
use super::position::{Position, partition_of, topic_of};
use super::{KafkaSourceOptions, Start};
use crate::kafka::ClientOptions;
use crate::kafka::client::Detached;
use crate::kafka::link::Link;
use crate::outage::SLOW;

const SINCE: &str = "pass --since TIME to accept a shorter history";
const RESET: &str = "to compute the results from only the messages that are left, use --reset on the source, with new \
                     or emptied targets, and a new `group` or none";

/// The present offsets of one partition.
#[derive(Clone, Copy)]
struct Log {
    low: i64,
    high: i64,
    /// With `--since`, the first offset from that time on.
    since: Option<i64>,
    /// The offset that `start` or `start_at` selects now, unless that is the latest.
    selected: Option<i64>,
    /// Whether the options alone decide where the source starts, whenever it does.
    has_fixed_start: bool,
}

/// The range of a replay.
#[derive(Default)]
pub(super) struct Bounds {
    /// The offset at which each partition stops.
    pub stops: Offsets,
    /// Whether the options now skip messages that the pipeline has read.
    pub is_start_later: bool,
}

/// Sets the start of each split.
pub(super) fn plan(
    source: &KafkaSourceOptions,
    splits: &mut [ReplayedSplit<Position>],
    since: Option<Timestamp>,
    has_arrival_times: bool,
) -> Result<Bounds> {
    let options = &source.client;
    let topic = options.topic.as_str();
    let probe = Detached::new(options.create_auxiliary(PROBE_SETTINGS).map_err(|fault| fault.message)?);
    let link = probe.context();

    link.drain(&probe);
    let count = link.count_partitions(probe.client(), topic).map_err(|fault| fault.message)?;
    link.drain(&probe);
    check_settings(options, has_arrival_times)?;

    let find = |which| find_offsets(&probe, topic, 0..count as i32, which).map_err(|fault| fault.message);
    let lows = find(Offset::Beginning)?;
    let highs = find(Offset::End)?;
    let firsts = since.map(|time| find(Offset::Offset(time.millis()))).transpose()?;

    let selections = match crate::start::time(source.start_at, Clock::system().now()) {
        Some(time) => Some(find(Offset::Offset(time.millis()))?),
        None => (source.start == Start::Earliest).then(|| lows.clone()),
    };
    let has_fixed_start = source.group.is_none() && !matches!(source.start_at, Some(Past::Age(_)));

    let mut bounds = Bounds::default();
    for split in splits {
        let number = partition_of(&split.id)?;
        let is_same = split.end.topic_id.as_ref().zip(link.topic_id()).is_none_or(|(saved, id)| *saved == id);
        let Some((&low, &high)) = lows.get(&number).zip(highs.get(&number)).filter(|_| is_same) else {
            return Err(format!("the topic `{topic}` was deleted and created again; {RESET}").into());
        };

        let since = firsts.as_ref().map(|firsts| firsts.get(&number).copied().unwrap_or(high));
        let selected = selections.as_ref().map(|offsets| offsets.get(&number).copied().unwrap_or(high));
        let first = first_offset(split, Log { low, high, since, selected, has_fixed_start })?;
        bounds.is_start_later |= !split.is_resumed && selected.is_some_and(|it| first < it.min(split.end.offset));

        if split.start.as_ref().is_none_or(|start| start.offset != first) {
            split.start = Some(Position::new(first, link.topic_id()));
        }

        split.records = (split.end.offset - first).cast_unsigned();
        split.stops_itself = true;
        bounds.stops.insert(number, split.end.offset);
    }
    Ok(bounds)
}

/// Checks that a replay needs no message of a deleted topic's partition.
pub(super) fn check_deleted(split: &ReplayedSplit<Position>, since: Option<Timestamp>) -> Result {
    let newest = split.end.horizon().map(|read| Timestamp::from_millis(read.newest));
    let Some(newest) = newest.filter(|newest| since.is_none_or(|since| since <= *newest)) else { return Ok(()) };

    let topic = topic_of(&split.id);
    let next = format!("to accept a shorter history, pass --since with a time after {newest}");
    Err(format!("the topic `{topic}` has been deleted; {next}").into())
}

/// Replays nothing of a partition.
pub(super) fn skip(split: &mut ReplayedSplit<Position>) {
    split.start = Some(split.end.clone());
    split.records = 0;
    split.stops_itself = true;
}

/// Returns the offset from which a partition is replayed.
fn first_offset(split: &ReplayedSplit<Position>, log: Log) -> Result<i64, String> {
    let id = &split.id;
    let start = split.start.as_ref().map(|start| start.offset);
    let end = split.end.offset;

    match (log.since, start) {
        _ if split.beyond_end > 0 => Err(format!("the last checkpoint has no exact offset for {id}; try again")),
        _ if log.high < end => Err(format!("{id} has lost the messages from offset {} on; {RESET}", log.high)),
        (_, Some(start)) if split.is_resumed && start >= log.low.min(end) => Ok(start),
        _ if split.is_resumed => Err(format!("messages of {id} were deleted before the replay reached them; {SINCE}")),
        (None, None) => match log.selected {
            // An older message, or offset 0, shows that none of the selected ones has been deleted.
            Some(first) if log.has_fixed_start && (first > log.low || log.low == 0) => Ok(first.min(end)),
            _ => Err(format!("the history of {id} is unknown, because no checkpoint records its start; {SINCE}")),
        },
        (None, Some(start)) if start < log.low.min(end) => {
            Err(format!("offsets {start} to {} of {id} have been deleted; {SINCE}", log.low - 1))
        }
        // Unchanged options never select an earlier offset than they first did.
        (None, Some(start)) => Ok(log.selected.map_or(start, |selected| selected.min(start))),
        // Without an older message, nothing shows that the deleted ones were older too.
        (Some(first), _) if first == log.low && first < end && start.unwrap_or(0) < first => Err(format!(
            "the oldest message of {id} is newer than --since, and earlier ones have been deleted; pass a later time"
        )),
        (Some(first), _) => Ok(first.min(end)),
    }
}

fn check_settings(options: &ClientOptions, has_arrival_times: bool) -> Result<(), String> {
    let topic = &options.topic;
    let unreadable = |cause: &str| {
        format!(
            "cannot read the settings of the topic `{topic}`: {cause}; a rebuild needs the permission DescribeConfigs"
        )
    };

    // The caller's thread has a runtime, on which it cannot wait.
    let described = std::thread::scope(|scope| scope.spawn(|| describe(options)).join());
    let config = described.map_err(|_| unreadable("the client panicked"))?.map_err(|cause| unreadable(&cause))?;
    let get = |name| config.get(name).and_then(|entry| entry.value.as_deref());

    if get("cleanup.policy").ok_or_else(|| unreadable("the broker has sent none"))?.contains("compact") {
        return Err(format!("the topic `{topic}` is compacted, so its earlier messages may be gone; {RESET}"));
    }
    if has_arrival_times && get("message.timestamp.type") != Some("LogAppendTime") {
        return Err(format!(
            "the rows use arrival times, but the topic `{topic}` does not have LogAppendTime; {RESET}"
        ));
    }
    Ok(())
}

fn describe(options: &ClientOptions) -> Result<ConfigResource, String> {
    let admin: AdminClient<Link> = options.create(&[], Link::new(&options.brokers, drop)).map_err(|it| it.message)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(|error| error.to_string())?;

    let timeout = AdminOptions::new().request_timeout(Some(SLOW));
    let topics = [ResourceSpecifier::Topic(&options.topic)];
    let mut answers = runtime.block_on(admin.describe_configs(&topics, &timeout)).map_err(|error| error.to_string())?;

    answers.pop().ok_or("the broker has sent none")?.map_err(|code| code.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(start: Option<i64>, low: i64, high: i64, since: Option<i64>) -> Result<i64, String> {
        first_in(start, Log { low, high, since, selected: None, has_fixed_start: false })
    }

    fn first_in(start: Option<i64>, log: Log) -> Result<i64, String> {
        let split = ReplayedSplit {
            id: "t/0".to_owned(),
            start: start.map(|offset| Position::new(offset, None)),
            end: Position::new(50, None),
            beyond_end: 0,
            records: 0,
            stops_itself: false,
            is_resumed: false,
        };
        first_offset(&split, log)
    }

    #[test]
    fn a_replay_begins_at_the_configured_start_if_that_is_earlier_or_all_that_is_known() {
        let log = |low, selected| Log { low, high: 60, since: None, selected: Some(selected), has_fixed_start: true };

        assert_eq!(first_in(Some(20), log(0, 0)), Ok(0));
        assert_eq!(first_in(Some(20), log(0, 30)), Ok(20));
        assert_eq!(first_in(None, log(0, 0)), Ok(0));
        assert_eq!(first_in(None, log(5, 6)), Ok(6));

        assert!(first_in(None, log(5, 5)).unwrap_err().contains("unknown"));
        assert!(first_in(None, Log { has_fixed_start: false, ..log(0, 0) }).unwrap_err().contains("unknown"));
    }

    #[test]
    fn a_replay_needs_its_whole_history_or_a_time_within_the_log() {
        assert_eq!(first(Some(10), 10, 60, None), Ok(10));
        assert_eq!(first(None, 20, 60, Some(21)), Ok(21));
        assert_eq!(first(None, 0, 60, Some(0)), Ok(0));
        assert_eq!(first(None, 20, 60, Some(60)), Ok(50));

        assert!(first(Some(10), 11, 60, None).unwrap_err().contains("offsets 10 to 10"));
        assert!(first(None, 0, 60, None).unwrap_err().contains("unknown"));
        assert!(first(Some(10), 20, 60, Some(20)).unwrap_err().contains("a later time"));
        assert!(first(Some(10), 0, 49, None).unwrap_err().contains("has lost"));
    }
}
