//! Copies key groups from the old version's slots to a new version's tasks during an upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use squall_engine::groups::KeyGroups;
use squall_types::cluster::{AssignmentVersion, Revision, SlotId};
use squall_types::topology::Keying;
use squall_types::{KeyGroup, TaskId};
use tokio::sync::oneshot;

use crate::lane::{LaneCommand, Mailbox};
use crate::slot::peers::Membership;
use crate::slot::peers::common::Common;
use crate::transport::{Ask, ConnectError, Lost, Part};

/// The delay before an old slot that did not answer is asked again.
const AGAIN: Duration = Duration::from_millis(100);

/// The reason why the old version's state cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Misread(pub String);

/// A local task that receives state, and its lane's mailbox.
struct Recipient {
    task: TaskId,
    component: usize,
    mailbox: Arc<Mailbox>,
}

/// The result of one request for state.
enum FetchOutcome {
    All,
    Again,
}

/// Copies the old version's keyed state into the local tasks that are not open yet, and returns once all has arrived.
/// Slots that do not answer are retried indefinitely.
///
/// # Errors
/// Fails if any state cannot be read.
pub async fn inherit(
    common: Arc<Common>,
    membership: Membership,
    step: Revision,
    sources: Vec<(SlotId, String)>,
) -> Result<(), Misread> {
    for recipient in recipients(&common) {
        for (slot, address) in &sources {
            let ask = ask(&common, &membership, &recipient, (step, slot));
            loop {
                match fetch(&membership, address, &ask, &recipient).await {
                    Ok(FetchOutcome::All) => break,
                    Ok(FetchOutcome::Again) => tokio::time::sleep(AGAIN).await,
                    Err(misread) => return Err(misread),
                }
            }
        }
    }
    Ok(())
}

/// Returns the keyed tasks of the lanes that are waiting to be opened.
fn recipients(common: &Common) -> Vec<Recipient> {
    let topology = &common.topology;
    let lanes = common.lanes();
    let waiting = lanes.iter().filter(|lane| lane.prepared != AssignmentVersion::ZERO);
    let recipients = waiting.flat_map(|lane| {
        lane.plan.nodes.iter().filter(|node| !matches!(topology.keying(node.component), Keying::No(_))).flat_map(
            |node| {
                node.tasks.iter().map(|task| Recipient {
                    task: *task,
                    component: node.component,
                    mailbox: lane.mailbox.clone(),
                })
            },
        )
    });
    recipients.collect()
}

fn ask(common: &Common, membership: &Membership, recipient: &Recipient, (step, slot): (Revision, &SlotId)) -> Ask {
    let topology = &common.topology;
    let tasks: Vec<TaskId> = topology.tasks_of(recipient.component).iter().collect();
    let count = u16::try_from(tasks.len()).expect("tasks are numbered by u16");
    let place = tasks.iter().position(|task| *task == recipient.task).unwrap_or_default();
    let place = u16::try_from(place).expect("it is less than their number");
    Ask {
        hello: membership.hello(common.ask(|fence| fence.placement().version), slot),
        step,
        component: topology.component(recipient.component).id.clone(),
        place: (place, count),
        groups: KeyGroups::new(topology.topology().key_groups, count).groups_of(place),
    }
}

/// Fetches one task's state from one slot. A group that arrives twice replaces the earlier copy.
async fn fetch(
    membership: &Membership,
    address: &str,
    ask: &Ask,
    recipient: &Recipient,
) -> Result<FetchOutcome, Misread> {
    let mut taking = match membership.transport.take(address, ask).await {
        Ok(taking) => taking,
        Err(ConnectError::Unreachable(_) | ConnectError::Refused(_)) => return Ok(FetchOutcome::Again),
    };
    let mut parts = BTreeMap::<(TaskId, KeyGroup), BytesMut>::new();
    loop {
        let handed = match taking.next().await {
            Ok(Some(handed)) => handed,
            Ok(None) => return Ok(FetchOutcome::All),
            Err(Lost) => return Ok(FetchOutcome::Again),
        };
        let whole = parts.entry((handed.task, handed.group)).or_default();
        whole.extend_from_slice(&handed.bytes);
        if handed.part != Part::Some {
            let whole = parts.remove(&(handed.task, handed.group)).unwrap_or_default();
            restore(recipient, handed.group, whole.freeze()).await?;
        }
    }
}

/// Restores a key group in its task and waits for the result.
async fn restore(recipient: &Recipient, group: KeyGroup, bytes: Bytes) -> Result<(), Misread> {
    let (reply, result) = oneshot::channel();
    recipient.mailbox.send(LaneCommand::Restore(recipient.task, group, bytes, Some(reply)));
    let stopped = |_| Err(format!("task {} stopped before its state was restored", recipient.task));
    result.await.unwrap_or_else(stopped).map_err(Misread)
}
