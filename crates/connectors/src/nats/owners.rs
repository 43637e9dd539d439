//! Shows the owner of a task to its earlier owners, which would otherwise keep taking messages and renewing them.
//!
//! NATS has no place to store a label, and a user may lack the permission to publish one. An owner therefore sends a
//! request whose reply subject has its version, and all owners of the task subscribe to those subjects.

use async_nats::{Client, Subscriber};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::Mutex;

use super::link::failed;
use crate::outage::Fault;
use crate::ownership::Ownership;

/// A subscription to the announcements of a task's owners.
pub(super) struct Owners {
    /// A request that the source needs anyway.
    request: String,
    announcements: Mutex<Subscriber>,
}

/// Returns a subject with the same form as the client's own inboxes. All releases must agree on it.
fn subject(ownership: &Ownership, last_token: &str) -> String {
    format!("_INBOX.squall{:016x}.{last_token}", ownership.id())
}

impl Owners {
    /// Subscribes. `consumer` is `STREAM.CONSUMER`.
    pub(super) async fn subscribe(client: &Client, ownership: &Ownership, consumer: &str) -> Result<Self, Fault> {
        let announcements = client.subscribe(subject(ownership, "*")).await.map_err(failed)?;
        Ok(Self { request: format!("$JS.API.CONSUMER.INFO.{consumer}"), announcements: Mutex::new(announcements) })
    }

    /// Announces this owner. Fails if a later one has announced itself.
    pub(super) async fn announce(&self, client: &Client, ownership: &Ownership) -> Result<(), Fault> {
        let mut announcements = self.announcements.lock().await;
        while let Some(message) = announcements.next().now_or_never().flatten() {
            let version = message.subject.rsplit('.').next().and_then(|version| version.parse().ok());
            ownership.observe(version.unwrap_or_default())?;
        }

        let reply = subject(ownership, &ownership.version().to_string());
        client.publish_with_reply(self.request.clone(), reply, Bytes::new()).await.map_err(failed)
    }
}
