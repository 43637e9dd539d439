//! Tests how a link sends the messages that it takes from its inbox.

use std::task::{Context, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use squall_component::checkpoint::{Generation, Participant};
use squall_component::clock::Clock;
use squall_component::inbox::{Bound, WakeReceiver};
use squall_component::output::SharedRoutes;
use squall_component::store::MemoryStore;
use squall_engine::fencing::{Fence, Identity};
use squall_engine::plan::Plan;
use squall_types::cluster::{ClusterId, Placement};
use squall_types::topology::{Component, Fields, Grouping, Input, Kind, StreamDecl, Topology};
use squall_types::{Anchor, StreamId, Value};
use tokio::sync::mpsc;

use super::*;
use crate::control::Control;
use crate::slot::lanes::{LaneSettings, Lanes};
use crate::wire::Unsendable;

/// Returns a slot with a local spout `s` and a remote bolt `b`.
fn common(participant: Option<Participant>) -> Arc<Common> {
    let mut topology = Topology::new("t");
    for (id, kind) in [("s", Kind::Spout), ("b", Kind::Bolt)] {
        let mut component = Component::new(id.into(), kind);
        component.streams.push(StreamDecl::new(StreamId::default_stream(), Fields::new(["n"])));
        topology.components.push(component);
    }
    topology.components[1].inputs.push(Input::new("s".into(), StreamId::default_stream(), Grouping::Global));
    let topology = Arc::new(topology.validate().expect("it is valid"));
    let (events, _) = mpsc::unbounded_channel();
    let lane_settings = LaneSettings {
        local: &[false; 2],
        bound: Bound::DEFAULT,
        events: &events,
        prepared: AssignmentVersion::ZERO,
        by_task: true,
    };
    let mut lanes = Lanes::default();
    lanes.add(&topology, &Plan::new(&topology, 1), &lane_settings);
    let own = Identity {
        cluster: ClusterId::new(1).expect("not 0"),
        topology: "t".parse().expect("legal"),
        slot: SlotId { worker: "w".parse().expect("legal"), number: 0 },
        incarnation: SlotIncarnation::new(1),
    };
    let fence = Fence::new(own, Placement::new(AssignmentVersion::new(1), BTreeMap::new()));
    let routing = lanes.routing(&topology, [false; 2].into(), Vec::new(), None, |_| true);
    let shared = (Arc::new(Control::new(0).with_participant(participant)), Arc::new(SharedRoutes::new(routing)));
    Arc::new(Common::new(topology, Bound::DEFAULT, Clock::system(), shared, lanes, fence, events))
}

/// Accepts this many messages, and then blocks.
struct Takes(u32);

impl Outbound for Takes {
    fn send<'a>(&'a mut self, _: Outgoing<'a>) -> BoxFuture<'a, Result<Sent, Lost>> {
        match self.0.checked_sub(1) {
            Some(left) => {
                self.0 = left;
                std::future::ready(Ok(Sent::WHOLE)).boxed()
            }
            None => std::future::pending().boxed(),
        }
    }

    fn row_cost_ns(&self) -> u32 {
        0
    }
}

/// Queues batches of two and three rows for a remote lane, and drops the link after flow control has accepted `message_count`
/// messages. Returns the rows counted as sent and as lost.
fn left_after(message_count: u32) -> (u64, u64) {
    let common = common(None);
    let inbox = Arc::new(Inbox::new(Bound::DEFAULT));
    for rows in [2, 3] {
        let (values, anchors) = (vec![Value::Int(0); rows], vec![Anchor::NONE; rows]);
        let batch = Batch { rows: rows as u32, width: 1, values, anchors, ..Batch::default() };
        assert!(inbox.try_send(batch, WakeReceiver::Now).is_ok());
    }
    let lane = RemoteLane {
        number: LaneNumber(0),
        component: 1,
        tasks: vec![TaskId::new(2)],
        prepared: AssignmentVersion::ZERO,
    };
    let channel = Channelled::new(Box::new(Takes(message_count)), common.clone(), AssignmentVersion::new(1));
    let mut carrying = carry_rows(channel, lane, inbox.clone()).boxed();
    assert!(carrying.poll_unpin(&mut Context::from_waker(Waker::noop())).is_pending());
    drop(carrying);
    common.counts.rows_lost(inbox.leave());
    let traffic = common.counts.read();
    (traffic.rows_sent, traffic.rows_lost)
}

#[test]
fn rows_not_accepted_by_flow_control_count_as_lost_with_their_link() {
    // The lane that sends is introduced first.
    assert_eq!([0, 1, 2, 3].map(left_after), [(0, 5), (0, 5), (2, 3), (5, 0)]);
}

/// Records the row count and mark of each batch. If set to `Some`, it also leaves out one row of each batch.
struct Records(mpsc::UnboundedSender<(u32, Option<Mark>)>, Option<Unsendable>);

impl Outbound for Records {
    fn send<'a>(&'a mut self, message: Outgoing<'a>) -> BoxFuture<'a, Result<Sent, Lost>> {
        let mut sent = Sent::WHOLE;
        if let Outgoing::Rows(batch) = message {
            self.0.send((batch.rows, batch.mark)).unwrap();
            sent.left_out.extend(self.1.map(|why| (0, why)));
        }
        std::future::ready(Ok(sent)).boxed()
    }

    fn row_cost_ns(&self) -> u32 {
        0
    }
}

#[test]
fn a_barrier_never_follows_a_row_that_was_left_out() {
    let barrier = Some(Mark::Barrier(7));
    let send = |left_out| {
        let mut generation = Generation::trial(None);
        generation.number = 1;
        let participant = Participant::new(Arc::new(MemoryStore::default()), generation);
        let inbox = Arc::new(Inbox::new(Bound::DEFAULT));
        let batch = Batch { rows: 1, width: 1, values: vec![Value::Int(0)], mark: barrier, ..Batch::default() };
        assert!(inbox.try_send(batch, WakeReceiver::Now).is_ok());
        let (tasks, prepared) = (vec![TaskId::new(2)], AssignmentVersion::ZERO);
        let lane = RemoteLane { number: LaneNumber(0), component: 1, tasks, prepared };
        let (record, mut sent) = mpsc::unbounded_channel();
        let outbound = Box::new(Records(record, left_out));
        let channel = Channelled::new(outbound, common(Some(participant.clone())), AssignmentVersion::new(1));
        carry_rows(channel, lane, inbox).now_or_never();
        (std::iter::from_fn(|| sent.try_recv().ok()).collect::<Vec<_>>(), participant.has_failed())
    };
    assert_eq!(send(None), (vec![(1, None), (0, barrier)], false));
    assert_eq!(send(Some(Unsendable::Deep)), (vec![(1, None)], true));
}
