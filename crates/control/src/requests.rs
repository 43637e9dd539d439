//! Deduplicates requests, so that a retry gets the cached response and is never applied twice.
//!
//! A request ID contains its creation time. An unknown ID is accepted only within [`WINDOW`] of the state's time, and
//! no response is evicted until its ID is outside that window. An evicted request is therefore always rejected,
//! regardless of clock skew.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall_types::Retry;
use squall_types::cluster::{RequestId, Revision, UnixMillis};

use crate::{Refusal, Reply};

/// For how long, by the state's time, a request id answers with the first reply.
pub const WINDOW: Duration = Duration::from_secs(120);

/// What a request was answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// When, by the state's time.
    at: UnixMillis,
    /// Where in the log.
    pub(crate) revision: Revision,
    /// What.
    pub(crate) reply: Result<Reply, Box<Refusal>>,
}

/// Answers by request. Ids sort by when they were made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Requests(BTreeMap<RequestId, Answer>);

/// What to do with a request.
pub(crate) enum Verdict {
    /// It is new: run it.
    Run,
    /// It was run: this was its answer.
    Repeat(Answer),
    /// It must not be run.
    Refuse(Refusal),
}

impl Requests {
    /// What to do with a request at this time.
    pub(crate) fn judge(&self, request: RequestId, now: UnixMillis) -> Verdict {
        let made_at = request.made_at();
        if let Some(answer) = self.0.get(&request).filter(|answer| now <= answer.at.plus(WINDOW)) {
            Verdict::Repeat(answer.clone())
        } else if self.0.contains_key(&request) || made_at.plus(WINDOW) < now {
            Verdict::Refuse(Refusal::RequestTooOld { made_at, now })
        } else if now.plus(WINDOW) < made_at {
            Verdict::Refuse(Refusal::RequestFromTheFuture { made_at, now })
        } else {
            Verdict::Run
        }
    }

    /// Remembers an answer. A refusal that may not hold later leaves the id unused: it has changed nothing, and asking again is the cure.
    pub(crate) fn remember(
        &mut self,
        request: RequestId,
        now: UnixMillis,
        revision: Revision,
        reply: &Result<Reply, Refusal>,
    ) {
        if reply.as_ref().err().is_none_or(|refusal| refusal.retry() == Retry::No) {
            let reply = reply.clone().map_err(Box::new);
            self.0.insert(request, Answer { at: now, revision, reply });
        }
    }

    /// Forgets what the window has passed by.
    pub(crate) fn forget(&mut self, now: UnixMillis) {
        while let Some(oldest) = self.0.first_entry() {
            let until = oldest.get().at.max(oldest.key().made_at()).plus(WINDOW);
            if now <= until {
                break;
            }
            oldest.remove();
        }
    }

    /// Follows a rewind of the state's time. The jump ahead evicted the responses to requests that are now young enough
    /// to run again, so each of the `applied` requests that has no response is marked as expired.
    pub(crate) fn rewind(
        &mut self,
        from: UnixMillis,
        to: UnixMillis,
        applied: impl Iterator<Item = (RequestId, Revision)>,
    ) {
        self.0.values_mut().for_each(|answer| answer.at = answer.at.min(to));
        for (request, revision) in applied.filter(|(request, _)| request.made_at().plus(WINDOW) >= to) {
            let expired = || Err(Box::new(Refusal::RequestTooOld { made_at: request.made_at(), now: from }));
            self.0.entry(request).or_insert_with(|| Answer { at: to, revision, reply: expired() });
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}
