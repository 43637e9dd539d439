//! The interface for sending rows, ack records, state and control messages between slots.
//!
//! A slot opens one connection to each receiving slot, with a channel per lane and one for acks. A full channel does
//! not block the others. A channel delivers in order and once, or is lost; there are no receipts.
//!
//! The runtime sends through [`Outbound`], receives through [`Inbound`] and admits peers through [`Acceptor`].

pub mod memory;
mod session;
mod unsendable;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use squall_component::output::AckBatch;
use squall_types::cluster::{
    AssignmentVersion, ClusterId, Placement, Refusal, Revision, SlotId, SlotIncarnation, TopologyName,
};
use squall_types::{Batch, ComponentId, KeyGroup, TaskId};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

pub use session::Session;
pub use squall_component::output::LaneNumber;
pub use unsendable::Unsendable;

/// A lane that receives rows, as announced to other slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteLane {
    /// The lane's number.
    pub number: LaneNumber,
    /// The index of the receiving component.
    pub component: u16,
    /// The receiving component's tasks in the lane, in ascending order. A [`Route`](squall_types::Route) selects one by
    /// index.
    pub tasks: Vec<TaskId>,
    /// The assignment version of the migration that created the lane, or zero. The lane receives nothing until that
    /// migration switches.
    pub prepared: AssignmentVersion,
}

/// Identifies the caller and the intended receiver of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The cluster.
    pub cluster: ClusterId,
    /// The topology.
    pub topology: TopologyName,
    /// The newest assignment that the dialling slot knows.
    pub version: AssignmentVersion,
    /// The calling slot.
    pub from: SlotId,
    /// The caller's incarnation.
    pub incarnation: SlotIncarnation,
    /// The intended receiver. Any other slot at that address refuses the call.
    pub to: SlotId,
    /// The generation that the caller runs, or 0 without checkpoints.
    pub generation: u64,
}

/// The answer to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The receiver's incarnation.
    pub incarnation: SlotIncarnation,
    /// The newest assignment that the receiver knows.
    pub version: AssignmentVersion,
    /// The receiver's lanes that accept tuples.
    pub lanes: Vec<RemoteLane>,
}

/// The purpose of a message stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Channel {
    /// Tuples for one lane.
    Lane(LaneNumber),
    /// Ack records for the slot's spouts, and notices of lost slots.
    Acks,
    /// Keyed state of tasks that move to the slot.
    State,
}

/// Identifies the sender of the batches with this `input` and `sender`. It precedes the first such batch on a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// The index of the receiving component's input.
    pub input: u16,
    /// The sending lane: the `sender` of its batches.
    pub lane: LaneNumber,
    /// The sending component's tasks in that lane, in ascending order. A batch's routes refer to them by index.
    pub tasks: Vec<TaskId>,
}

/// A slot's notice that it has stopped sending to a lost slot. It is sent on the ack channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Left {
    /// The slot that is lost.
    pub slot: SlotId,
    /// The lost slot's incarnation.
    pub incarnation: SlotIncarnation,
    /// The indices of the components in the lost slot to which the sender has sent.
    pub components: Vec<u16>,
}

/// An end marker for one kind of traffic on a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The assignment version that ended the traffic.
    pub version: AssignmentVersion,
    /// The kind of traffic that has ended.
    pub what: Ending,
}

/// The kinds of traffic that end in a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Rows over the routes from before the assignment. Sent on a lane's channel.
    Routes,
    /// Messages from lanes whose executors have left the sending slot. Sent on a lane's channel and on the ack channel.
    Lanes,
}

/// A part of the state that a task's old slot sends to its new one. A key group's snapshot is split into as many parts
/// as needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handed {
    /// The assignment that moved the task.
    pub version: AssignmentVersion,
    /// The task.
    pub task: TaskId,
    /// The key group, which is unset in the task's last part.
    pub group: KeyGroup,
    /// The part's position in the transfer.
    pub part: Part,
    /// The bytes.
    pub bytes: Bytes,
}

/// The position of a part within a task's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// More parts of this key group follow.
    Some,
    /// This part completes its group.
    LastOfGroup,
    /// All groups of the task have been sent. This part has no data.
    LastOfTask,
}

/// A new version's request to a slot of the old one, for the key groups of one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The caller and the receiver.
    pub hello: Hello,
    /// The upgrade step of the transfer.
    pub step: Revision,
    /// The component.
    pub component: ComponentId,
    /// The requesting task's zero-based index in its component, and the number of tasks.
    pub place: (u16, u16),
    /// The groups.
    pub groups: Range<u16>,
}

/// The response to an [`Ask`].
pub trait StateDownload: Send {
    /// Returns the next part, or `None` at the end.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Handed>, Lost>>;
}

/// An item in the stream of snapshots that a task sends during an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Copied {
    /// The snapshot of one key group.
    Group(TaskId, KeyGroup, Bytes),
    /// The task has sent all its groups.
    End(TaskId),
}

/// Produces the response to a request for state, part by part.
pub struct StateResponse {
    copied: mpsc::UnboundedReceiver<Copied>,
    /// The number of tasks that have not finished sending.
    tasks: usize,
    version: AssignmentVersion,
    /// The part of a key group's snapshot that has not been sent yet.
    rest: Option<Handed>,
}

impl StateResponse {
    /// The size of a part, which is small so that the connection's other channels do not wait long.
    const PART: usize = 64 << 10;

    /// Creates a response that ends once `tasks` tasks have sent all their groups.
    pub fn new(copied: mpsc::UnboundedReceiver<Copied>, tasks: usize, version: AssignmentVersion) -> Self {
        Self { copied, tasks, version, rest: None }
    }

    /// Returns the next part, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the slot stops before all parts are sent.
    pub async fn next(&mut self) -> Result<Option<Handed>, Refusal> {
        if self.rest.is_none() {
            while self.tasks > 0 {
                match self.copied.recv().await {
                    None => return Err(Refusal::Stopping),
                    Some(Copied::End(_)) => self.tasks -= 1,
                    Some(Copied::Group(task, group, bytes)) => {
                        self.rest = Some(Handed { version: self.version, task, group, part: Part::LastOfGroup, bytes });
                        break;
                    }
                }
            }
        }
        let Some(mut handed) = self.rest.take() else { return Ok(None) };
        if handed.bytes.len() > Self::PART {
            let bytes = handed.bytes.split_to(Self::PART);
            let part = Handed { bytes, part: Part::Some, ..handed.clone() };
            self.rest = Some(handed);
            return Ok(Some(part));
        }
        Ok(Some(handed))
    }
}

/// A message to another slot.
#[derive(Clone, Copy, Debug)]
pub enum Outgoing<'a> {
    /// The sender's newest placement. It is sent on any channel, before messages that may depend on it.
    Placement(&'a Placement),
    /// Introduces a sending lane. Sent on a lane's channel.
    Introduction(&'a Introduction),
    /// A batch of rows, sent on a lane's channel. Its `sent_ns` uses the sender's clock, so it is meaningless to the
    /// receiver.
    Rows(&'a Batch),
    /// Ack records. Sent on the ack channel.
    Acks(&'a AckBatch),
    /// A notice of a lost slot. Sent on the ack channel.
    Left(&'a Left),
    /// Marks the end of a kind of traffic in a migration. Sent on a lane's channel or on the ack channel.
    Ended(Ended),
    /// A part of a task's state. Sent on the state channel.
    State(&'a Handed),
}

/// A message from another slot.
#[derive(Debug)]
pub enum Incoming {
    /// The sender's newest placement. Received on any channel.
    Placement(Placement),
    /// Introduces a sending lane. Received on a lane's channel.
    Introduction(Introduction),
    /// A batch of rows, received on a lane's channel. The columns are only decoded, so the receiver must check them
    /// against its lane.
    Rows(Batch),
    /// Ack records. Received on the ack channel.
    Acks(AckBatch),
    /// A notice of a lost slot. Received on the ack channel.
    Left(Left),
    /// Marks the end of a kind of traffic in a migration. Received on a lane's channel or on the ack channel.
    Ended(Ended),
    /// A part of a task's state. Received on the state channel.
    State(Handed),
}

/// The result of sending a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The number of messages that the receiver gets, because a large batch may be split.
    pub message_count: u32,
    /// The indices of rows that exceeded the transport's limits and were left out. The caller must fail their roots.
    pub left_out: Vec<(usize, Unsendable)>,
}

impl Sent {
    /// The message was sent whole.
    pub const WHOLE: Self = Self { message_count: 1, left_out: Vec::new() };
}

/// The peer or the connection is lost. Messages in flight may or may not have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the connection to the peer was lost")]
pub struct Lost;

/// An error connecting to a peer.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The peer does not answer.
    #[error("the peer is not responding")]
    Unreachable(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The peer refuses the connection.
    #[error("the peer refused the request")]
    Refused(#[source] Refusal),
}

/// An accepted connection, and the peer's welcome.
pub type Dialled = (Arc<dyn Connection>, Welcome);

/// Reaches other slots.
pub trait Transport: Send + Sync + 'static {
    /// Connects to a peer, within the transport's time limit. `compress` allows compression, for links where bandwidth
    /// costs more than CPU time.
    ///
    /// # Errors
    /// Fails if the peer is unreachable or refuses.
    fn connect<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
        compress: bool,
    ) -> BoxFuture<'a, Result<Dialled, ConnectError>>;

    /// Requests the keyed state of a slot of another version.
    ///
    /// # Errors
    /// Fails if the slot is unreachable or refuses.
    fn take<'a>(
        &'a self,
        address: &'a str,
        ask: &'a Ask,
    ) -> BoxFuture<'a, Result<Box<dyn StateDownload>, ConnectError>>;

    /// Opens a control session with a slot, which receives `invitation` with it.
    ///
    /// # Errors
    /// Fails if the slot is unreachable or refuses.
    fn coordinate<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
        invitation: Bytes,
    ) -> BoxFuture<'a, Result<Session, ConnectError>>;

    /// Returns the runtime of the transport's connections, if it has its own. Sending from that runtime avoids waking
    /// one more thread per batch.
    fn runtime(&self) -> Option<&Handle> {
        None
    }
}

/// An accepted connection to a peer. It closes once it and all its channels are dropped.
pub trait Connection: Send + Sync + 'static {
    /// Repeats the hello after a new assignment, which may have given the peer other lanes. Open channels continue.
    ///
    /// # Errors
    /// Fails if the peer is unreachable or refuses.
    fn greet<'a>(&'a self, hello: &'a Hello) -> BoxFuture<'a, Result<Welcome, ConnectError>>;

    /// Opens a channel. Each lane's channel, and the ack channel, may be opened once.
    ///
    /// # Errors
    /// Fails if the peer is unreachable or refuses.
    fn open(&self, channel: Channel) -> BoxFuture<'_, Result<Box<dyn Outbound>, ConnectError>>;

    /// Waits until the connection is lost. It detects a silent peer even while nothing is sent.
    fn lost(&self) -> BoxFuture<'_, ()>;
}

/// The sending end of a channel. Dropping it ends the channel after the messages already sent.
pub trait Outbound: Send + 'static {
    /// Sends a message, and returns once flow control has accepted it.
    ///
    /// # Errors
    /// Fails if the channel is lost, or the peer has refused an earlier message.
    fn send<'a>(&'a mut self, message: Outgoing<'a>) -> BoxFuture<'a, Result<Sent, Lost>>;

    /// Returns the remote lane's cost per row in nanoseconds, as last reported by [`Inbound::row_cost_ns`], or 0 if
    /// unknown. Shuffles use it to send less to a busy receiver.
    fn row_cost_ns(&self) -> u32;
}

/// Decides which peers are admitted. The runtime implements it, and transports call it.
pub trait Acceptor: Send + Sync + 'static {
    /// Handles a slot's first or repeated hello.
    ///
    /// # Errors
    /// Fails if the slot is not admitted.
    fn greet(&self, hello: &Hello) -> Result<Welcome, Refusal>;

    /// Opens a channel for an admitted slot.
    ///
    /// # Errors
    /// Fails if the slot is no longer admitted, or the lane does not exist.
    fn accept(&self, from: &Hello, channel: Channel) -> Result<Box<dyn Inbound>, Refusal>;

    /// Handles a request for keyed state from a slot of another version. The default implementation refuses it.
    ///
    /// # Errors
    /// Fails outside the right upgrade step, or for a caller that may not ask.
    fn give(&self, ask: &Ask) -> Result<StateResponse, Refusal> {
        let _ = ask;
        Err(Refusal::NoSuchLane)
    }

    /// Takes a control session that a coordinator has opened. Slots without checkpoints refuse it.
    ///
    /// # Errors
    /// Fails if the slot cannot take part in the caller's generation.
    fn coordinate(&self, hello: &Hello, invitation: &[u8], session: Session) -> Result<(), Refusal> {
        let _ = (hello, invitation, session);
        Err(Refusal::NoSuchLane)
    }
}

/// The receiving end of a channel. The transport drops it once the channel has ended or is lost.
pub trait Inbound: Send + 'static {
    /// Returns an empty batch to fill, reusing old buffers if possible.
    fn spare(&mut self) -> Batch {
        Batch::default()
    }

    /// Delivers a message, and returns once there was space for it. The transport reads nothing more from this channel
    /// meanwhile.
    ///
    /// # Errors
    /// Fails if the message is refused. The transport then ends the channel.
    fn deliver(&mut self, message: Incoming) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Called before the transport waits for more messages, so that deferred wake-ups happen now.
    fn pause(&mut self) {}

    /// Returns the lane's cost per row in nanoseconds, or 0 if unknown. The transport reports large changes to the
    /// sender.
    fn row_cost_ns(&self) -> u32 {
        0
    }

    /// Returns the number of tasks in all slots that send to the lane, and so share its credit.
    fn senders(&self) -> u32 {
        1
    }
}
