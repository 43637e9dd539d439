//! The state that all connections of a server share.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use squall_daemon::Sha256;
use squall_proto::Failure;
use squall_types::result::Scope;
use tokio::time::Instant;

use crate::budget::Budget;
use crate::catalog::Catalog;
use crate::error::{Error, Kind, Result};
use crate::feed::Feed;
use crate::limits::Limits;
use crate::processes::Processes;
use crate::sources::SourceCache;

/// A token is checked again after this time, so that a revocation ends its connections.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// While no master answers, a token stays valid for this long after its last check.
const TRUST_FOR: Duration = Duration::from_secs(600);
const MAX_TOKENS: usize = 4_096;

struct Checked {
    scope: Scope,
    confirmed: Instant,
    asked: Instant,
}

pub(crate) struct Shared {
    pub catalog: Arc<Catalog>,
    pub sources: Arc<SourceCache>,
    pub limits: Limits,
    pub processes: Processes,
    /// The folder for the temporary files of answers.
    pub folder: PathBuf,
    /// The memory for rows that clients have not received yet.
    pub answer_memory: Budget,
    /// The disk space for more such rows.
    pub answer_disk: Budget,
    /// The memory for what connections and subscribers keep.
    pub connections: Budget,
    feed: Arc<dyn Feed>,
    /// By the hash of the token.
    tokens: Mutex<HashMap<[u8; 32], Checked>>,
}

impl Shared {
    pub fn new(
        feed: Arc<dyn Feed>,
        sources: Arc<SourceCache>,
        limits: Limits,
        program: PathBuf,
        folder: PathBuf,
    ) -> Self {
        Self {
            catalog: Arc::new(Catalog::new()),
            processes: Processes::new(program, folder.clone(), &limits),
            answer_memory: Budget::new("answers", limits.answer_memory()),
            answer_disk: Budget::new("answers", limits.disk / 4),
            connections: Budget::new("connections", limits.connection_memory()),
            sources,
            limits,
            folder,
            feed,
            tokens: Mutex::default(),
        }
    }

    /// Returns the results that a new client may read. Another local user needs a token, even if this user needs none.
    pub async fn admit(&self, token: &str, is_other_user: bool) -> Result<Scope> {
        if is_other_user && !self.feed.admits_other_user(token) {
            let cause = "only the user who runs this server, and root, can connect without a valid token";
            let next_step = "ask that user for one: from `squall tokens create`, or the SQUALL_TOKEN of `squall run`";
            return Err(Error::new(Kind::Unauthenticated, cause, next_step));
        }
        self.authenticate(token).await
    }

    /// Returns the results that a token may read. It is empty for a client without one.
    pub async fn authenticate(&self, token: &str) -> Result<Scope> {
        let hash = Sha256::of(token.as_bytes());
        if let Some(known) = self.tokens.lock().get(&hash).filter(|it| it.asked.elapsed() < CHECK_EVERY) {
            return Ok(known.scope.clone());
        }

        let answer = self.feed.authenticate(token).await;
        let now = Instant::now();
        let mut tokens = self.tokens.lock();
        let status = match answer {
            Ok(scope) => {
                if tokens.len() >= MAX_TOKENS {
                    tokens.clear();
                }
                tokens.insert(hash, Checked { scope: scope.clone(), confirmed: now, asked: now });
                return Ok(scope);
            }
            Err(status) => status,
        };

        let is_refused = matches!(status.code(), tonic::Code::Unauthenticated | tonic::Code::PermissionDenied);
        if let Some(known) = tokens.get_mut(&hash).filter(|it| !is_refused && it.confirmed.elapsed() < TRUST_FOR) {
            known.asked = now;
            return Ok(known.scope.clone());
        }

        tokens.remove(&hash);
        Err(match Failure::from_status(&status) {
            Some(failure) if is_refused => Error::new(Kind::Unauthenticated, failure.cause, failure.next_step),
            _ => Error::failed(format!("no master has checked the token: {}", status.message())),
        })
    }
}
