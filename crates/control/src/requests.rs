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

/// How long, in cluster time, a retried request gets its cached response.
pub const WINDOW: Duration = Duration::from_secs(120);

/// The cached response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CachedResponse {
    /// The cluster time at which the request was applied.
    at: UnixMillis,
    /// The revision at which the request was applied.
    pub(crate) revision: Revision,
    pub(crate) reply: Result<Reply, Box<Refusal>>,
}

/// Cached responses by request ID. IDs sort by creation time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Requests(BTreeMap<RequestId, CachedResponse>);

/// The result of checking a request for duplicates.
pub(crate) enum RequestStatus {
    /// The request is new and can be applied.
    New,
    /// The request was already applied, with this response.
    Duplicate(CachedResponse),
    /// The request is outside the window and must not be applied.
    Refuse(Refusal),
}

impl Requests {
    /// Checks whether a request is new, a duplicate or outside the window at `now`.
    pub(crate) fn check(&self, request: RequestId, now: UnixMillis) -> RequestStatus {
        let made_at = request.made_at();
        if let Some(response) = self.0.get(&request).filter(|response| now <= response.at.plus(WINDOW)) {
            RequestStatus::Duplicate(response.clone())
        } else if self.0.contains_key(&request) || made_at.plus(WINDOW) < now {
            RequestStatus::Refuse(Refusal::RequestTooOld { made_at, now })
        } else if now.plus(WINDOW) < made_at {
            RequestStatus::Refuse(Refusal::RequestFromTheFuture { made_at, now })
        } else {
            RequestStatus::New
        }
    }

    /// Caches a response. A retryable refusal is not cached: it changed nothing, and the client may retry with the same
    /// ID.
    pub(crate) fn insert(
        &mut self,
        request: RequestId,
        now: UnixMillis,
        revision: Revision,
        reply: &Result<Reply, Refusal>,
    ) {
        if reply.as_ref().err().is_none_or(|refusal| refusal.retry() == Retry::No) {
            let reply = reply.clone().map_err(Box::new);
            self.0.insert(request, CachedResponse { at: now, revision, reply });
        }
    }

    /// Evicts the responses that are outside the window.
    pub(crate) fn evict_expired(&mut self, now: UnixMillis) {
        while let Some(oldest) = self.0.first_entry() {
            let until = oldest.get().at.max(oldest.key().made_at()).plus(WINDOW);
            if now <= until {
                break;
            }
            oldest.remove();
        }
    }

    /// Adjusts the cache after the cluster time was rewound.
    ///
    /// While the time was too far ahead, responses were evicted whose requests are now inside the window again. To keep
    /// those requests from running twice, each request in `applied` that has no response is marked as expired.
    pub(crate) fn rewind(
        &mut self,
        from: UnixMillis,
        to: UnixMillis,
        applied: impl Iterator<Item = (RequestId, Revision)>,
    ) {
        self.0.values_mut().for_each(|response| response.at = response.at.min(to));
        for (request, revision) in applied.filter(|(request, _)| request.made_at().plus(WINDOW) >= to) {
            let expired = || Err(Box::new(Refusal::RequestTooOld { made_at: request.made_at(), now: from }));
            self.0.entry(request).or_insert_with(|| CachedResponse { at: to, revision, reply: expired() });
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}
