//! Unit tests of the lane's pure logic.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::FutureExt as _;
use squall_component::api::{Bolt, Collector, Result};
use squall_component::clock::Clock;
use squall_component::inbox::{Bound, Inbox, WakeReceiver};
use squall_component::metrics::{NodeMetrics, UserMetrics};
use squall_component::output::{
    AckBatch, AckOut, AckRoutes, BATCH, Destination, Edge, Feedback as _, FlushPolicy, Heads, NO_HEAD, Names, Origin,
    OutStream, Outputs, Router, RoutingTable, Senders, StreamHandle, Subscribed,
};
use squall_component::task::{Fencing, Sleeper, TaskInfo};
use squall_component::token::{Notify, Returns};
use squall_engine::edges::EdgeIds;
use squall_engine::nearness::Nearness;
use squall_engine::shuffle::Shuffler;
use squall_state::{Pool, PoolOptions, TaskState};
use squall_types::cluster::AssignmentVersion;
use squall_types::topology::{Fields, Grouping, Keying, NotKeyed};
use squall_types::{
    Anchor, Batch, ComponentId, EdgeId, Incarnation, Mark, RootId, Schema, Sequence, TaskId, Timestamp, Tuple, Value,
};

use super::chain::{Chain, Intake};
use super::mailbox::Mailbox;
use super::marks::{Marks, WatermarkSources};
use super::node::{Node, TaskCell};
use super::transfer::Transfer;
use super::{BatchInput, BoltHead, Lane};
use crate::control::{Control, Phase};
use crate::transport::LaneNumber;

fn root(sequence: u64) -> RootId {
    RootId::new(TaskId::new(1), Incarnation::default(), Sequence::new(sequence))
}

fn anchor(sequence: u64, edge: u64) -> Anchor {
    Anchor { root: root(sequence), edge: EdgeId::from_bits(edge) }
}

/// Returns an ack sender for spout task 1, and the inbox that receives its acks.
fn acks() -> (AckOut, Arc<Inbox<AckBatch>>) {
    let inbox = Arc::new(Inbox::new(Bound::DEFAULT));
    (AckOut::new(AckRoutes::new(vec![(inbox.clone(), vec![1])], 3)), inbox)
}

/// Flushes the acks, and returns the acked roots with their edges, and the failed roots.
fn take_acks(acks: &mut AckOut, inbox: &Inbox<AckBatch>) -> (Vec<(u64, u64)>, Vec<u64>) {
    acks.flush(0, None, WakeReceiver::Now);
    let batch = inbox.take().unwrap_or_default();
    let acked = batch.acked.iter().map(|(root, edge)| (root.sequence().get(), edge.to_bits())).collect();
    (acked, batch.failed.iter().map(|(root, _)| root.sequence().get()).collect())
}

#[test]
fn adjacent_acks_of_a_root_merge_and_untracked_or_foreign_ones_are_dropped() {
    let (mut acks, inbox) = acks();
    for anchor in [anchor(5, 1), anchor(5, 2), anchor(6, 4), anchor(5, 8), Anchor::NONE] {
        acks.ack(anchor);
    }
    let foreign = RootId::new(TaskId::new(2), Incarnation::default(), Sequence::new(5));
    acks.ack(Anchor { root: foreign, edge: EdgeId::from_bits(16) });
    acks.fail(RootId::NONE, None);
    acks.fail(root(7), None);
    assert_eq!(take_acks(&mut acks, &inbox), (vec![(5, 3), (6, 4), (5, 8)], vec![7]));
}

#[test]
fn a_head_is_acked_with_its_descendants_unless_it_failed() {
    let (mut acks, inbox) = acks();
    let mut heads = Heads::default();
    heads.anchors.extend([anchor(0, 1), anchor(1, 2), anchor(2, 4)]);
    heads.more.push((2, anchor(3, 8)));
    heads.add_sum(0, EdgeId::from_bits(16));
    heads.add_sum(NO_HEAD, EdgeId::from_bits(99));
    heads.fail(1, None);
    heads.fail(NO_HEAD, None);
    let joined = heads.add(&[anchor(4, 32), anchor(5, 64)]);
    heads.fail(joined, None);
    heads.settle(&mut acks);
    let (acked, mut failed) = take_acks(&mut acks, &inbox);
    failed.sort_unstable();
    assert_eq!((acked, failed), (vec![(0, 17), (2, 4), (3, 8)], vec![1, 4, 5]));
    assert!(heads.anchors.is_empty() && heads.more.is_empty());
    heads.anchors.push(anchor(1, 2));
    heads.settle(&mut acks);
    assert_eq!(take_acks(&mut acks, &inbox).0, [(1, 2)], "the failures before are forgotten");
}

#[test]
fn the_edge_of_a_derived_row_cancels_out_once_it_is_acked() {
    let (mut heads, mut ids) = (Heads::default(), EdgeIds::new(7));
    heads.anchors.extend([anchor(0, 1), Anchor::NONE]);
    heads.more.push((0, anchor(1, 2)));
    let branch = heads.branch(0, &mut ids);
    assert_eq!(branch.iter().map(|anchor| anchor.root).collect::<Vec<_>>(), [root(0), root(1)]);
    assert_eq!(heads.get(0).edge ^ branch[0].edge, EdgeId::from_bits(1));
    assert_eq!(heads.more[0].1.edge ^ branch[1].edge, EdgeId::from_bits(2));
    assert!(heads.branch(1, &mut ids).is_empty(), "what isn't tracked has no branch");
}

/// Returns an edge to a single task, whose inbox holds one batch at a time.
fn edge() -> (Edge, Arc<Inbox<Batch>>) {
    let inbox = Arc::new(Inbox::new(Bound { rows: 1, ..Bound::DEFAULT }));
    (edge_to(&routing(&[(2, &inbox, 0)]), Router::Global, &[2]), inbox)
}

/// Builds a routing table from each task's id, inbox and index in that inbox's lane.
fn routing(to: &[(u16, &Arc<Inbox<Batch>>, u16)]) -> RoutingTable {
    let mut routing = RoutingTable::new(9, [false, false].into(), AckRoutes::new(Vec::new(), 9));
    for (task, inbox, at) in to {
        let shared = to.iter().filter(|(_, other, _)| Arc::ptr_eq(inbox, other)).count() > 1;
        let way = Destination {
            inbox: (*inbox).clone(),
            at: *at,
            shared,
            nearness: Nearness::Cluster,
            names: Names::default(),
        };
        routing.set(TaskId::new(*task), way);
    }
    routing
}

fn edge_to(routing: &RoutingTable, router: Router, tasks: &[u16]) -> Edge {
    edge_of(&[1], routing, router, tasks)
}

fn edge_of(sources: &[u16], routing: &RoutingTable, router: Router, tasks: &[u16]) -> Edge {
    let subscribed = Subscribed {
        component: 1,
        input: 0,
        grouping: Grouping::Shuffle,
        width: 1,
        tasks: tasks.iter().map(|task| TaskId::new(*task)).collect(),
        lane: LaneNumber(0),
        prepared: AssignmentVersion::ZERO,
        sources: sources.iter().map(|task| TaskId::new(*task)).collect(),
        feedback: None,
    };
    Edge::new(router, subscribed, routing)
}

fn outputs() -> (Outputs, Arc<Inbox<Batch>>) {
    let (edge, inbox) = edge();
    let schema = Arc::new(Schema::new("b".into(), "default".into(), Fields::new(["n"])));
    let stream = OutStream::new(schema, false, vec![edge], Vec::new());
    (Outputs::new(vec![stream], EdgeIds::new(1), false, [TaskId::new(1)].into()), inbox)
}

fn append(outputs: &mut Outputs, rows: usize) {
    for n in 0..rows {
        let mut sum = EdgeId::ZERO;
        let mut origin = Origin { head: NO_HEAD, root: RootId::NONE, sum: &mut sum, more: &mut [], source: 0 };
        outputs.append(StreamHandle::DEFAULT, (i64::try_from(n).expect("small"),), false, || origin.again());
    }
}

/// A recent partial batch is blocked ahead of a full one. The flush must return without waiting for either.
#[test]
fn a_flush_returns_when_a_recent_batch_is_blocked() {
    let (mut outputs, inbox) = outputs();
    let (mut acks, _) = acks();
    let mut push = |outputs: &mut Outputs, rows: usize, now_ns: u64| {
        append(outputs, rows);
        outputs.route(now_ns, &mut acks, false, |_, _| ());
    };
    push(&mut outputs, 3, 1);
    assert!(outputs.flush(1, FlushPolicy::All, |_, _| ()).is_none(), "the first has room");
    push(&mut outputs, 4, 2);
    assert!(outputs.flush(2, FlushPolicy::All, |_, _| ()).is_some(), "the second has none");
    push(&mut outputs, BATCH, 3);
    assert!(outputs.flush(3, FlushPolicy::Older(1_000_000), |_, _| ()).is_some(), "the third waits for the second");
    for rows in [3, 4, BATCH as u32] {
        let batch = inbox.take().expect("in order");
        assert_eq!(batch.rows, rows);
        inbox.done(batch.rows as usize, batch.bytes(), batch);
        outputs.flush(4, FlushPolicy::All, |_, _| ());
    }
    assert!(inbox.take().is_none());
}

#[test]
fn a_withdrawn_call_leaves_no_row_no_bytes_and_no_error() {
    let (mut outputs, _) = outputs();
    let (mut acks, _) = acks();
    outputs.begin();
    append(&mut outputs, 2);
    outputs.begin();
    append(&mut outputs, 3);
    let mut sum = EdgeId::ZERO;
    let mut origin = Origin { head: NO_HEAD, root: RootId::NONE, sum: &mut sum, more: &mut [], source: 0 };
    outputs.append(StreamHandle::DEFAULT, ("x".repeat(100), 1), false, || origin.again());
    assert!(outputs.error.is_some(), "two values don't fit one field");
    outputs.withdraw(&mut acks);
    assert_eq!((outputs.streams[0].rows, outputs.streams[0].values.len(), outputs.held_bytes()), (2, 2, 0));
    assert_eq!((outputs.appended, outputs.error.is_none()), (2, true));
}

struct Woken(AtomicU64);

impl Notify for Woken {
    fn notify(&self) {
        self.0.fetch_add(1, SeqCst);
    }
}

#[test]
fn a_cycle_holds_spouts_above_its_limit_and_wakes_them_once_it_is_half_empty() {
    let (control, woken) = (Control::new(10), Arc::new(Woken(AtomicU64::new(0))));
    control.register_lane(woken.clone());
    for (rows, held, wakes) in
        [(10, false, 0), (1, true, 0), (-5, true, 0), (-1, false, 1), (-5, false, 1), (11, true, 1)]
    {
        control.add_feedback(rows);
        assert_eq!((control.holds_spouts(), woken.0.load(SeqCst)), (held, wakes), "after {rows}");
    }
}

#[test]
fn a_full_disk_holds_spouts_and_is_an_issue_until_it_has_room() {
    let (control, woken) = (Control::new(10), Arc::new(Woken(AtomicU64::new(0))));
    control.register_lane(woken.clone());
    control.set_full_disk(Some("no space in /data"));
    assert!(control.holds_spouts() && control.health.issues()[0].cause.ends_with("has room: no space in /data"));
    control.set_full_disk(None);
    assert_eq!((control.holds_spouts(), control.health.issues(), woken.0.load(SeqCst)), (false, Vec::new(), 2));
}

#[test]
fn draining_and_stopping_are_irreversible() {
    let control = Control::new(1);
    for (to, then) in [
        (Phase::Active, Phase::Active),
        (Phase::Inactive, Phase::Inactive),
        (Phase::Active, Phase::Active),
        (Phase::Draining, Phase::Draining),
        (Phase::Active, Phase::Draining),
        (Phase::Stopping, Phase::Stopping),
        (Phase::Draining, Phase::Stopping),
        (Phase::Inactive, Phase::Stopping),
    ] {
        control.set_phase(to);
        assert_eq!(control.phase(), then, "after {to:?}");
    }
}

/// Re-emits each row.
struct Echo;

impl Bolt for Echo {
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        out.emit((tuple.get::<i64>(0)?,));
        Ok(())
    }
}

fn schema() -> Arc<Schema> {
    Arc::new(Schema::new("b".into(), "default".into(), Fields::new(["n"])))
}

/// Returns a node with one `Echo` task that emits to the given edges and chained nodes.
fn echo(index: u16, edges: Vec<Edge>, chained: Vec<usize>) -> Node {
    let component = ComponentId::from("b");
    let info = TaskInfo {
        directory: [].into(),
        topology: None,
        keying: Arc::new(Keying::No(NotKeyed::Spout { component: component.clone() })),
        component,
        task: TaskId::new(index + 1),
        index: 0,
        tasks: 1,
        config: Arc::default(),
        streams: Arc::from([]),
        keeps: Arc::default(),
        tracked: false,
        checkpoints: false,
        fencing: Fencing::default(),
        sleeper: Sleeper::default(),
        rebuild: None,
        keeper: None,
    };
    let component_id = info.component.clone();
    let stream = OutStream::new(schema(), false, edges, chained);
    let outputs = Outputs::new(vec![stream], EdgeIds::new(1), false, [info.task].into());
    let cell = TaskCell::new(info, Box::new(Echo), TaskState::new(Pool::new(PoolOptions::default()), 1, 1));
    Node::new((component_id, index), vec![cell], outputs, None, (NodeMetrics::new(1), UserMetrics::default()))
}

fn numbers(sender: u16, n: i64, mark: Option<Mark>) -> Batch {
    Batch { sender, width: 1, rows: 1, values: vec![n.into()], mark, ..Batch::default() }
}

#[test]
fn an_inbox_refuses_a_sender_between_its_barrier_and_the_last_one() {
    let inbox = Inbox::aligned(Bound::DEFAULT, 2);
    let send = |sender, mark| inbox.try_send(numbers(sender, 1, mark), WakeReceiver::Now).is_ok();
    assert!(send(0, Some(Mark::Barrier(1))));
    let batch = inbox.take().unwrap();
    inbox.done(1, batch.bytes(), batch);
    assert!(!send(0, None) && !send(0, Some(Mark::Idle(None))), "the inbox is empty, but the sender is held");
    assert!(send(1, None) && send(1, Some(Mark::Barrier(1))));
    assert!(send(0, None) && send(1, None));
}

#[tokio::test]
async fn a_barrier_leaves_a_chain_behind_the_rows_before_it_once_every_sender_has_sent_it() {
    let (mut edge, _) = edge();
    let out = Arc::new(Inbox::new(Bound::DEFAULT));
    edge.targets[0].inbox = out.clone();
    let inbox = Arc::new(Inbox::new(Bound::DEFAULT));
    let senders = [8, 9].map(|task| (LaneNumber(task), [TaskId::new(task)].into()));
    let chain = Chain::new(
        vec![echo(0, Vec::new(), vec![1]), echo(1, vec![edge], Vec::new())],
        vec![None, Some((0, 0))],
        vec![Intake::new(schema(), Arc::new(Senders::new(senders)))],
        acks().0,
        Arc::new(Returns::new(inbox.clone())),
        Clock::system(),
    );
    let control = Arc::new(Control::new(1));
    control.register_lane(inbox.clone());
    control.set_phase(Phase::Active);
    let mailbox = Arc::new(Mailbox::new(LaneNumber(0), inbox.clone(), tokio::sync::mpsc::unbounded_channel().0));
    let marks = Marks::new(vec![Some(WatermarkSources { lanes: 2, tasks: Vec::new() })]);
    let head = BoltHead::new(BatchInput::new(inbox.clone(), marks, vec![false]));
    let lane = Lane::new(head, chain, control.clone(), Vec::new(), Transfer::new(mailbox, BTreeSet::new()));
    let lane = tokio::spawn(lane.run());
    let barrier = Some(Mark::Barrier(7));
    for batch in [numbers(0, 1, barrier), numbers(1, 2, None), numbers(1, 3, barrier), numbers(0, 4, None)] {
        assert!(inbox.push(batch, WakeReceiver::Now).is_ok());
    }
    let mut seen = Vec::new();
    while seen.len() < 5 {
        tokio::time::timeout(Duration::from_secs(10), out.wait(None, true))
            .await
            .expect("all rows and the barrier come");
        while let Some(batch) = out.take() {
            seen.extend(batch.values.iter().map(|n| format!("{n:?}")));
            seen.extend(batch.mark.map(|mark| format!("{mark:?}")));
            batch.mark.iter().for_each(|_| out.release());
        }
    }
    let one = |n: i64| format!("{:?}", Value::from(n));
    assert_eq!(seen, [one(1), one(2), one(3), format!("{:?}", Mark::Barrier(7)), one(4)]);
    control.set_phase(Phase::Stopping);
    lane.await.expect("the lane ends");
}

/// Takes a batch from an inbox, and returns its values, their target tasks and its mark.
fn sent(inbox: &Inbox<Batch>) -> (Vec<i64>, Vec<u16>, Option<Mark>) {
    let batch = inbox.take().unwrap_or_default();
    let number = |value: &Value| if let Value::Int(n) = value { *n } else { -1 };
    let tasks = batch.routes.iter().map(|route| route.task).collect();
    (batch.values.iter().map(number).collect(), tasks, batch.mark)
}

fn outputs_over(edge: Edge) -> Outputs {
    let stream = OutStream::new(schema(), false, vec![edge], Vec::new());
    Outputs::new(vec![stream], EdgeIds::new(1), false, [TaskId::new(1)].into())
}

#[test]
fn rows_for_an_unplaced_task_wait_until_it_is_placed() {
    let (here, there) = (Arc::new(Inbox::new(Bound::DEFAULT)), Arc::new(Inbox::new(Bound::DEFAULT)));
    let mut outputs = outputs_over(edge_to(&routing(&[(2, &here, 0)]), Router::All, &[2, 3]));
    let (mut acks, _) = acks();
    append(&mut outputs, 3);
    outputs.route(1, &mut acks, false, |_, _| ());
    let blocked = outputs.flush(1, FlushPolicy::All, |_, _| ()).expect("nobody takes what is for task 3");
    assert_eq!(sent(&here), (vec![0, 1, 2], vec![0, 0, 0], None));
    let routes_changed = routing(&[(2, &here, 0), (4, &there, 0), (3, &there, 1)]);
    outputs.reroute(&routes_changed, 2, &mut acks, |_, _| ());
    assert!(!blocked.inbox.is_left(), "whoever turns the signpost lets them go");
    assert!(outputs.flush(2, FlushPolicy::All, |_, _| ()).is_none());
    assert_eq!(sent(&there), (vec![0, 1, 2], vec![1, 1, 1], None));
    assert_eq!(sent(&here), (Vec::new(), Vec::new(), None), "what was sent is not sent again");
}

#[test]
fn a_shuffle_redistributes_the_buffered_rows_of_a_lost_task() {
    let (one, two) = (Arc::new(Inbox::new(Bound::DEFAULT)), Arc::new(Inbox::new(Bound::DEFAULT)));
    let both = routing(&[(2, &one, 0), (3, &two, 0)]);
    let mut outputs = outputs_over(edge_to(&both, Router::Shuffle(Shuffler::new(1)), &[2, 3]));
    let (mut acks, _) = acks();
    append(&mut outputs, 6);
    outputs.route(1, &mut acks, false, |_, _| ());
    outputs.reroute(&routing(&[(3, &two, 0)]), 2, &mut acks, |_, _| ());
    append(&mut outputs, 2);
    outputs.route(3, &mut acks, false, |_, _| ());
    assert!(outputs.flush(3, FlushPolicy::All, |_, _| ()).is_none());
    let mut all = Vec::new();
    while let (values, _, None) = sent(&two) {
        if values.is_empty() {
            break;
        }
        all.extend(values);
    }
    all.sort_unstable();
    assert_eq!(all, [0, 0, 1, 1, 2, 3, 4, 5]);
    assert!(one.take().is_none());
}

#[test]
fn a_shuffle_diverts_rows_from_a_full_inbox_but_not_their_mark() {
    let small = || Arc::new(Inbox::new(Bound { rows: 4, ..Bound::DEFAULT }));
    let (one, two) = (small(), small());
    let both = routing(&[(2, &one, 0), (3, &two, 7)]);
    let mut outputs = outputs_over(edge_of(&[1, 4], &both, Router::Shuffle(Shuffler::new(1)), &[2, 3]));
    let emit = |outputs: &mut Outputs, rows: usize| {
        append(outputs, rows);
        outputs.route(1, &mut acks().0, false, |_, _| ());
        outputs.flush(1, FlushPolicy::All, |_, _| ())
    };
    // Row costs are unknown, so rows are sent one at a time. Each inbox gets four and is then full.
    assert!((0..4).all(|_| emit(&mut outputs, 2).is_none()));
    let mark = Some(Mark::Watermark(Timestamp::from_micros(7)));
    let blocked = emit(&mut outputs, 1).expect("both are full");
    assert_eq!(blocked.others.len(), 2, "either will do");
    let edge = &mut outputs.streams[0].edges[0];
    let filled = edge.targets.iter().position(|target| target.batch.rows > 0).expect("one holds the row");
    edge.targets[filled].batch.mark = mark;
    let (full, other) = if filled == 0 { (&one, &two) } else { (&two, &one) };
    for _ in 0..4 {
        let batch = other.take().expect("four rows");
        other.done(batch.rows as usize, batch.bytes(), batch);
    }
    outputs.flush(2, FlushPolicy::All, |_, _| ());
    let at = if filled == 0 { 7 } else { 0 };
    assert_eq!(sent(other), (vec![0], vec![at], None), "the row without the mark, for the task that is there");
    let marks = std::iter::from_fn(|| full.take()).map(|batch| (batch.rows, batch.mark)).collect::<Vec<_>>();
    assert_eq!(marks.last(), Some(&(0, mark)));
}

#[test]
fn a_sender_is_woken_only_when_a_waiting_batch_fits() {
    let small = || Arc::new(Inbox::new(Bound { rows: 4, ..Bound::DEFAULT }));
    let inboxes = [small(), small()];
    let both = routing(&[(2, &inboxes[0], 0), (3, &inboxes[1], 0)]);
    let mut outputs = outputs_over(edge_of(&[1, 4], &both, Router::Shuffle(Shuffler::new(1)), &[2, 3]));
    for _ in 0..3 {
        append(&mut outputs, 2);
        outputs.route(1, &mut acks().0, false, |_, _| ());
        assert!(outputs.flush(1, FlushPolicy::All, |_, _| ()).is_none());
    }
    // The first inbox has room for one row and has two waiting. The second has room for two and has three waiting.
    let batch = inboxes[1].take().expect("a row");
    inboxes[1].done(batch.rows as usize, batch.bytes(), batch);
    let waits = |rows: u32| Batch { rows, width: 1, values: vec![Value::Null; rows as usize], ..Batch::default() };
    for (target, rows) in outputs.streams[0].edges[0].targets.iter_mut().zip([2, 3]) {
        target.batch = waits(rows);
    }
    let blocked = outputs.flush(2, FlushPolicy::All, |_, _| ()).expect("neither batch fits");
    assert_eq!(blocked.room().now_or_never(), None);
    let batch = inboxes[0].take().expect("a row");
    inboxes[0].done(batch.rows as usize, batch.bytes(), batch);
    assert_eq!(blocked.room().now_or_never(), Some(()));
}

#[test]
fn buffered_rows_are_sent_when_a_second_receiver_is_added() {
    let (one, two) = (Arc::new(Inbox::new(Bound::DEFAULT)), Arc::new(Inbox::new(Bound::DEFAULT)));
    let alone = routing(&[(2, &one, 0)]);
    let mut outputs = outputs_over(edge_to(&alone, Router::Shuffle(Shuffler::new(1)), &[2, 3]));
    let (mut acks, _) = acks();
    append(&mut outputs, 3);
    let mut copies = 0;
    outputs.route(1, &mut acks, false, |_, sent| copies += sent);
    assert!(outputs.flush(1, FlushPolicy::Busy(1_000_000), |_, sent| copies += sent).is_none());
    outputs.reroute(&routing(&[(2, &one, 0), (3, &two, 0)]), 2, &mut acks, |_, sent| copies += sent);
    // Nothing more is emitted: the spout waits for the acks of these.
    assert!(outputs.flush(3, FlushPolicy::All, |_, sent| copies += sent).is_none());
    let mut all = [sent(&one).0, sent(&two).0].concat();
    all.sort_unstable();
    assert_eq!((all, copies), (vec![0, 1, 2], 3));
}

#[test]
fn a_reroute_sends_the_watermark_only_to_new_receivers() {
    let (stays, comes) = (Arc::new(Inbox::new(Bound::DEFAULT)), Arc::new(Inbox::new(Bound::DEFAULT)));
    let mark = Mark::Watermark(Timestamp::from_micros(7));
    let mut outputs = outputs_over(edge_to(&routing(&[(2, &stays, 0)]), Router::All, &[2, 3]));
    outputs.mark(mark);
    assert!(outputs.flush(1, FlushPolicy::All, |_, _| ()).is_none(), "who is nowhere holds up no mark");
    assert_eq!(sent(&stays).2, Some(mark));
    outputs.reroute(&routing(&[(2, &stays, 0), (3, &comes, 0)]), 2, &mut acks().0, |_, _| ());
    assert!(outputs.flush(2, FlushPolicy::All, |_, _| ()).is_none());
    assert_eq!((sent(&comes).2, sent(&stays).2), (Some(mark), None));
}

#[test]
fn a_lane_sends_marks_only_for_its_remaining_tasks_and_after_all_rows() {
    let inbox = Arc::new(Inbox::new(Bound::DEFAULT));
    let mark = Mark::Watermark(Timestamp::from_micros(7));
    let leave = |gone: &[u16]| {
        let mut routing = routing(&[(2, &inbox, 0)]);
        routing.gone = Arc::new([(LaneNumber(0), gone.iter().map(|task| TaskId::new(*task)).collect())].into());
        routing
    };
    let mut outputs = outputs_over(edge_of(&[1, 4], &routing(&[(2, &inbox, 0)]), Router::All, &[2]));
    let mut marked = |routing: &RoutingTable| {
        append(&mut outputs, 2);
        outputs.reroute(routing, 1, &mut acks().0, |_, _| ());
        outputs.route(1, &mut acks().0, false, |_, _| ());
        assert!(outputs.flush(1, FlushPolicy::All, |_, _| ()).is_none());
        outputs.mark(mark);
        assert!(outputs.flush(1, FlushPolicy::All, |_, _| ()).is_none());
        let taken = || inbox.take().map(|batch| (batch.rows, batch.sender, batch.mark));
        std::iter::from_fn(taken).collect::<Vec<_>>()
    };
    let (lane, fewer) = (0, LaneNumber(0).for_marks().0);
    assert_eq!(marked(&leave(&[9])), [(2, lane, None), (0, lane, Some(mark))], "another lane's");
    assert_eq!(marked(&leave(&[4])), [(2, lane, None), (0, fewer, Some(mark))]);
    assert_eq!(marked(&leave(&[1, 4])), [(2, lane, None)], "it speaks for nobody");
}

#[test]
fn acks_for_a_ledger_that_has_moved_follow_it() {
    let (mut acks, before) = acks();
    acks.ack(anchor(1, 5));
    before.leave();
    acks.flush(1, None, WakeReceiver::Now);
    acks.ack(anchor(2, 6));
    let after = Arc::new(Inbox::new(Bound::DEFAULT));
    acks.reroute(AckRoutes::new(vec![(Arc::new(Inbox::new(Bound::DEFAULT)), vec![2]), (after.clone(), vec![1])], 3));
    assert_eq!(take_acks(&mut acks, &after), (vec![(1, 5), (2, 6)], Vec::new()));
}
