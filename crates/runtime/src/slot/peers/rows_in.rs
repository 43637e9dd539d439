//! The receiving end of a row channel. Validates batches before they reach the lane.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use squall_component::inbox::{Inbox, Message, Size, WakeReceiver};
use squall_component::output::Feedback as _;
use squall_types::cluster::Refusal;
use squall_types::{Batch, KeyGroup, Mark, TaskId};

use super::common::Common;
use crate::control::Phase;
use crate::slot::lanes::{Inlet, LocalLane};
use crate::transport::{Ended, Ending, Hello, Inbound, Incoming, Introduction};

/// How long to wait for a newer assignment before refusing a sender that the current one does not allow.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// A sending lane that has introduced itself.
struct Sender {
    number: u16,
    tasks: Vec<TaskId>,
}

/// One of the lane's inputs.
struct Input {
    width: usize,
    keyed_groups: Option<u16>,
    feedback: bool,
}

/// Receives a peer's rows for one lane.
pub struct RowsIn {
    common: Arc<Common>,
    from: Hello,
    lane: Arc<LocalLane>,
    inbox: Arc<Inbox<Batch>>,
    inputs: Vec<Input>,
    /// The senders, by input and by the sending lane's number in its own slot.
    senders: BTreeMap<(u16, u16), Sender>,
    fence_seen: u64,
    spare: Batch,
    /// The channel's number in this slot.
    channel: u64,
}

impl RowsIn {
    /// Creates the receiver for an admitted peer.
    ///
    /// # Errors
    /// Fails if the lane takes no rows, or accepts no new senders.
    pub fn new(common: Arc<Common>, from: Hello, lane: Arc<LocalLane>) -> Result<Self, Refusal> {
        let Inlet::Batches(inbox) = &lane.inlet else { return Err(Refusal::NoSuchLane) };
        let inbox = inbox.clone();
        let component = lane.head().component;
        let topology = &common.topology;
        let input = |at: usize| {
            let source = topology.source(component, at);
            let grouping = &topology.component(component).inputs[at].grouping;
            let keyed = matches!(
                grouping,
                squall_types::topology::Grouping::Fields(_) | squall_types::topology::Grouping::PartialKey(_)
            );
            Input {
                width: topology.component(source.component).streams[source.stream].fields.len(),
                keyed_groups: keyed.then_some(topology.topology().key_groups),
                feedback: topology.closes_cycle(component, at),
            }
        };
        let inputs = (0..topology.component(component).inputs.len()).map(input).collect();
        let fence_seen = common.fence_version();
        let (senders, spare) = (BTreeMap::new(), Batch::default());
        let channel = common.opens(Some(lane.number), &from.from)?;
        Ok(Self { common, from, lane, inbox, inputs, senders, fence_seen, spare, channel })
    }

    /// Queues the end marker of the old route behind its rows. A second marker is harmless.
    fn end(&self) {
        self.inbox.append(Batch { mark: Some(Mark::Ended(self.channel)), ..Batch::default() });
    }

    async fn take(&mut self, message: Incoming) -> Result<(), Refusal> {
        match message {
            Incoming::Placement(placement) => {
                self.check_admission()?;
                self.common.receive_placement(placement).await;
            }
            Incoming::Introduction(introduction) => self.handle_hello(introduction).await?,
            Incoming::Rows(batch) => return self.rows(batch).await,
            Incoming::Ended(Ended { version, what }) => {
                self.common.wait_for_routes(version).await;
                match what {
                    Ending::Routes if self.common.is_closing(self.lane.number) => self.end(),
                    Ending::Routes => {}
                    Ending::Lanes => self.common.flushed(self.channel),
                }
            }
            Incoming::Acks(_) | Incoming::Left(_) | Incoming::State(_) => return Err(Refusal::Malformed),
        }
        self.common.counts.received(0);
        Ok(())
    }

    async fn handle_hello(&mut self, introduction: Introduction) -> Result<(), Refusal> {
        let Introduction { input, lane, tasks } = introduction;
        if usize::from(input) >= self.inputs.len() || tasks.is_empty() {
            return Err(Refusal::Malformed);
        }
        let source = self.common.topology.source(self.lane.head().component, usize::from(input)).component;
        let of_source = self.common.topology.tasks_of(source);
        if !tasks.iter().all(|task| of_source.contains(*task)) {
            return Err(Refusal::Malformed);
        }
        self.admit(&tasks).await?;
        let from = Some((&self.from.from, self.from.incarnation));
        let number = self.lane.senders[usize::from(input)].number(from, lane, &tasks).ok_or(Refusal::Malformed)?;
        #[cfg(feature = "planted")]
        if squall_engine::planted::has(squall_engine::planted::InjectedBug::CreditLost) {
            self.inbox.lose_credit((input, number));
        }
        self.senders.insert((input, lane.0), Sender { number, tasks });
        Ok(())
    }

    /// Checks that the sender owns `tasks`. If the sender may be acting on a newer assignment, waits for that
    /// assignment instead of refusing it.
    async fn admit(&self, tasks: &[TaskId]) -> Result<(), Refusal> {
        let admitted = async {
            loop {
                let version = self.common.fence_version();
                match self.may_send(tasks) {
                    Err(Refusal::NotYet { .. } | Refusal::NotOwner { .. })
                        if self.common.control.phase() != Phase::Stopping =>
                    {
                        self.common.fence_after(version).await;
                    }
                    admitted => return admitted,
                }
            }
        };
        let version = self.common.ask(|fence| fence.placement().version);
        tokio::time::timeout(ASSIGNMENT_TIMEOUT, admitted).await.unwrap_or(Err(Refusal::NotOwner { version }))
    }

    async fn rows(&mut self, mut batch: Batch) -> Result<(), Refusal> {
        if self.common.control.phase() == Phase::Stopping {
            return Err(Refusal::Stopping);
        }
        if self.lane.has_ended() {
            return Err(Refusal::NoSuchLane);
        }
        self.check_admission()?;
        let not_owner = || Refusal::NotOwner { version: self.common.ask(|fence| fence.placement().version) };
        let sender = self.senders.get(&(batch.input, batch.sender)).ok_or_else(not_owner)?;
        if !self.fits(&batch, sender.tasks.len()) {
            return Err(Refusal::Malformed);
        }
        (batch.sender, batch.sent_ns) = (sender.number, self.common.clock.now_ns());
        #[cfg(feature = "planted")]
        if squall_engine::planted::has(squall_engine::planted::InjectedBug::MarkOvertakes)
            && let Some(mark) = batch.mark.take()
        {
            let (input, sender, width) = (batch.input, batch.sender, batch.width);
            let ahead = Batch { mark: Some(mark), input, sender, width, ..Batch::default() };
            let _ = self.inbox.push(ahead, WakeReceiver::Now);
        }
        let rows = batch.rows();
        let size = Size::of(&batch);
        if self.inputs[usize::from(batch.input)].feedback {
            self.common.control.add_feedback(i64::try_from(rows).unwrap_or(i64::MAX));
            self.spare = self.inbox.push(batch, WakeReceiver::Now).map_err(|_| Refusal::Stopping)?;
        } else {
            let mut waiting = Some(batch);
            while let Some(batch) = waiting.take() {
                match self.inbox.try_send(batch, WakeReceiver::Later) {
                    Ok(spare) => self.spare = spare,
                    Err(batch) => {
                        waiting = Some(batch);
                        self.inbox.wake_receiver();
                        self.inbox.room_for(size).await;
                        // The sender may have lost its tasks during the wait.
                        self.check_admission()?;
                    }
                }
            }
        }
        self.common.counts.received(rows);
        Ok(())
    }

    /// Checks that all introduced senders are still admitted.
    fn check_admission(&mut self) -> Result<(), Refusal> {
        let version = self.common.fence_version();
        if version != self.fence_seen {
            self.may_send(&[])?;
            let senders = std::mem::take(&mut self.senders);
            self.senders = senders.into_iter().filter(|(_, sender)| self.may_send(&sender.tasks).is_ok()).collect();
            self.fence_seen = version;
        }
        Ok(())
    }

    /// Checks that the peer owns at least one of these tasks. A lane that has released some of its tasks is still the
    /// same sender.
    fn may_send(&self, tasks: &[TaskId]) -> Result<(), Refusal> {
        let Hello { from, incarnation, version, .. } = &self.from;
        self.common.ask(|fence| {
            let admitted = |task: Option<TaskId>| fence.admit(from, *incarnation, *version, task);
            admitted(None)?;
            tasks.iter().map(|task| admitted(Some(*task))).reduce(Result::or).unwrap_or(Ok(()))
        })
    }

    /// Returns `true` if a batch meets the lane's assumptions.
    fn fits(&self, batch: &Batch, sources: usize) -> bool {
        let input = &self.inputs[usize::from(batch.input)];
        let (rows, tasks) = (batch.rows as usize, self.lane.head().tasks.len());
        let group = |group: KeyGroup| match input.keyed_groups {
            Some(groups) => group.get() < groups,
            None => !group.is_some(),
        };
        let routes = &batch.routes;
        let routed = routes
            .iter()
            .all(|route| usize::from(route.task) < tasks && usize::from(route.source) < sources && group(route.group));
        // A batch may omit its routes only if it has one sending task, one receiving task and no key groups.
        let plain = !routes.is_empty() || rows == 0 || tasks == 1 && sources == 1 && input.keyed_groups.is_none();
        let anchored = if self.common.tracked() {
            batch.anchors.len() == rows
        } else {
            batch.anchors.is_empty() && batch.more_anchors.is_empty()
        };
        usize::from(batch.width) == input.width
            && batch.values.len() == rows * input.width
            && (routes.is_empty() || routes.len() == rows)
            && (routed && plain)
            && anchored
            && batch.more_anchors.iter().all(|(row, _)| (*row as usize) < rows)
            && !(input.feedback && batch.mark.is_some_and(is_about_time))
    }
}

fn is_about_time(mark: Mark) -> bool {
    mark.is_event_time() || matches!(mark, Mark::Floor(_) | Mark::Rewind(_))
}

impl Drop for RowsIn {
    fn drop(&mut self) {
        self.common.lose_peer(&self.from.from);
        self.inbox.wake_receiver();
        // Rows sent before the loss have either arrived, or will be failed by their sender.
        if self.common.close_channel(self.channel) {
            self.end();
        }
    }
}

impl Inbound for RowsIn {
    fn row_cost_ns(&self) -> u32 {
        self.inbox.row_cost_ns()
    }

    fn senders(&self) -> u32 {
        self.inbox.senders()
    }

    fn spare(&mut self) -> Batch {
        std::mem::take(&mut self.spare)
    }

    fn pause(&mut self) {
        self.inbox.wake_receiver();
    }

    fn deliver(&mut self, message: Incoming) -> BoxFuture<'_, Result<(), Refusal>> {
        async move {
            let taken = self.take(message).await;
            taken.map_err(|refusal| self.common.refuse(refusal))
        }
        .boxed()
    }
}
