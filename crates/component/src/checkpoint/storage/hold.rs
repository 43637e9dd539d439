//! Keeps a checkpoint from being deleted while it is copied.
//!
//! A hold is an empty file named `hold-NUMBER-EXPIRY`. The holder writes it and then reads the head. The coordinator
//! swaps the head and then lists the files. One of the two therefore sees the other's write.
//!
//! The number in the hold of a rebuild's shadow has a leading zero, so that the hold can be deleted with the shadow.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use squall_types::cluster::checkpoint_files::HOLD_PREFIX;

use crate::checkpoint::format::{Checkpoint, CheckpointId, Head};
use crate::clock::Clock;
use crate::store::{Store, StoreError};

/// A hold that is not released ends after this time.
const LIFETIME_MS: u64 = 60 * 60 * 1_000;
/// The interval at which a hold is renewed during a copy. Several renewals can fail before it ends.
pub(super) const RENEW_EVERY: Duration = Duration::from_secs(10 * 60);

/// Protects one checkpoint's files until it is released, or for an hour.
#[must_use = "a hold that is not released wastes space for an hour"]
pub struct Hold {
    store: Arc<dyn Store>,
    number: u64,
    name: String,
}

impl Hold {
    /// Holds a checkpoint. Returns `None` if the checkpoint is no longer retained.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn take(store: Arc<dyn Store>, checkpoint: &Checkpoint) -> Result<Option<Self>, StoreError> {
        let number = checkpoint.id.number;
        let name = new_name(number);
        store.put_file(&name, Bytes::new()).await?;
        let head = Head::read(&*store).await?;
        let hold = Self { store, number, name };
        if head.is_some_and(|(_, head)| head.retained().any(|retained| retained.id == checkpoint.id)) {
            return Ok(Some(hold));
        }
        hold.release().await.map(|()| None)
    }

    /// Renews the hold until `copy` has finished, and then releases it.
    pub async fn during<T>(mut self, copy: impl Future<Output = T>) -> T {
        let copied = tokio::select! {
            biased;
            copied = copy => copied,
            never = self.keep_renewing() => match never {},
        };

        // Ignore errors, because a hold expires.
        let _ = self.release().await;
        copied
    }

    async fn keep_renewing(&mut self) -> Infallible {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;

            // The new name sorts after the old one, so a listing in pages finds at least one of them.
            let name = new_name(self.number);
            if name != self.name && self.store.put_file(&name, Bytes::new()).await.is_ok() {
                let old = std::mem::replace(&mut self.name, name);
                let _ = self.store.delete_files(&[old]).await;
            }
        }
    }

    /// Ends the hold.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn release(self) -> Result<(), StoreError> {
        self.store.delete_files(std::slice::from_ref(&self.name)).await
    }
}

fn new_name(number: u64) -> String {
    format!("{HOLD_PREFIX}{number}-{}", now_ms() + LIFETIME_MS)
}

/// Writes a hold for a rebuild's shadow, and returns its name.
pub(super) async fn add_for_shadow(store: &dyn Store, number: u64) -> Result<String, StoreError> {
    let name = format!("{HOLD_PREFIX}0{number}-{}", now_ms() + LIFETIME_MS);
    store.put_file(&name, Bytes::new()).await?;
    Ok(name)
}

/// Renews a shadow's holds of these checkpoints, and releases its others.
pub(super) async fn keep_for_shadow(store: &dyn Store, numbers: &[u64]) -> Result<(), StoreError> {
    let mut old = store.list_files().await?;
    old.retain(|name| is_for_shadow(name));

    for number in numbers {
        let name = add_for_shadow(store, *number).await?;
        old.retain(|it| *it != name);
    }
    if old.is_empty() { Ok(()) } else { store.delete_files(&old).await }
}

pub(super) fn is_for_shadow(name: &str) -> bool {
    name.strip_prefix(HOLD_PREFIX).is_some_and(|rest| rest.starts_with('0'))
}

/// Returns `true` if a shadow holds this checkpoint, and has time to renew the hold.
pub(super) fn is_held_for_shadow(names: &[String], number: u64, now_ms: u64) -> bool {
    let mut holds = names.iter().filter(|name| is_for_shadow(name)).filter_map(|name| parse(name));
    holds.any(|(held, expiry)| held == number && expiry > now_ms + LIFETIME_MS / 4)
}

/// Returns `true` if a held checkpoint may share the files of the checkpoint `number`.
pub(super) fn is_shared_by_held(names: &[String], number: u64, now_ms: u64) -> bool {
    let mut holds = names.iter().filter_map(|name| parse(name));
    holds.any(|(held, expiry)| held > number && expiry > now_ms)
}

/// Selects the files to delete: expired holds, and the parts of obsolete checkpoints that are not held. The result may
/// include files that retained checkpoints still share.
pub(super) fn unused_files(head: &Head, mut names: Vec<String>, now_ms: u64) -> Vec<String> {
    let holds = names.iter().filter_map(|name| parse(name));
    let held: Vec<u64> = holds.filter(|(_, expiry)| *expiry > now_ms).map(|(number, _)| number).collect();
    names.retain(|name| match CheckpointId::of_file(name) {
        Some(id) => {
            // A held checkpoint may no longer be listed in the head, so its manifest is unknown. Keep every file that
            // it could share.
            let is_held = |held: &u64| id.number == *held || id.number < *held && CheckpointId::may_share(name);
            head.is_obsolete(id) && !held.iter().any(is_held)
        }
        None => parse(name).is_some_and(|(_, expiry)| expiry <= now_ms),
    });
    names
}

/// Returns a hold's checkpoint number and expiry.
fn parse(name: &str) -> Option<(u64, u64)> {
    let (number, expiry) = name.strip_prefix(HOLD_PREFIX)?.split_once('-')?;
    Some((number.parse().ok()?, expiry.parse().ok()?))
}

pub(super) fn now_ms() -> u64 {
    u64::try_from(Clock::system().now().micros() / 1_000).unwrap_or(0)
}
