//! Describes the Kafka source.

use super::{KafkaSourceOptions, Start};
use crate::facts::{History, Position, Replay, SourceFacts, Target};

pub(super) fn source(options: &KafkaSourceOptions) -> SourceFacts {
    let position = match options.group.clone() {
        Some(name) => Position::OnServer { option: "group", name },
        None => Position::Own,
    };

    SourceFacts {
        target: Some(Target::new(&options.client.topic)),
        position,
        start: crate::start::fact(options.start_at, options.start == Start::Latest),
        replay: Replay::Since,
        stores_arrival_times: true,
        // Without a group, the source commits no offsets.
        side_read: Some(&["group"]),
        ..SourceFacts::new(History::Rewinds)
    }
}
