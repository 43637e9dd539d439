//! The receiving end of a state channel: key groups of tasks that move here.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use squall_types::cluster::Refusal;
use squall_types::{KeyGroup, TaskId};

use crate::control::Phase;
use crate::slot::peers::common::Common;
use crate::transport::{Handed, Hello, Inbound, Incoming, Part};

/// The size limit of a key group. A larger one cannot be transferred.
const LONGEST_GROUP: usize = 1 << 30;

/// Receives the state of tasks that move here from a peer.
pub struct StateIn {
    common: Arc<Common>,
    from: Hello,
    /// Key groups that have partly arrived.
    parts: BTreeMap<(TaskId, KeyGroup), BytesMut>,
}

impl StateIn {
    /// Creates the receiver for an admitted peer.
    pub fn new(common: Arc<Common>, from: Hello) -> Self {
        Self { common, from, parts: BTreeMap::new() }
    }

    async fn take(&mut self, message: Incoming) -> Result<(), Refusal> {
        if self.common.control.phase() == Phase::Stopping {
            return Err(Refusal::Stopping);
        }
        match message {
            Incoming::Placement(placement) => self.common.receive_placement(placement).await,
            Incoming::State(handed) => {
                self.common.wait_for_routes(handed.version).await;
                let Hello { from, incarnation, version, .. } = &self.from;
                self.common.ask(|fence| fence.admit(from, *incarnation, *version, [handed.task]))?;
                self.part(handed)?;
            }
            _ => return Err(Refusal::Malformed),
        }
        self.common.counts.received(0);
        Ok(())
    }

    fn part(&mut self, handed: Handed) -> Result<(), Refusal> {
        self.common.counts.record_state_part();
        let Handed { task, group, part, bytes, .. } = handed;
        match part {
            Part::LastOfTask => self.common.post(|mail| mail.handed.push((task, None))),
            Part::Some => {
                let parts = self.parts.entry((task, group)).or_default();
                if parts.len() + bytes.len() > LONGEST_GROUP {
                    return Err(Refusal::Malformed);
                }
                parts.extend_from_slice(&bytes);
            }
            Part::LastOfGroup => {
                let whole = match self.parts.remove(&(task, group)) {
                    Some(mut parts) => {
                        parts.extend_from_slice(&bytes);
                        parts.freeze()
                    }
                    None => bytes,
                };
                self.common.post(|mail| mail.handed.push((task, Some((group, whole)))));
            }
        }
        Ok(())
    }
}

impl Inbound for StateIn {
    fn deliver(&mut self, message: Incoming) -> BoxFuture<'_, Result<(), Refusal>> {
        async move {
            let taken = self.take(message).await;
            taken.map_err(|refusal| self.common.refuse(refusal))
        }
        .boxed()
    }
}
