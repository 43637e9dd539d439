//! Streams events from any retained revision. All masters have the same events, so a client can resume on any of them.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use squall_control::{Compacted, Event};
use squall_proto::v1;
use squall_types::cluster::Revision;
use squall_types::codes;
use tokio::sync::watch;
use tonic::Status;

use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::core::{Core, Leader};

pub(crate) type Events = Pin<Box<dyn Stream<Item = Result<v1::Event, Status>> + Send>>;

/// The most subjects to watch.
const MAX_SUBJECTS: usize = 100;
/// The most events that are read at once, which bounds the memory of a slow watcher.
const BATCH: usize = 256;
/// The time without a leader after which watchers are told to use another master.
const LEADERLESS: Duration = Duration::from_secs(3);

struct Watcher {
    core: Arc<Core>,
    next: Revision,
    /// The last revision to send, or `None` to follow forever.
    to: Option<Revision>,
    ended: bool,
    subjects: Vec<String>,
    sees_rows: bool,
    read: std::vec::IntoIter<v1::Event>,
}

/// The result of reading events from the state.
enum Read {
    Some,
    /// There are no more events up to this master's revision.
    Nothing {
        until: Revision,
    },
}

/// Returns the events that a request selects.
pub(crate) async fn events(core: &Arc<Core>, request: v1::WatchRequest, sees_rows: bool) -> Answer<Events> {
    if request.subjects.len() > MAX_SUBJECTS {
        return Err(Fault::field("subjects", format!("at most {MAX_SUBJECTS} subjects can be watched at once")));
    }
    let next = match (request.from_oldest, request.from_revision) {
        (true, _) => core.read().oldest_event(),
        (false, 0) => core.barrier().await?.next(),
        (false, from) => Revision::new(from),
    };
    // Report a compacted revision as the call's error, rather than in the stream.
    core.read().events_since(next).map(|_| ())?;
    let to = Some(request.to_revision).filter(|to| *to > 0).map(Revision::new);
    let read = Vec::new().into_iter();
    let watcher = Watcher { core: core.clone(), next, to, ended: false, subjects: request.subjects, sees_rows, read };
    Ok(Box::pin(futures_util::stream::unfold(watcher, |mut watcher| async move {
        let event = watcher.next().await?;
        Some((event, watcher))
    })))
}

impl Watcher {
    /// Returns the next event, or `None` after the last requested one. Returns an error if this master stops or loses
    /// its leader, so that the caller does not mistake either for the end of the stream or for a quiet cluster.
    async fn next(&mut self) -> Option<Result<v1::Event, Status>> {
        let mut applied = self.core.shared.applied();
        loop {
            if let Some(event) = self.read.next() {
                return Some(Ok(event));
            }
            if self.ended || self.to.is_some_and(|to| to < self.next) {
                return None;
            }
            applied.mark_unchanged();
            match self.read_more() {
                Err(compacted) => return self.end(compacted),
                Ok(Read::Some) => {}
                Ok(Read::Nothing { until }) if self.to.is_some_and(|to| to <= until) => return None,
                Ok(Read::Nothing { .. }) => tokio::select! {
                    biased;
                    changed = applied.changed() => if changed.is_err() { return self.end(stopping()) },
                    () = leaderless(self.core.leader.clone()) => return self.end(cut_off()),
                },
            }
        }
    }

    fn end(&mut self, fault: impl Into<Fault>) -> Option<Result<v1::Event, Status>> {
        self.ended = true;
        Some(Err(fault.into().into()))
    }

    /// Buffers the selected events from the next revision on.
    fn read_more(&mut self) -> Result<Read, Compacted> {
        let state = self.core.read();
        let mut events = state.events_since(self.next)?.peekable();
        let mut read: Vec<&Event> = Vec::new();
        // Read all events of a revision together, so that the position is always a whole revision.
        while let Some(event) =
            events.next_if(|event| read.len() < BATCH || read.last().is_some_and(|it| it.revision == event.revision))
        {
            read.push(event);
        }
        let Some(last) = read.last() else { return Ok(Read::Nothing { until: state.revision() }) };
        self.next = last.revision.next();
        let wanted = |event: &&Event| {
            self.to.is_none_or(|to| event.revision <= to)
                && (self.subjects.is_empty() || self.subjects.contains(&event.subject().to_string()))
        };
        self.read = read
            .into_iter()
            .filter(wanted)
            .map(|event| convert::event(&state, event, self.sees_rows))
            .collect::<Vec<_>>()
            .into_iter();
        Ok(Read::Some)
    }
}

/// Waits until this master has had no leader for [`LEADERLESS`].
async fn leaderless(mut leader: watch::Receiver<Leader>) {
    while leader.wait_for(|leader| *leader == Leader::Unknown).await.is_ok() {
        let found = tokio::time::timeout(LEADERLESS, leader.wait_for(|leader| *leader != Leader::Unknown)).await;
        if !matches!(found, Ok(Ok(_))) {
            return;
        }
    }
}

/// The advice for a watcher whose master can send no more events.
const ELSEWHERE: &str = "resume watching on another master, from the revision of the last event";

fn stopping() -> Fault {
    Fault::new(tonic::Code::Unavailable, codes::LOG_STOPPED, "this master is shutting down", ELSEWHERE)
}

fn cut_off() -> Fault {
    let cause = "this master has no leader, so it receives no events";
    Fault::new(tonic::Code::Unavailable, codes::NO_LEADER, cause, ELSEWHERE)
}
