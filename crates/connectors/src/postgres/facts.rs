//! Describes the PostgreSQL source and sink.

use squall::Secret;

use super::{PostgresCdcOptions, PostgresSinkOptions};
use crate::facts::{Compares, History, Position, SinkFacts, SourceFacts, Target, Writes};

pub(super) fn source(options: &PostgresCdcOptions) -> SourceFacts {
    // The default slot is named after the pipeline, so no other one finds it.
    let position = match options.slot.clone() {
        Some(name) => Position::OnServer { option: "slot", name },
        None => Position::Own,
    };

    SourceFacts {
        target: Some(target(&options.url, &options.table)),
        position,
        follows_columns: true,
        ..SourceFacts::new(History::Snapshot)
    }
}

pub(super) fn sink(options: &PostgresSinkOptions) -> SinkFacts {
    let writes = if options.key.is_empty() { Writes::Appends } else { Writes::Upserts(options.key.clone()) };

    SinkFacts {
        target: Some(target(&options.url, &options.table)),
        compares: Compares::KeysAndWindows,
        ..SinkFacts::new(writes)
    }
}

fn target(url: &Secret, table: &str) -> Target {
    let name = table.strip_prefix("public.").unwrap_or(table).to_owned();

    // Other secrets are only available where the topology runs.
    let url = if url.is_literal() { url.resolve().ok() } else { None };
    Target { name, database: url.as_deref().and_then(database).map(str::to_owned) }
}

/// Returns the database as the URL spells it, unless that text could be part of a password.
fn database(url: &str) -> Option<&str> {
    let Some((_, rest)) = url.split_once("://").filter(|(scheme, _)| !scheme.contains('=')) else {
        // In the form `key=value`, a word inside quotes or after an escape could be part of a password.
        let name = url.split_whitespace().filter_map(|word| word.strip_prefix("dbname=")).next_back();
        return name.filter(|_| !url.contains(['\'', '\\']));
    };

    let (address, query) = rest.split_once('?').unwrap_or((rest, ""));

    // With an `@` in the query, the text before it could be part of a password.
    let (_, path) = address.rsplit('@').next()?.split_once('/')?;
    (!path.is_empty() && !query.contains('@')).then_some(path)
}
