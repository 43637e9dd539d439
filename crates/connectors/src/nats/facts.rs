//! Describes the NATS source.

use super::{NatsSourceOptions, Start};
use crate::facts::{self, History, Position, Replay, SourceFacts, Target};

pub(super) fn source(options: &NatsSourceOptions) -> SourceFacts {
    let Some(stream) = &options.stream else { return core_source(options) };
    let consumer = options.consumer.clone().unwrap_or_default();

    SourceFacts {
        // Another consumer reads the stream again, so it counts as other data.
        target: Some(Target::new(format!("{stream} {consumer}"))),
        position: Position::OnServer { option: "consumer", name: consumer },
        start: crate::start::fact(options.start_at, options.start == Some(Start::Latest)),
        skips_repeats: true,
        counts_backlog: true,
        replay: Replay::Whole,
        stores_arrival_times: true,
        ..SourceFacts::new(History::Acked)
    }
}

fn core_source(options: &NatsSourceOptions) -> SourceFacts {
    SourceFacts {
        target: options.subject.as_ref().map(Target::new),
        start: facts::Start::Latest,
        // It has none that could be wrong.
        keeps_positions: true,
        // A member of the queue group would take messages from the others.
        side_read: Some(&["queue_group", "parallelism", "tasks"]),
        ..SourceFacts::new(History::Live)
    }
}
