//! Keeps a replaced process from overwriting the values of its successor.
//!
//! A process that is cut off from the masters keeps running, and most servers cannot tell it from its successor. A sink
//! that overwrites therefore writes only just after the masters have confirmed that its worker runs the topology. They
//! wait much longer before they move the work of a silent worker.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use squall::BoltContext;
use squall::store::Store;
use squall_types::cluster::checkpoint_files::HEAD_KEY;
use tokio::time::{Instant, sleep, timeout_at};

use crate::outage::{Fault, SLOW};

/// The time for which a confirmation holds. By default, work moves after 3 s without a heartbeat.
const DURATION: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A task's permission to overwrite. Clones share it. The default never ends.
#[derive(Clone, Default)]
pub(crate) struct Lease {
    /// `None` if no other process can replace this one.
    masters: Option<Arc<dyn Store>>,
    ends_at: Arc<Mutex<Option<Instant>>>,
}

impl Lease {
    /// Returns the lease of a sink's task. Outside a cluster, it never ends.
    pub(crate) fn new(context: &BoltContext<'_>) -> Self {
        let is_on_cluster = context.fencing().scope().is_some();
        Self { masters: context.store().filter(|_| is_on_cluster), ..Self::default() }
    }

    /// Renews the lease if it has ended. Call this before each request that overwrites.
    ///
    /// It keeps trying for some seconds, so that the election of a leader is no fault.
    pub(crate) async fn hold(&self) -> Result<(), Fault> {
        let Some(masters) = &self.masters else { return Ok(()) };
        let gives_up_at = Instant::now() + SLOW;

        while !self.is_valid() {
            if gives_up_at <= Instant::now() {
                let message = "no master confirms that this process still has its task, so it holds rows that could \
                               overwrite newer ones";
                return Err(Fault::outage(message.to_owned()));
            }

            // The time counts from the request, because an answer can be delayed. Only a leader with a quorum answers
            // for this cell, and only to a worker of the topology. A worker answers for other cells from its copies.
            let ends_at = Instant::now() + DURATION;
            match timeout_at(ends_at, masters.get(HEAD_KEY)).await {
                Ok(Ok(_)) => *self.ends_at.lock() = Some(ends_at),
                Ok(Err(_)) | Err(_) => sleep(RETRY_AFTER).await,
            }
        }
        Ok(())
    }

    fn is_valid(&self) -> bool {
        self.ends_at.lock().is_some_and(|ends_at| Instant::now() < ends_at)
    }
}
