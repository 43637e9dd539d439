//! Supplies the facts that the plans of release 0.4 lack.
//!
//! This is the only part of a review that knows connectors by name. A new connector needs no entry here.

use squall_types::topology::rebuild::Writes;

use super::facts::{Facts, History, Initial, Position, Repeat, Replay, Start};

/// Describes a source of type `kind` from the fields that release 0.4 recorded.
pub(super) fn source(kind: &str, target: Option<&str>, reads_history: bool) -> Facts {
    let with = |history| Facts { history, ..Facts::default() };
    let starting = |start| Initial { start: Some(start), options: None };
    let initial = starting(if reads_history { Start::NotLatest } else { Start::Latest });

    // These targets end with the name of the position.
    let on_server = |option: &str| match target.and_then(|target| target.rsplit_once(' ')) {
        Some((_, name)) => Position::OnServer { option: option.to_owned(), name: name.to_owned() },
        None => Position::Unknown,
    };

    match kind {
        "file" | "s3" => Facts { replay: Replay::Whole, keeps_positions: true, ..with(History::Rewinds) },
        "kafka" => Facts { position: Position::Unknown, replay: Replay::Since, initial, ..with(History::Rewinds) },
        "postgres-cdc" => with(History::Snapshot),
        "generator" | "python" | "bluesky" => with(History::Rewinds),
        "redis" => Facts { position: on_server("group"), initial, ..with(History::Acked) },
        "nats" if target.is_some() => Facts { position: on_server("consumer"), initial, ..with(History::Acked) },
        "nats" => Facts { keeps_positions: true, ..with(History::Live) },
        "mqtt" => Facts { position: Position::Unknown, keeps_positions: true, ..with(History::Acked) },
        // That release recorded that a listener reads history, which it cannot.
        "http" => Facts { initial: starting(Start::Latest), ..with(History::Acked) },
        "shell" => with(History::Acked),
        _ => with(History::Live),
    }
}

/// Describes a sink of type `kind`. `writes` is `None` in a pipeline without checkpoints.
pub(super) fn sink(kind: &str, writes: Option<Writes>) -> Facts {
    let repeat = match (kind, writes) {
        ("postgres" | "redis", Some(Writes::Upserts)) => Repeat::Replaces,
        ("postgres" | "redis", None | Some(Writes::Final)) => Repeat::Unknown,
        ("alertmanager", _) => Repeat::Ignored,
        _ => Repeat::Adds,
    };

    Facts { is_path: kind == "file", repeat, ..Facts::default() }
}
