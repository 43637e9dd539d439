//! Distributes emitted rows to the batches of their receiving lanes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use squall_engine::edges::EdgeIds;
use squall_engine::groups::{KeyGroups, PartialKey};
use squall_engine::hash::{key_hash, value_hash};
use squall_types::{Anchor, Behind, KeyGroup, Route, Value};

use super::RouteError;
use super::acks::AckOut;
use super::buffers::{Chosen, Moving, distribute};
use super::edge::Edge;
use super::outputs::OutStream;
use super::router::Router;
use super::target::Target;

/// Routes all rows of a stream. The last edge moves the values, and earlier ones copy them.
pub fn scatter(
    stream: &mut OutStream,
    ids: &mut EdgeIds,
    tracked: bool,
    now_ns: u64,
    acks: &mut AckOut,
    count: &mut impl FnMut(u16, u64),
) {
    let mut edges = std::mem::take(&mut stream.edges);
    if let Some((last, others)) = edges.split_last_mut() {
        for (index, edge) in others.iter_mut().enumerate() {
            copy_all(stream, index, edge, ids, tracked, now_ns, acks, count);
        }
        let plain = stream.more_anchors.is_empty() && stream.behind.is_empty() && stream.pinned.is_empty();
        match &mut last.router {
            Router::Fields { .. } | Router::PartialKey { .. } if plain => {
                move_keyed(stream, last, tracked, now_ns, count);
            }
            Router::Shuffle(_) | Router::Global if plain => move_runs(stream, last, tracked, now_ns, count),
            _ => {
                let index = others.len();
                copy_all(stream, index, last, ids, tracked, now_ns, acks, count);
                // The remainder of each row's edge belongs to no copy, so it is acked.
                stream.anchors.iter().for_each(|anchor| acks.ack(*anchor));
                stream.more_anchors.iter().for_each(|(_, anchor)| acks.ack(*anchor));
            }
        }
    }
    stream.edges = edges;
}

#[inline]
fn source(sources: &[u16], row: usize) -> u16 {
    sources.get(row).copied().unwrap_or(0)
}

/// Moves each row to the task that owns its key.
fn move_keyed(stream: &mut OutStream, edge: &mut Edge, tracked: bool, now_ns: u64, count: &mut impl FnMut(u16, u64)) {
    let rows = stream.rows as usize;
    let Edge { router, targets, by_group, .. } = edge;
    targets.iter_mut().for_each(|target| target.open(now_ns));
    match router {
        Router::Fields { positions, groups } if stream.schema.fields().len() == 1 && **positions == [0] => {
            move_by(stream, targets, tracked, BySingleValue { groups, by_group });
        }
        Router::Fields { positions, groups } => {
            move_by(stream, targets, tracked, ByGroup { positions, groups, by_group });
        }
        Router::PartialKey { positions, choice } => {
            move_by(stream, targets, tracked, ByLessUsedGroup { positions, choice, by_group });
        }
        _ => unreachable!("only keyed edges are moved by key"),
    }
    if stream.sources.is_empty() {
        count(0, rows as u64);
    } else {
        stream.sources.iter().for_each(|source| count(*source, 1));
    }
}

/// Selects a row's destination by its key. This is a trait because a closure cannot be forced to inline.
trait Choose {
    fn choose(&mut self, row: &[Value]) -> Chosen;
}

/// Routes a row with a single value by that value's key group.
struct BySingleValue<'a> {
    groups: &'a KeyGroups,
    by_group: &'a [Chosen],
}

impl Choose for BySingleValue<'_> {
    #[inline(always)]
    fn choose(&mut self, row: &[Value]) -> Chosen {
        self.by_group[self.groups.group_of(value_hash(&row[0])).index()]
    }
}

/// Routes a row by its key's group.
struct ByGroup<'a> {
    positions: &'a [u16],
    groups: &'a KeyGroups,
    by_group: &'a [Chosen],
}

impl Choose for ByGroup<'_> {
    #[inline(always)]
    fn choose(&mut self, row: &[Value]) -> Chosen {
        let group = self.groups.group_of(key_hash(row, self.positions));
        self.by_group[group.index()]
    }
}

/// Routes a row by the less used of its key's two groups.
struct ByLessUsedGroup<'a> {
    positions: &'a [u16],
    choice: &'a mut PartialKey,
    by_group: &'a [Chosen],
}

impl Choose for ByLessUsedGroup<'_> {
    #[inline]
    fn choose(&mut self, row: &[Value]) -> Chosen {
        let group = self.choice.pick(key_hash(row, self.positions));
        self.by_group[group.index()]
    }
}

/// Moves each row to the destination that its values select.
fn move_by(stream: &mut OutStream, targets: &mut [Target], tracked: bool, choose: impl Choose) {
    // The loop is compiled for each case, because testing these invariants in it costs a tenth of its time.
    match (tracked, stream.schema.fields().len() == 1) {
        (false, true) => move_rows::<false, true>(stream, targets, choose),
        (false, false) => move_rows::<false, false>(stream, targets, choose),
        (true, true) => move_rows::<true, true>(stream, targets, choose),
        (true, false) => move_rows::<true, false>(stream, targets, choose),
    }
}

fn move_rows<const TRACKED: bool, const SINGLE: bool>(
    stream: &mut OutStream,
    targets: &mut [Target],
    mut choose: impl Choose,
) {
    let width = if SINGLE { 1 } else { stream.schema.fields().len() };
    let rows = stream.rows as usize;
    // All destinations are chosen before any row moves. Each of the two short loops then fits in registers.
    let OutStream { values, chosen, anchors, .. } = stream;
    chosen.clear();
    if SINGLE {
        chosen.extend(values.iter().map(|value| choose.choose(std::slice::from_ref(value))));
    } else {
        chosen.extend((0..rows).map(|row| choose.choose(&values[row * width..][..width])));
    }
    for (to, source) in chosen.iter_mut().zip(&stream.sources) {
        to.route.source = *source;
    }
    if stream.heap_bytes > 0 {
        for (row, to) in chosen.iter().enumerate() {
            let bytes = values[row * width..][..width].iter().map(Value::heap_bytes).sum::<usize>();
            targets[usize::from(to.target)].batch.heap_bytes += bytes;
        }
    }
    distribute::<SINGLE, TRACKED>(values, width, if TRACKED { &anchors[..rows] } else { &[] }, chosen, targets);
}

/// Moves rows in runs, each run to one task.
fn move_runs(stream: &mut OutStream, edge: &mut Edge, tracked: bool, now_ns: u64, count: &mut impl FnMut(u16, u64)) {
    let width = stream.schema.fields().len();
    let rows = stream.rows as usize;
    let anchors = if tracked { &stream.anchors[..rows] } else { &[] };
    let weighs = stream.heap_bytes > 0;
    let mut values = Moving::new(&mut stream.values);
    let mut row = 0;
    while row < rows {
        let (task, run) = next_run(edge, rows - row);
        let place = edge.places[task];
        let target = &mut edge.targets[usize::from(place.target)];
        target.open(now_ns);
        target.batch.rows += u32::try_from(run).expect("rows fit u32");
        if weighs {
            target.batch.heap_bytes += values.peek(run * width).iter().map(Value::heap_bytes).sum::<usize>();
        }
        values.move_to(&mut target.batch.values, run * width);
        if tracked {
            target.batch.anchors.extend_from_slice(&anchors[row..row + run]);
        }
        for each in row..row + run {
            let source = source(&stream.sources, each);
            if edge.routed {
                target.batch.routes.push(Route { task: place.task, group: KeyGroup::NONE, source });
            }
            if !stream.sources.is_empty() {
                count(source, 1);
            }
        }
        if stream.sources.is_empty() {
            count(0, run as u64);
        }
        row += run;
    }
}

#[inline]
fn next_run(edge: &mut Edge, wanted: usize) -> (usize, usize) {
    let Edge { router, targets, places, .. } = edge;
    match router {
        Router::Shuffle(dealer) => {
            let wanted = u32::try_from(wanted).unwrap_or(u32::MAX);
            let run = dealer.take_run(wanted, |task| Edge::load(targets, places[task]));
            (run.target, run.rows as usize)
        }
        _ => (0, wanted),
    }
}

/// Copies each row to all tasks that the edge selects. Each copy gets its own edge id, split from the row's.
#[expect(clippy::too_many_arguments, reason = "a struct would only rename the arguments at each call site")]
fn copy_all(
    stream: &mut OutStream,
    edge_index: usize,
    edge: &mut Edge,
    ids: &mut EdgeIds,
    tracked: bool,
    now_ns: u64,
    acks: &mut AckOut,
    count: &mut impl FnMut(u16, u64),
) {
    let width = stream.schema.fields().len();
    let mut chosen = Vec::new();
    let mut further: Vec<Anchor> = Vec::new();
    for row in 0..stream.rows as usize {
        let values = &stream.values[row * width..][..width];
        chosen.clear();
        let caught = if let Some(pinned) = super::pinned::find(&stream.pinned, row, edge_index) {
            chosen.extend_from_slice(&pinned.places);
            Ok(pinned.group)
        } else {
            catch_unwind(AssertUnwindSafe(|| choose(edge, edge_index, row, values, &stream.named, &mut chosen)))
        };
        let group = caught.unwrap_or_else(|panic| {
            // Only a custom grouping can panic.
            let panic = crate::panics::take(&*panic).to_string();
            chosen.clear();
            let error = RouteError::Panicked { stream: stream.schema.stream().to_string(), panic };
            fail_row(stream, row, error, acks);
            KeyGroup::NONE
        });
        let source = source(&stream.sources, row);
        for &task in &chosen {
            let Some(&place) = edge.places.get(task) else {
                let (name, tasks) = (stream.schema.stream().to_string(), edge.places.len());
                fail_row(stream, row, RouteError::PastTheEnd { stream: name, index: task, tasks }, acks);
                continue;
            };
            let target = &mut edge.targets[usize::from(place.target)];
            target.open(now_ns);
            target.push_values(&stream.values[row * width..][..width]);
            let route = edge.routed.then_some(Route { task: place.task, group, source });
            let anchor = tracked.then(|| take_edge(&mut stream.anchors[row], ids));
            further.clear();
            let row_number = u32::try_from(row).expect("rows fit u32");
            for (_, anchor) in stream.more_anchors.iter_mut().filter(|(of, _)| *of == row_number) {
                further.push(take_edge(anchor, ids));
            }
            let at = target.batch.rows;
            target.push(anchor, route);
            target.batch.more_anchors.extend(further.iter().map(|anchor| (at, *anchor)));
            target.batch.behind.extend(Behind::of(&stream.behind, row_number).map(|behind| (at, behind)));
            count(source, 1);
        }
    }
}

/// Fails all roots of a row that has no receiver, and records the error. Its remaining edges are not acked, because
/// that would complete the roots.
#[cold]
fn fail_row(stream: &mut OutStream, row: usize, error: RouteError, acks: &mut AckOut) {
    let cause: Arc<str> = format!("{}: {error}", error.code()).into();
    let further = stream.more_anchors.iter_mut().filter(|(of, _)| *of as usize == row).map(|(_, anchor)| anchor);
    for anchor in stream.anchors.get_mut(row).into_iter().chain(further) {
        acks.fail(anchor.root, Some(cause.clone()));
        *anchor = Anchor::NONE;
    }
    stream.misrouted.push((source(&stream.sources, row), error));
}

/// Splits a new edge id off a row's anchor.
#[inline]
fn take_edge(anchor: &mut Anchor, ids: &mut EdgeIds) -> Anchor {
    if !anchor.root.is_some() {
        return Anchor::NONE;
    }
    let edge = ids.next();
    anchor.edge ^= edge;
    Anchor { root: anchor.root, edge }
}

/// Pushes a row's receivers to `chosen`, as indices into the edge's places, and returns its key group.
#[inline]
pub(super) fn choose(
    edge: &mut Edge,
    edge_index: usize,
    row: usize,
    values: &[Value],
    named: &[(u32, u16, u16)],
    chosen: &mut Vec<usize>,
) -> KeyGroup {
    let tasks = edge.places.len();
    match &mut edge.router {
        Router::All => chosen.extend(0..tasks),
        Router::Global => chosen.push(0),
        Router::Shuffle(_) => chosen.push(next_run(edge, 1).0),
        Router::Custom(grouping) => grouping.choose(values, chosen),
        Router::Direct => {
            // The named receivers are sorted by row.
            let first = named.partition_point(|(of, _, _)| (*of as usize) < row);
            let of_row = named[first..].iter().take_while(|(of, _, _)| *of as usize == row);
            let here = of_row.filter(|(_, at, _)| usize::from(*at) == edge_index);
            chosen.extend(here.map(|(_, _, task)| usize::from(*task)));
        }
        Router::Fields { .. } | Router::PartialKey { .. } => {
            if let Some((task, group)) = edge.router.keyed(values) {
                chosen.push(usize::from(task));
                return group;
            }
        }
    }
    KeyGroup::NONE
}
