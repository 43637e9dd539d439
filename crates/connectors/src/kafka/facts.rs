//! Describes the Kafka source.

use super::client::is_pattern;
use super::{KafkaSourceOptions, Start};
use crate::facts::{History, Position, Replay, SourceFacts, Target};

pub(super) fn source(options: &KafkaSourceOptions) -> SourceFacts {
    let position = match options.group.clone() {
        Some(name) => Position::OnServer { option: "group", name },
        None => Position::Own,
    };

    // A position has the name of its topic, so another pattern reads nothing twice.
    let topic = &options.client.topic;
    let pattern = is_pattern(topic).then(|| topic.clone());

    SourceFacts {
        target: Some(Target::new(if pattern.is_some() { "a pattern of topics" } else { topic })),
        keeps_positions: pattern.is_some(),
        pattern,
        position,
        start: crate::start::fact(options.start_at, options.start == Start::Latest),
        replay: Replay::Since,
        stores_arrival_times: true,
        // Without a group, the source commits no offsets.
        side_read: Some(&["group"]),
        ..SourceFacts::new(History::Rewinds)
    }
}
