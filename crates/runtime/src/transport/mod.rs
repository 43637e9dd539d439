//! The interface for sending rows, ack records, state and control messages between slots.
//!
//! A slot opens one connection to each receiving slot, with a channel per lane and one for acks. A full channel does
//! not block the others. A channel delivers in order and once, or is lost; there are no receipts.
//!
//! The runtime sends through [`Outbound`], receives through [`Inbound`] and admits peers through [`Acceptor`].

pub mod grpc;
pub mod memory;
mod session;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use squall_types::cluster::{
    AssignmentVersion, ClusterId, Placement, Refusal, Revision, SlotId, SlotIncarnation, TopologyName,
};
use squall_types::{Batch, ComponentId, KeyGroup, TaskId};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

pub use session::Session;

use crate::AckBatch;
use crate::wire::Unsendable;

/// A lane of a slot, as others name it: unique as long as the slot's process lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LaneNumber(pub u16);

impl LaneNumber {
    const MARKS: u16 = 1 << 15;

    /// The lane with this index: a slot's process makes fewer lanes than there are numbers.
    pub fn of(index: usize) -> Self {
        let number = u16::try_from(index).ok().filter(|number| number & Self::MARKS == 0);
        Self(number.expect("a process's threads and memory end long before its lanes are 32,768"))
    }

    /// The name under which a lane sends its marks once it speaks for some of its tasks only. Its rows name all of them by their places.
    #[must_use]
    pub const fn for_marks(self) -> Self {
        Self(self.0 | Self::MARKS)
    }

    /// Whether marks come under it, and no rows.
    pub const fn is_for_marks(self) -> bool {
        self.0 & Self::MARKS != 0
    }

    /// The lane, by whichever of its names.
    #[must_use]
    pub const fn lane(self) -> Self {
        Self(self.0 & !Self::MARKS)
    }
}

/// A lane that takes tuples, as its slot tells it to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteLane {
    /// Its number.
    pub number: LaneNumber,
    /// The component that takes what comes there, as an index into the topology's.
    pub component: u16,
    /// That component's tasks there, ascending. A [`Route`](squall_types::Route) names one by its place here.
    pub tasks: Vec<TaskId>,
    /// The assignment that prepared it: until that is switched to, nothing is sent there. Zero: none did.
    pub prepared: AssignmentVersion,
}

/// Who dials whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The cluster.
    pub cluster: ClusterId,
    /// The topology.
    pub topology: TopologyName,
    /// The newest assignment that the dialling slot knows.
    pub version: AssignmentVersion,
    /// Who dials.
    pub from: SlotId,
    /// Its life.
    pub incarnation: SlotIncarnation,
    /// Who is dialled. Whoever else answers at that address refuses.
    pub to: SlotId,
    /// The generation that the caller runs, or 0 without checkpoints.
    pub generation: u64,
}

/// The answer to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The life of the slot that answers.
    pub incarnation: SlotIncarnation,
    /// The newest assignment that it knows.
    pub version: AssignmentVersion,
    /// Its lanes that take tuples.
    pub lanes: Vec<RemoteLane>,
}

/// What a stream of parcels is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Channel {
    /// Tuples for one lane.
    Lane(LaneNumber),
    /// Ack records for the slot's spouts, and words about lost slots.
    Acks,
    /// Keyed state of tasks that move to the slot.
    State,
}

/// Says who sends the batches whose `input` and `sender` are these. Comes on a channel before the first such batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// Which of the receiving component's inputs.
    pub input: u16,
    /// The sending lane: the `sender` of its batches.
    pub lane: LaneNumber,
    /// The tasks there of the component that the input takes from, ascending: a batch's routes name them by their places here.
    pub tasks: Vec<TaskId>,
}

/// The word of a slot that it sends another one nothing any more, as that one was lost to it. Comes on the ack channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Left {
    /// The slot that is lost.
    pub slot: SlotId,
    /// Its life.
    pub incarnation: SlotIncarnation,
    /// The components, as indices into the topology's, for whose tasks the sender has sent there.
    pub components: Vec<u16>,
}

/// Nothing of a kind follows on a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The assignment that ended it.
    pub version: AssignmentVersion,
    /// What has ended.
    pub what: Ending,
}

/// What ends on a channel when executors move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Routes of before the assignment: nothing comes by them any more. On a lane's channel.
    Routes,
    /// Lanes whose executors have left the sending slot: nothing comes of them any more. On a lane's channel, and on that of acks.
    Lanes,
}

/// A part of what a task's old place hands to its new one. A group is the bytes of a snapshot of the engine, in as many parts as it takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handed {
    /// The assignment that moved the task.
    pub version: AssignmentVersion,
    /// The task.
    pub task: TaskId,
    /// The group; none, where the part is the task's last.
    pub group: KeyGroup,
    /// What it is a part of.
    pub part: Part,
    /// The bytes.
    pub bytes: Bytes,
}

/// What follows a part of a task's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// More of the group.
    Some,
    /// Another group, or the task's end.
    LastOfGroup,
    /// Nothing: all groups of the task have come, and with it nothing else does.
    LastOfTask,
}

/// What a slot of a new version asks a slot of the old one for: key groups of a component, for one of its tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// Who asks, and whom.
    pub hello: Hello,
    /// The step of the upgrade in which it is handed over.
    pub step: Revision,
    /// The component.
    pub component: ComponentId,
    /// Which of the component's tasks it is for, counted from 0, and how many there are.
    pub place: (u16, u16),
    /// The groups.
    pub groups: Range<u16>,
}

/// What comes of an [`Ask`].
pub trait Taking: Send {
    /// The next part; none, once all has come.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Handed>, Lost>>;
}

/// An item in the stream of snapshots that a task sends during an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Copied {
    /// The snapshot of one key group.
    Group(TaskId, KeyGroup, Bytes),
    /// The task has sent all its groups.
    End(TaskId),
}

/// What a slot gives who asks for it, part by part.
pub struct Giving {
    copied: mpsc::UnboundedReceiver<Copied>,
    /// Tasks whose end hasn't come.
    tasks: usize,
    version: AssignmentVersion,
    /// What is left of a group.
    rest: Option<Handed>,
}

impl Giving {
    /// Bytes of a part: others of the connection are not to wait for long.
    const PART: usize = 64 << 10;

    pub(crate) fn new(copied: mpsc::UnboundedReceiver<Copied>, tasks: usize, version: AssignmentVersion) -> Self {
        Self { copied, tasks, version, rest: None }
    }

    /// The next part; none, once all has come.
    ///
    /// # Errors
    /// The slot ends, and not all has come.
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

/// What a slot sends.
#[derive(Clone, Copy, Debug)]
pub enum Outgoing<'a> {
    /// On any channel, before what may rest on it: the placement that the sender knows by now.
    Placement(&'a Placement),
    /// On a lane's channel.
    Introduction(&'a Introduction),
    /// On a lane's channel. Its `sent_ns` is of the sender's clock and means nothing elsewhere.
    Rows(&'a Batch),
    /// On the ack channel.
    Acks(&'a AckBatch),
    /// On the ack channel.
    Left(&'a Left),
    /// On a lane's channel, or on that of acks.
    Ended(Ended),
    /// On the state channel.
    State(&'a Handed),
}

/// What a slot is sent.
#[derive(Debug)]
pub enum Incoming {
    /// On any channel.
    Placement(Placement),
    /// On a lane's channel.
    Introduction(Introduction),
    /// On a lane's channel. Columns are as the frame says; the receiver checks that they fit its lane.
    Rows(Batch),
    /// On the ack channel.
    Acks(AckBatch),
    /// On the ack channel.
    Left(Left),
    /// On a lane's channel, or on that of acks.
    Ended(Ended),
    /// On the state channel.
    State(Handed),
}

/// What came of a parcel that was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    /// As how many parcels it comes: a large batch may be taken apart.
    pub parcels: u32,
    /// Rows of the batch, by number, that were left out, as they are too much for the transport: their roots are to be failed.
    pub left_out: Vec<(usize, Unsendable)>,
}

impl Sent {
    /// It comes as it was.
    pub const WHOLE: Self = Self { parcels: 1, left_out: Vec::new() };
}

/// The peer, or the way to it, is lost. What was on its way may have arrived or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the connection to the peer was lost")]
pub struct Lost;

/// Why a peer can't be dialled.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// It doesn't answer.
    #[error("the peer is not responding")]
    Unreachable(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// It answers that it won't.
    #[error("the peer refused the request")]
    Refused(#[source] Refusal),
}

/// A peer that has let us in, and what it said.
pub type Dialled = (Arc<dyn Connection>, Welcome);

/// Reaches other slots.
pub trait Transport: Send + Sync + 'static {
    /// Dials a peer at its address. It must answer in a time that the transport bounds. `compress`: a network's bytes cost more than a core's
    /// time on the way there, and what is sent may be compressed.
    ///
    /// # Errors
    /// The peer doesn't answer, or refuses.
    fn connect<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
        compress: bool,
    ) -> BoxFuture<'a, Result<Dialled, ConnectError>>;

    /// Asks a slot of another version for what it keeps by key.
    ///
    /// # Errors
    /// The slot doesn't answer, or refuses.
    fn take<'a>(&'a self, address: &'a str, ask: &'a Ask) -> BoxFuture<'a, Result<Box<dyn Taking>, ConnectError>>;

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

    /// Where its connections live, if that isn't where it is called: what is sent is best made there, or each batch would wake one thread more.
    fn runtime(&self) -> Option<&Handle> {
        None
    }
}

/// A peer that has let us in. Dropping it with all its channels ends it.
pub trait Connection: Send + Sync + 'static {
    /// Says hello again, as a newer assignment is known: the peer may have other lanes by now. Channels that are open go on.
    ///
    /// # Errors
    /// The peer doesn't answer, or refuses.
    fn greet<'a>(&'a self, hello: &'a Hello) -> BoxFuture<'a, Result<Welcome, ConnectError>>;

    /// Opens a channel. A lane's channel may be opened once, the ack channel too.
    ///
    /// # Errors
    /// The peer doesn't answer, or refuses.
    fn open(&self, channel: Channel) -> BoxFuture<'_, Result<Box<dyn Outbound>, ConnectError>>;

    /// Returns once the connection is lost: also when the peer says nothing any more, though nothing is sent.
    fn lost(&self) -> BoxFuture<'_, ()>;
}

/// The sending end of a channel. Dropping it ends the channel, behind what was sent.
pub trait Outbound: Send + 'static {
    /// Sends a parcel. Returns once flow control has taken it.
    ///
    /// # Errors
    /// The channel is lost, or the peer has refused what came on it.
    fn send<'a>(&'a mut self, parcel: Outgoing<'a>) -> BoxFuture<'a, Result<Sent, Lost>>;

    /// What a row costs the lane there, in nanoseconds, as [`Inbound::row_cost_ns`] said last; 0 while that is unknown. Shuffles deal a busy
    /// receiver less by it.
    fn row_cost_ns(&self) -> u32;
}

/// Decides who is let in. The runtime's; transports call it.
pub trait Acceptor: Send + Sync + 'static {
    /// A slot says hello, for the first time or again.
    ///
    /// # Errors
    /// It isn't let in.
    fn greet(&self, hello: &Hello) -> Result<Welcome, Refusal>;

    /// A slot that was let in opens a channel.
    ///
    /// # Errors
    /// It isn't let in any more, or there is no such lane.
    fn accept(&self, from: &Hello, channel: Channel) -> Result<Box<dyn Inbound>, Refusal>;

    /// A slot of another version asks for what tasks here keep by key. Who says nothing of it gives nothing.
    ///
    /// # Errors
    /// It isn't the time for it, or not who may ask.
    fn give(&self, ask: &Ask) -> Result<Giving, Refusal> {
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
    /// An empty batch to fill, with buffers that have been used before.
    fn spare(&mut self) -> Batch {
        Batch::default()
    }

    /// Takes a parcel. Returns once there was room for it: until then the transport reads nothing more of this channel.
    ///
    /// # Errors
    /// The parcel is refused, and the channel with it: the transport ends it.
    fn deliver(&mut self, parcel: Incoming) -> BoxFuture<'_, Result<(), Refusal>>;

    /// No more has come for now: a transport says so before it waits. Who was to be woken once for several parcels is woken then.
    fn pause(&mut self) {}

    /// What a row costs the lane, in nanoseconds; 0 while that is unknown. To be told to the sender when it has changed by much.
    fn row_cost_ns(&self) -> u32 {
        0
    }
}
