//! Describes the Redis source and sink.

use super::{ClientOptions, RedisSinkOptions, RedisSourceOptions, Start};
use crate::facts::{Compares, History, Position, Replay, SinkFacts, SourceFacts, Target, Writes};

pub(super) fn source(options: &RedisSourceOptions) -> SourceFacts {
    SourceFacts {
        // Another group reads the stream again, so it counts as other data.
        target: Some(target(&options.client, format!("{} {}", options.stream, options.group))),
        position: Position::OnServer { option: "group", name: options.group.clone() },
        start: crate::start::fact(options.start_at, options.start == Start::Latest),
        skips_repeats: true,
        counts_backlog: true,
        replay: Replay::Whole,
        stores_arrival_times: true,
        ..SourceFacts::new(History::Acked)
    }
}

pub(super) fn sink(options: &RedisSinkOptions) -> SinkFacts {
    let name = options.stream.as_ref().or(options.hash.as_ref()).or(options.sorted_set.as_ref());
    let target = name.map(|name| target(&options.client, name.clone()));
    if options.stream.is_some() {
        return SinkFacts { target, ..SinkFacts::new(Writes::Appends) };
    }

    // A row of a sorted set is identified by its member, and by the key that selects the set.
    let key = options.member.iter().chain(&options.key).cloned().collect();
    SinkFacts { target, compares: Compares::Keys, ..SinkFacts::new(Writes::Upserts(key)) }
}

fn target(client: &ClientOptions, name: String) -> Target {
    Target { name, database: Some(client.database.to_string()) }
}
