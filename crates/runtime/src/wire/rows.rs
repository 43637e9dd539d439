//! Batches of rows.
//!
//! ```text
//!  0  format 1, kind 1, flags (1 anchors, 2 routes, 4 watermark, 8 barrier), 0
//!  4  input u16, sender u16, width u16, 0 u16
//! 12  rows u32, further anchors u32, bytes of values u32
//! 24  the mark's number u64, or 0
//! 32  values
//!     a root u64 and an edge u64 a row, if the flag says so
//!     further anchors: row u32, root u64, edge u64 each, by ascending row
//!     task u16, key group u16, source u16 a row, if the flag says so
//! ```
//!
//! A frame of kind 9 has the same layout, and marks its sender as idle after the rows and the optional watermark.
//!
//! A frame of kind 10 has more flags (16 idle, 32 floor, 64 rewind, 128 paused). It continues with a count u32 and, for
//! each row that is behind its split's watermark: row u32, watermark i64, newest time i64, and 1 if most of the split's
//! rows are behind. The grace period of a pause follows, as a u32 of milliseconds.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use squall_types::{Anchor, Batch, Behind, EdgeId, KeyGroup, Mark, RootId, Route, Timestamp};

use super::header::{self, Kind, VERSION};
use super::reader::Reader;
use super::{FrameError, Unsendable, limits, values};

const ANCHORS: u8 = 1;
const ROUTES: u8 = 2;
const WATERMARK: u8 = 4;
const BARRIER: u8 = 8;
const IDLE: u8 = 16;
const FLOOR: u8 = 32;
const REWIND: u8 = 64;
const PAUSED: u8 = 128;

const HEADER: usize = 32;
const ANCHOR: usize = 16;
const MORE: usize = 20;
const ROUTE: usize = 6;
const BEHIND: usize = 21;

/// Encodes a batch as one or more frames.
pub struct Rows<'a> {
    batch: &'a Batch,
    row: usize,
    /// The number of additional anchors before `row`.
    more: usize,
    done: bool,
}

/// The result of [`Rows::next`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A frame was written.
    Frame,
    /// The next row cannot be sent and was skipped. Nothing was written.
    Refused {
        /// The row's index in the batch.
        row: usize,
        /// The reason.
        why: Unsendable,
    },
}

impl<'a> Rows<'a> {
    /// Creates an encoder for a batch.
    pub fn new(batch: &'a Batch) -> Self {
        Self { batch, row: 0, more: 0, done: false }
    }

    /// Writes the next frame to the end of `out`, until nothing is left. The mark goes with the last frame.
    pub fn next(&mut self, out: &mut BytesMut) -> Option<Step> {
        if self.done {
            return None;
        }
        let begin = out.len();
        out.reserve(self.estimate());
        out.put_bytes(0, HEADER);
        let first = self.row;
        let refused = self.values(out, begin + HEADER);
        if self.row == first
            && let Some(why) = refused
        {
            out.truncate(begin);
            self.skip();
            return Some(Step::Refused { row: first, why });
        }
        self.done = refused.is_none() && self.row == self.batch.rows as usize;
        if self.done && first > 0 && first == self.row && self.batch.mark.is_none() {
            // All remaining rows were refused.
            out.truncate(begin);
            return None;
        }
        self.columns(out, begin, first..self.row);
        Some(Step::Frame)
    }

    /// Estimates the next frame's size, with a margin. The output is copied only if the estimate is too low.
    fn estimate(&self) -> usize {
        let batch = self.batch;
        let rows = (batch.rows as usize - self.row).min(limits::ROWS);
        let per_row = usize::from(batch.width) * 16 + ANCHOR + ROUTE;
        HEADER + (rows * per_row + batch.heap_bytes).min(limits::FULL + limits::FULL / 2)
    }

    fn skip(&mut self) {
        self.row += 1;
        let more = self.batch.more_anchors.get(self.more..).unwrap_or_default();
        self.more += more.iter().take_while(|(row, _)| (*row as usize) < self.row).count();
    }

    /// Appends rows' values until the frame is full. If it stops at a row that cannot be sent, returns the reason.
    fn values(&mut self, out: &mut BytesMut, begin: usize) -> Option<Unsendable> {
        let batch = self.batch;
        let width = usize::from(batch.width);
        // If the whole batch is under the limit, no single row can exceed it.
        let weigh = batch.heap_bytes > limits::ROW;
        let most = limits::ROWS.min(limits::VALUES.checked_div(width).unwrap_or(limits::ROWS));
        let mut end = (batch.rows as usize).min(self.row + most);
        if let Some((row, _)) = batch.more_anchors.get(self.more + limits::MORE_ANCHORS) {
            end = end.min(*row as usize);
            if end == self.row {
                return Some(Unsendable::Anchors);
            }
        }
        while self.row < end && out.len() - begin < limits::FULL {
            let row = batch.row(self.row);
            if weigh && row.iter().map(squall_types::Value::payload_bytes).sum::<usize>() > limits::ROW {
                return Some(Unsendable::Large);
            }
            let at = out.len();
            if let Err(why) = row.iter().try_for_each(|value| values::write(out, value)) {
                out.truncate(at);
                return Some(why);
            }
            self.row += 1;
        }
        None
    }

    /// Appends the remaining columns of rows whose values are already written, and fills in the header.
    fn columns(&mut self, out: &mut BytesMut, begin: usize, rows: Range<usize>) {
        let batch = self.batch;
        let values = out.len() - begin - HEADER;
        let anchors = batch.anchors.get(rows.clone()).unwrap_or_default();
        anchors.iter().for_each(|anchor| put_anchor(out, *anchor));
        let more = batch.more_anchors.get(self.more..).unwrap_or_default();
        let more = &more[..more.iter().take_while(|(row, _)| (*row as usize) < rows.end).count()];
        for (row, anchor) in more {
            out.put_u32_le(*row - rows.start as u32);
            put_anchor(out, *anchor);
        }
        self.more += more.len();
        let routes = batch.routes.get(rows.clone()).unwrap_or_default();
        routes.iter().for_each(|route| put_route(out, *route));
        let mark = batch.mark.filter(|_| self.done);
        let [first, end] =
            [rows.start, rows.end].map(|at| batch.behind.partition_point(|(row, _)| (*row as usize) < at));
        let is_idle = matches!(mark, Some(Mark::Idle(_)));
        let kind = if first < end || matches!(mark, Some(Mark::Floor(_) | Mark::Rewind(_) | Mark::Paused { .. })) {
            put_behind(out, &batch.behind[first..end], rows.start as u32);
            if let Some(Mark::Paused { grace_ms, .. }) = mark {
                out.put_u32_le(grace_ms);
            }
            Kind::Timed
        } else if is_idle {
            Kind::Idle
        } else {
            Kind::Rows
        };
        let (mark, number) = match mark {
            // `Ended` and `Left` stay within a slot.
            None | Some(Mark::Idle(None) | Mark::Ended(_) | Mark::Left(_)) => (0, 0),
            Some(Mark::Watermark(until) | Mark::Idle(Some(until))) => (WATERMARK, until.micros() as u64),
            Some(Mark::Paused { at, .. }) => (PAUSED, at.micros() as u64),
            Some(Mark::Floor(to)) => (FLOOR, to.micros() as u64),
            Some(Mark::Rewind(to)) => (REWIND, to.micros() as u64),
            Some(Mark::Barrier(number)) => (BARRIER, number),
        };
        let flag = |is: bool, flag: u8| if is { flag } else { 0 };
        let mark = mark | flag(is_idle && kind == Kind::Timed, IDLE);
        let flags = flag(!anchors.is_empty(), ANCHORS) | flag(!routes.is_empty(), ROUTES) | mark;
        let mut header = &mut out[begin..begin + HEADER];
        header.put_slice(&[VERSION, kind as u8, flags, 0]);
        [batch.input, batch.sender, batch.width, 0].into_iter().for_each(|it| header.put_u16_le(it));
        [rows.len(), more.len(), values].into_iter().for_each(|it| header.put_u32_le(it as u32));
        header.put_u64_le(number);
    }
}

fn put_behind(out: &mut BytesMut, rows: &[(u32, Behind)], first_row: u32) {
    out.put_u32_le(rows.len() as u32);
    for (row, Behind { watermark, newest, is_common }) in rows {
        out.put_u32_le(row - first_row);
        out.put_i64_le(watermark.micros());
        out.put_i64_le(newest.micros());
        out.put_u8(u8::from(*is_common));
    }
}

#[inline(always)]
fn put_anchor(out: &mut BytesMut, anchor: Anchor) {
    let mut bytes = [0; ANCHOR];
    bytes[..8].copy_from_slice(&anchor.root.to_bits().to_le_bytes());
    bytes[8..].copy_from_slice(&anchor.edge.to_bits().to_le_bytes());
    out.put_slice(&bytes);
}

#[inline(always)]
fn put_route(out: &mut BytesMut, route: Route) {
    let mut bytes = [0; ROUTE];
    bytes[..2].copy_from_slice(&route.task.to_le_bytes());
    bytes[2..4].copy_from_slice(&route.group.get().to_le_bytes());
    bytes[4..].copy_from_slice(&route.source.to_le_bytes());
    out.put_slice(&bytes);
}

/// Decodes rows into an empty batch. It does not set `sent_ns`, which belongs to the sender's clock.
///
/// The caller must check tasks, sources, inputs and widths against its lane. Values may point into the frame, which
/// then stays in memory as long as the batch holds them.
///
/// # Errors
/// Fails if the frame is not a valid frame of rows. The batch is then empty.
pub fn read_rows(frame: &Bytes, batch: &mut Batch) -> Result<(), FrameError> {
    let read = read_into(frame, batch);
    if read.is_err() {
        batch.clear();
    }
    read
}

fn read_into(frame: &Bytes, batch: &mut Batch) -> Result<(), FrameError> {
    let mut reader = Reader::new(frame);
    let kind = header::kind(frame)?;
    header::expect(&mut reader, if matches!(kind, Kind::Idle | Kind::Timed) { kind } else { Kind::Rows })?;
    let [flags, reserved] = reader.array()?;
    let idle = kind == Kind::Idle || flags & IDLE != 0;
    let known =
        ANCHORS | ROUTES | WATERMARK | BARRIER | if kind == Kind::Timed { IDLE | FLOOR | REWIND | PAUSED } else { 0 };
    [batch.input, batch.sender, batch.width] = [reader.u16()?, reader.u16()?, reader.u16()?];
    if flags & !known != 0 || reserved != 0 || reader.u16()? != 0 {
        return Err(FrameError::Header);
    }
    let [rows, more, bytes] = [reader.u32()?, reader.u32()?, reader.u32()?].map(|count| count as usize);
    batch.mark = match mark(flags, reader.u64()?)? {
        Some(Mark::Barrier(_) | Mark::Floor(_) | Mark::Rewind(_) | Mark::Paused { .. }) if idle => {
            return Err(FrameError::Header);
        }
        mark if idle => Some(Mark::Idle(mark.and_then(Mark::watermark))),
        mark => mark,
    };
    let values = within(rows, more, batch.width)?;
    let whole = frame.slice_ref(reader.bytes(bytes)?);
    let mut column = Reader::new(&whole);
    if values > bytes {
        return Err(FrameError::Truncated);
    }
    batch.values.reserve(values);
    batch.heap_bytes = values::read(&mut column, values, &mut batch.values, Some(&whole))?;
    column.end()?;
    if flags & ANCHORS != 0 {
        batch.anchors.extend(chunks(reader.bytes(rows * ANCHOR)?).map(anchor));
    } else if more > 0 {
        return Err(FrameError::Header);
    }
    read_more(reader.bytes(more * MORE)?, rows, &mut batch.more_anchors)?;
    if flags & ROUTES != 0 {
        batch.routes.extend(chunks(reader.bytes(rows * ROUTE)?).map(route));
    }
    if kind == Kind::Timed {
        read_behind(&mut reader, rows, &mut batch.behind)?;
    }
    if let Some(Mark::Paused { grace_ms, .. }) = &mut batch.mark {
        *grace_ms = reader.u32()?;
    }
    batch.rows = rows as u32;
    reader.end()
}

fn read_behind(reader: &mut Reader<'_>, rows: usize, to: &mut Vec<(u32, Behind)>) -> Result<(), FrameError> {
    let count = reader.u32()? as usize;
    let mut reader = Reader::new(reader.bytes(count.saturating_mul(BEHIND))?);
    for _ in 0..count {
        let row = reader.u32()?;
        let [watermark, newest] = [reader.u64()?, reader.u64()?].map(|micros| Timestamp::from_micros(micros as i64));
        if row as usize >= rows || to.last().is_some_and(|(last, _)| *last >= row) {
            return Err(FrameError::Order("rows behind their watermark"));
        }
        to.push((row, Behind { watermark, newest, is_common: reader.u8()? != 0 }));
    }
    Ok(())
}

fn mark(flags: u8, number: u64) -> Result<Option<Mark>, FrameError> {
    let time = Timestamp::from_micros(number as i64);
    match (flags & (WATERMARK | BARRIER | FLOOR | REWIND | PAUSED), number) {
        (0, 0) => Ok(None),
        (WATERMARK, _) => Ok(Some(Mark::Watermark(time))),
        (PAUSED, _) => Ok(Some(Mark::Paused { at: time, grace_ms: 0 })),
        (FLOOR, _) => Ok(Some(Mark::Floor(time))),
        (REWIND, _) => Ok(Some(Mark::Rewind(time))),
        (BARRIER, number) => Ok(Some(Mark::Barrier(number))),
        _ => Err(FrameError::Header),
    }
}

/// Returns the number of values, or an error if a count exceeds its limit.
fn within(rows: usize, more: usize, width: u16) -> Result<usize, FrameError> {
    let values = rows.saturating_mul(usize::from(width));
    match () {
        () if rows > limits::ROWS => Err(FrameError::Over("rows")),
        () if values > limits::VALUES => Err(FrameError::Over("values")),
        () if more > limits::MORE_ANCHORS => Err(FrameError::Over("anchors")),
        () => Ok(values),
    }
}

fn read_more(bytes: &[u8], rows: usize, to: &mut Vec<(u32, Anchor)>) -> Result<(), FrameError> {
    to.extend(chunks::<MORE>(bytes).map(|bytes| {
        let ([row @ .., _, _, _, _, _, _, _, _, _, _, _, _, _, _, _, _], [_, _, _, _, rest @ ..]) = (bytes, bytes);
        (u32::from_le_bytes(*row), anchor(rest))
    }));
    let in_order = to.is_sorted_by_key(|(row, _)| *row) && to.last().is_none_or(|(row, _)| (*row as usize) < rows);
    if in_order { Ok(()) } else { Err(FrameError::Order("extra anchors")) }
}

pub(super) fn chunks<const N: usize>(bytes: &[u8]) -> std::slice::Iter<'_, [u8; N]> {
    bytes.as_chunks().0.iter()
}

#[inline(always)]
fn anchor(bytes: &[u8; ANCHOR]) -> Anchor {
    let [root, edge] = halves(bytes);
    Anchor { root: RootId::from_bits(root), edge: EdgeId::from_bits(edge) }
}

#[inline(always)]
pub(super) fn halves(bytes: &[u8; 16]) -> [u64; 2] {
    let both = u128::from_le_bytes(*bytes);
    [both as u64, (both >> 64) as u64]
}

#[inline(always)]
fn route(&[t0, t1, g0, g1, s0, s1]: &[u8; ROUTE]) -> Route {
    Route {
        task: u16::from_le_bytes([t0, t1]),
        group: KeyGroup::new(u16::from_le_bytes([g0, g1])),
        source: u16::from_le_bytes([s0, s1]),
    }
}
