//! The exceptions that keep a plan equal to the one that release 0.4 stored for the same file.
//!
//! That release reads our plans after a rollback, so the exceptions apply to what we write. A new connector needs no
//! entry here.

use squall_connectors::facts::{History, SourceFacts};

/// The options of sources that are part of the logic hash although their role is not `shape`, by `type`.
const HASHED: [(&str, &str); 7] = [
    ("http", "max_body_size"),
    ("http", "max_pending_size"),
    ("mqtt", "topics"),
    ("nats", "subject"),
    ("shell", "pipelined"),
    ("sse", "idle_timeout"),
    ("sse", "replayable"),
];

/// Returns `true` if the option `key` of a source is hashed whatever its role.
pub(super) fn is_hashed(kind: &str, key: &str) -> bool {
    HASHED.contains(&(kind, key))
}

/// Returns `true` if release 0.4 gave the source no target.
pub(super) fn lacks_target(kind: &str, facts: &SourceFacts) -> bool {
    kind == "mqtt" || kind == "nats" && facts.history == History::Live
}
