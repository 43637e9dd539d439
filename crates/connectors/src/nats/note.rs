//! Passes what a task knows when it stops to the next run.
//!
//! A task cannot save a position once it is stopping, and no position covers the messages of other tasks. The note is
//! therefore stored as the description of the consumer. Without it, the next run may report a loss needlessly, but
//! misses none.

use async_nats::jetstream::Context;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::link::failed;
use super::retention::Progress;
use crate::outage::Fault;

/// The start of a description that holds a note. All releases must agree on it.
const PREFIX: &str = "squall:";
/// The description after a task has failed at a loss. The other tasks may not see that loss, and their notes would hide
/// it from the next run.
const FAILED: &str = "squall:failed";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Note {
    /// The unread messages that were lost before this progress have been reported.
    pub progress: Progress,
    /// The messages up to this sequence are processed, or reported as lost.
    pub settled: u64,
}

impl Note {
    /// Returns the description of a new consumer, whose stream has removed the sequences up to `removed`. It covers the
    /// time until a task has saved a position.
    pub(super) fn first_description(removed: u64) -> String {
        Self { progress: Progress { sequence: 0, deliveries: 0, pending: 0 }, settled: removed }.description()
    }

    fn description(self) -> String {
        format!("{PREFIX}{}", json!(self))
    }

    pub(super) fn parse(description: &str) -> Option<Self> {
        serde_json::from_str(description.strip_prefix(PREFIX)?).ok()
    }

    /// Returns the description with this note, or `None` if it must stay as it is.
    fn add_to(self, description: &str, has_skipped: bool) -> Option<String> {
        let note = match Self::parse(description) {
            // Tasks stop at the same time.
            Some(other) => Self {
                progress: if self.progress.follows(other.progress) { self.progress } else { other.progress },
                settled: self.settled.max(other.settled),
            },
            None if description.is_empty() || (description == FAILED && has_skipped) => self,
            None => return None,
        };
        Some(note.description()).filter(|new| new != description)
    }

    /// Stores the note. `has_skipped` tells that the task has skipped a loss.
    pub(super) async fn store(self, context: &Context, name: &str, has_skipped: bool) -> Result<(), Fault> {
        describe(context, name, |description| self.add_to(description, has_skipped)).await
    }

    /// Removes the note, and allows no other until a task has skipped a loss.
    pub(super) async fn forbid(context: &Context, name: &str) -> Result<(), Fault> {
        let forbid = |old: &str| (old.is_empty() || Self::parse(old).is_some()).then(|| FAILED.to_owned());
        describe(context, name, forbid).await
    }
}

/// Replaces the description of the consumer `STREAM.CONSUMER`, unless `change` returns `None`.
async fn describe(context: &Context, name: &str, change: impl FnOnce(&str) -> Option<String>) -> Result<(), Fault> {
    // The client's types leave out some of the configuration, which an update must repeat.
    let mut info: Json = context.request(format!("CONSUMER.INFO.{name}"), &json!({})).await.map_err(failed)?;
    let mut config = info["config"].take();
    let description = change(config["description"].as_str().unwrap_or_default());
    let Some(description) = description.filter(|_| config.is_object()) else { return Ok(()) };

    config["description"] = description.into();
    let update = json!({ "stream_name": info["stream_name"], "config": config });
    let answer: Json = context.request(format!("CONSUMER.DURABLE.CREATE.{name}"), &update).await.map_err(failed)?;

    match answer["error"]["description"].as_str() {
        Some(cause) => Err(Fault::outage(cause.to_owned())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_replaces_only_an_older_note() {
        let note = |at| Note { progress: Progress { sequence: at, deliveries: at, pending: 0 }, settled: at };
        let stored = r#"squall:{"progress":{"sequence":5,"deliveries":5,"pending":0},"settled":5}"#;

        assert_eq!(Note::parse(stored), Some(note(5)));
        assert_eq!(Note::parse(&note(6).add_to(stored, false).unwrap()), Some(note(6)));

        let first = note(5).add_to("", false).unwrap();
        assert_eq!(note(4).add_to(&first, false), None);
        assert_eq!(note(4).add_to("Orders for the review team", true), None);
        assert_eq!([false, true].map(|has_skipped| note(5).add_to(FAILED, has_skipped)), [None, Some(first)]);
    }
}
