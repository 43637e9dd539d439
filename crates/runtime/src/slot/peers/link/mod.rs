//! Dials a peer and runs the tasks that send it rows, acks and state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use squall_component::inbox::{Inbox, Message};
use squall_component::output::{AckBatch, Feedback as _};
use squall_types::cluster::{AssignmentVersion, SlotId, SlotIncarnation};
use squall_types::{Batch, Mark, TaskId};
use tokio::sync::Notify;

use super::common::{Common, Counts};
use crate::transport::{
    Channel, ConnectError, Connection, Ended, Ending, Handed, Hello, Introduction, LaneNumber, Left, Lost, Outbound,
    Outgoing, Part, RemoteLane, Sent, Transport,
};

/// The acks and notices queued for a peer. They outlive the connection, and are sent once there is one.
pub struct ForSpouts {
    /// The ack records for the peer's ledgers.
    pub acks: Arc<Inbox<AckBatch>>,
    notices: Mutex<Vec<SpoutNotice>>,
}

/// A notice to a slot with spouts.
pub enum SpoutNotice {
    /// The sender has stopped sending to a lost slot.
    Left(Left),
    /// The sender's leaving lanes have sent their last message.
    Ended(Ended),
}

impl ForSpouts {
    /// Creates empty queues.
    pub fn new(common: &Common) -> Self {
        Self { acks: Arc::new(Inbox::new(common.bound)), notices: Mutex::default() }
    }

    /// Queues a notice behind all current acks.
    pub fn push_notice(&self, notice: SpoutNotice) {
        self.notices.lock().push(notice);
        self.acks.notify();
    }

    fn take_notices(&self) -> Vec<SpoutNotice> {
        std::mem::take(&mut self.notices.lock())
    }
}

/// The peer to dial, and the channels to open.
pub struct Dial {
    pub slot: SlotId,
    pub address: String,
    pub hello: Hello,
    /// Whether frames to the peer may be compressed.
    pub compress: bool,
    /// The components in the peer to which this slot sends.
    pub components: BTreeSet<usize>,
    /// Whether to open its ack channel.
    pub acks: bool,
    /// Whether to open its state channel.
    pub state: bool,
    /// An existing connection. If set, the dial only asks the peer for its new lanes.
    pub connection: Option<Arc<dyn Connection>>,
    /// The peer's lanes that already have a channel.
    pub open: BTreeSet<LaneNumber>,
}

/// The result of a dial.
pub struct Reached {
    /// Whether the connection is new, as opposed to an existing one that was greeted again.
    pub fresh: bool,
    pub address: String,
    pub incarnation: SlotIncarnation,
    /// The newest assignment that the peer knows.
    pub version: AssignmentVersion,
    pub connection: Arc<dyn Connection>,
    pub lanes: Vec<(RemoteLane, Box<dyn Outbound>)>,
    pub acks: Option<Box<dyn Outbound>>,
    pub state: Option<Box<dyn Outbound>>,
}

/// The key groups queued for a peer. They outlive the connection.
#[derive(Default)]
pub struct ForState {
    waiting: Mutex<VecDeque<Handed>>,
    wake: Notify,
}

impl ForState {
    /// Queues a part of a task's state.
    pub fn push(&self, handed: Handed) {
        self.waiting.lock().push_back(handed);
        self.wake.notify_one();
    }

    /// Clears the queue, before all state is sent again.
    pub fn clear(&self) {
        self.waiting.lock().clear();
    }

    fn pop(&self) -> Option<Handed> {
        self.waiting.lock().pop_front()
    }
}

/// Sends key groups until the channel is lost.
pub async fn carry_state(mut channel: Channelled, waiting: Arc<ForState>) {
    /// The size of a part, which is small so that the connection's other channels do not wait long.
    const PART: usize = 64 << 10;
    loop {
        while let Some(handed) = waiting.pop() {
            let Handed { bytes, part: last, .. } = handed.clone();
            let mut left = bytes;
            loop {
                let bytes = left.split_to(left.len().min(PART));
                let part = if left.is_empty() { last } else { Part::Some };
                if channel.send(Outgoing::State(&Handed { bytes, part, ..handed.clone() })).await.is_err() {
                    return;
                }
                channel.common.counts.record_state_part();
                if left.is_empty() {
                    break;
                }
            }
        }
        waiting.wake.notified().await;
    }
}

/// Dials a peer, or greets it again, and opens the missing channels.
///
/// # Errors
/// Fails if the peer is unreachable or refuses.
pub async fn run(dial: Dial, transport: Arc<dyn Transport>) -> (SlotId, Result<Reached, ConnectError>) {
    let slot = dial.slot.clone();
    (slot, reach(dial, transport).await)
}

async fn reach(dial: Dial, transport: Arc<dyn Transport>) -> Result<Reached, ConnectError> {
    let fresh = dial.connection.is_none();
    let (connection, welcome) = match dial.connection {
        Some(connection) => {
            let welcome = connection.greet(&dial.hello).await?;
            (connection, welcome)
        }
        None => transport.connect(&dial.address, &dial.hello, dial.compress).await?,
    };
    let mut lanes = Vec::new();
    for lane in welcome.lanes {
        let wanted = dial.components.contains(&usize::from(lane.component)) && !lane.tasks.is_empty();
        // A lane prepared by a migration that this slot does not know yet cannot be used.
        let known = lane.prepared <= dial.hello.version;
        if wanted && known && !dial.open.contains(&lane.number) {
            let outbound = connection.open(Channel::Lane(lane.number)).await?;
            lanes.push((lane, outbound));
        }
    }
    let acks = if dial.acks { Some(connection.open(Channel::Acks).await?) } else { None };
    let state = if dial.state { Some(connection.open(Channel::State).await?) } else { None };
    Ok(Reached {
        fresh,
        address: dial.address,
        incarnation: welcome.incarnation,
        version: welcome.version,
        connection,
        lanes,
        acks,
        state,
    })
}

/// The sending end of a channel, and the newest placement that its peer knows.
pub struct Channelled {
    outbound: Box<dyn Outbound>,
    common: Arc<Common>,
    sent_version: AssignmentVersion,
}

impl Channelled {
    /// Wraps a channel to a peer that already knows the assignment `sent_version`.
    pub fn new(outbound: Box<dyn Outbound>, common: Arc<Common>, sent_version: AssignmentVersion) -> Self {
        Self { outbound, common, sent_version }
    }

    /// Sends a message, preceded by any newer placement that it may depend on.
    async fn send(&mut self, message: Outgoing<'_>) -> Result<Sent, Lost> {
        if self.common.ask(|fence| fence.placement().version) > self.sent_version {
            let placement = self.common.ask(|fence| fence.placement().clone());
            self.sent_version = placement.version;
            self.common.counts.count_sent();
            self.outbound.send(Outgoing::Placement(&placement)).await?;
        }
        self.common.counts.count_sent();
        let sent = self.outbound.send(message).await?;
        self.common.counts.sent_as(sent.message_count);
        Ok(sent)
    }
}

/// Rows that a sending task has taken from the inbox. If the task ends while it holds them, they are counted as lost.
struct InFlightRows<'a> {
    counts: &'a Counts,
    rows: usize,
}

impl InFlightRows<'_> {
    /// Records that flow control accepted `rows` of these rows. The transport left out the others, which are not
    /// counted as lost here.
    fn record_sent(mut self, rows: usize) {
        self.counts.rows_sent(rows);
        self.rows = 0;
    }
}

impl Drop for InFlightRows<'_> {
    fn drop(&mut self) {
        self.counts.rows_lost(self.rows);
    }
}

/// Sends batches to one remote lane, until the channel is lost or the inbox is left.
pub async fn carry_rows(mut channel: Channelled, lane: RemoteLane, inbox: Arc<Inbox<Batch>>) {
    let common = channel.common.clone();
    let component = usize::from(lane.component);
    let mut introduced = BTreeMap::new();
    let mut cost = RowCost::default();
    while !inbox.is_left() {
        inbox.wait(None, true).await;
        while let Some(mut batch) = inbox.take() {
            let (rows, bytes) = (batch.rows(), batch.bytes());
            if let Some(Mark::Ended(which)) = batch.mark {
                let ended = ended(&common, which);
                inbox.done(rows, bytes, batch);
                if channel.send(Outgoing::Ended(ended)).await.is_err() {
                    return;
                }
                continue;
            }
            let in_flight = InFlightRows { counts: &common.counts, rows };
            let began = common.clock.now_ns();
            let sender = LaneNumber(batch.sender);
            let gone = if sender.is_for_marks() { common.gone().get(&sender.lane()).cloned() } else { None };
            let gone = gone.unwrap_or_default();
            // Introduce a lane again after it has released tasks, because its marks now cover fewer tasks.
            if introduced.insert((batch.input, batch.sender), gone.len()) != Some(gone.len()) {
                let Some(introduction) = introduce(&common, component, &batch, &gone) else { return };
                if introduction.tasks.is_empty() {
                    inbox.done(rows, bytes, batch);
                    continue;
                }
                if channel.send(Outgoing::Introduction(&introduction)).await.is_err() {
                    return;
                }
            }
            // A barrier is sent separately, once it is certain that no row before it was left out.
            let barrier = batch.mark.take_if(|mark| rows > 0 && matches!(mark, Mark::Barrier(_)));
            let Ok(sent) = channel.send(Outgoing::Rows(&batch)).await else { return };
            in_flight.record_sent(rows - sent.left_out.len());
            if !sent.left_out.is_empty() {
                common.lose(&batch, sent.left_out.iter().map(|(row, why)| (*row, why.to_string().into())));
                if common.rolls_back_for_rows() {
                    return;
                }
            }
            if barrier.is_some() {
                let Batch { input, sender, width, .. } = batch;
                let barrier = Batch { mark: barrier, input, sender, width, ..Batch::default() };
                if channel.send(Outgoing::Rows(&barrier)).await.is_err() {
                    return;
                }
            }
            if common.topology.closes_cycle(component, usize::from(batch.input)) {
                common.control.add_feedback(-i64::try_from(rows).unwrap_or(i64::MAX));
            }
            cost.learn(common.clock.now_ns() - began, rows);
            inbox.set_costs_ns(channel.outbound.row_cost_ns(), cost.ns());
            inbox.have_read(rows, bytes, batch);
        }
    }
}

/// Returns an empty batch that carries an end marker through a link's queue, in order with the rows.
pub fn end_of(what: Ending) -> Batch {
    Batch { mark: Some(Mark::Ended(what as u64)), ..Batch::default() }
}

/// Returns the end marker for a batch whose mark is `Mark::Ended(which)`.
fn ended(common: &Common, which: u64) -> Ended {
    let what = if which == Ending::Routes as u64 { Ending::Routes } else { Ending::Lanes };
    Ended { version: common.ask(|fence| fence.placement().version), what }
}

/// The time per row that sending to a lane takes. It includes waiting for flow control, so that shuffle groupings also
/// see the load that other senders cause.
#[derive(Default)]
struct RowCost(u64);

impl RowCost {
    /// Records the time that a batch took, unless it is empty or time is simulated.
    fn learn(&mut self, ns: u64, rows: usize) {
        if rows == 0 || ns == 0 {
            return;
        }
        let now = (ns / rows as u64).max(1);
        self.0 = if self.0 == 0 { now } else { (7 * self.0 + now).div_ceil(8) };
    }

    /// Returns the cost, or 0 if it is unknown.
    fn ns(&self) -> u32 {
        u32::try_from(self.0).unwrap_or(u32::MAX)
    }
}

/// Returns the introduction of a batch's sender. A mark covers only the tasks that have not left the lane.
fn introduce(common: &Common, component: usize, batch: &Batch, gone: &BTreeSet<TaskId>) -> Option<Introduction> {
    let source = common.topology.source(component, usize::from(batch.input)).component;
    let lane = LaneNumber(batch.sender);
    let tasks = common.lanes().ever(lane.lane())?.node_of(source)?.tasks.clone();
    let tasks = tasks.into_iter().filter(|task| !gone.contains(task)).collect();
    Some(Introduction { input: batch.input, lane, tasks })
}

/// Sends acks and notices until the channel is lost.
pub async fn carry_acks(mut channel: Channelled, waiting: Arc<ForSpouts>) {
    loop {
        while let Some(batch) = waiting.acks.take() {
            let (rows, bytes) = (batch.rows(), batch.bytes());
            if channel.send(Outgoing::Acks(&batch)).await.is_err() {
                return;
            }
            waiting.acks.done(rows, bytes, batch);
        }
        for notice in waiting.take_notices() {
            let message = match &notice {
                SpoutNotice::Left(left) => Outgoing::Left(left),
                SpoutNotice::Ended(ended) => Outgoing::Ended(*ended),
            };
            if channel.send(message).await.is_err() {
                return;
            }
        }
        waiting.acks.wait(None, true).await;
    }
}

#[cfg(test)]
mod tests;
