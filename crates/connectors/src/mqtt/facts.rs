//! Describes the MQTT source.

use super::MqttSourceOptions;
use crate::facts::{History, Position, SourceFacts, Start, Target};

pub(super) fn source(options: &MqttSourceOptions) -> SourceFacts {
    let mut topics = options.topics.clone();
    topics.sort();

    SourceFacts {
        target: Some(Target::new(topics.join(" "))),
        position: Position::OnServer { option: "client_id", name: options.client_id.clone() },
        start: Start::Latest,
        // The session outlives a change of its filters.
        keeps_positions: true,
        ..SourceFacts::new(History::Acked)
    }
}
