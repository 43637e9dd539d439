//! The frame that carries a newer placement to a peer.
//!
//! ```text
//!  0  format 1, kind 6, flags u16 (1 numbers of executors, 2 a change that is being prepared, 4 one that is switched to)
//!  4  version u64, slots u32
//! 16  each slot, ascending: number u16, flags (1 incarnation, 2 address), bytes of the worker's name u8, the name,
//!     incarnation u64 if flagged, bytes of the address u32 and the address if flagged, bytes of the zone u32 and the zone,
//!     executors u32, first task u16 and last task u16 of each, ascending
//!     if flagged: components u32, a number of executors u32 each
//!     if flagged: components u32, a number of executors u32 each; then for each of the slots above what it runs on the other side of the
//!     change: executors u32, first task u16 and last task u16 of each, ascending
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, BytesMut};
use squall_types::TaskId;
use squall_types::cluster::{AssignmentVersion, Change, ExecutorId, Peer, Placement, SlotId, SlotIncarnation, Step};

use super::FrameError;
use super::header::{self, Kind, VERSION};
use super::reader::Reader;
use super::rows::chunks;

const INCARNATION: u8 = 1;
const ADDRESS: u8 = 2;
const PARALLELISM: u16 = 1;
const PREPARE: u16 = 2;
const SWITCH: u16 = 4;

/// Writes a placement to the end of `out`.
pub fn write_placement(out: &mut BytesMut, placement: &Placement) {
    let step = match placement.step() {
        None => 0,
        Some(Step::Prepare) => PREPARE,
        Some(Step::Switch) => SWITCH,
    };
    out.put_slice(&[VERSION, Kind::Placement as u8]);
    out.put_u16_le(step | if placement.parallelism.is_empty() { 0 } else { PARALLELISM });
    out.put_u64_le(placement.version.get());
    // A topology has at most as many slots as tasks.
    out.put_u32_le(placement.slots.len() as u32);
    placement.slots.iter().for_each(|(slot, peer)| write_peer(out, slot, peer));
    if !placement.parallelism.is_empty() {
        write_numbers(out, &placement.parallelism);
    }
    if let Some(change) = &placement.change {
        write_numbers(out, &change.parallelism);
        let none = BTreeSet::new();
        placement.slots.keys().for_each(|slot| write_executors(out, change.others.get(slot).unwrap_or(&none)));
    }
}

fn write_numbers(out: &mut BytesMut, numbers: &[u32]) {
    out.put_u32_le(numbers.len() as u32);
    numbers.iter().for_each(|number| out.put_u32_le(*number));
}

fn write_executors(out: &mut BytesMut, executors: &BTreeSet<ExecutorId>) {
    out.put_u32_le(executors.len() as u32);
    for executor in executors {
        out.put_u16_le(executor.first.get());
        out.put_u16_le(executor.last.get());
    }
}

fn write_peer(out: &mut BytesMut, slot: &SlotId, peer: &Peer) {
    let flag = |is: bool, flag: u8| if is { flag } else { 0 };
    let name = slot.worker.as_str();
    out.put_u16_le(slot.number);
    out.put_u8(flag(peer.incarnation.is_some(), INCARNATION) | flag(peer.address.is_some(), ADDRESS));
    // A name's length fits in one byte.
    out.put_u8(name.len() as u8);
    out.put_slice(name.as_bytes());
    peer.incarnation.iter().for_each(|incarnation| out.put_u64_le(incarnation.get()));
    peer.address.iter().for_each(|address| write_text(out, address));
    write_text(out, &peer.zone);
    write_executors(out, &peer.executors);
}

fn write_text(out: &mut BytesMut, text: &str) {
    out.put_u32_le(text.len() as u32);
    out.put_slice(text.as_bytes());
}

/// Decodes a placement. The receiver checks that it fits the topology.
///
/// # Errors
/// Fails if the frame is malformed or of another kind.
pub fn read_placement(frame: &[u8]) -> Result<Placement, FrameError> {
    let mut reader = Reader::new(frame);
    header::expect(&mut reader, Kind::Placement)?;
    let flags = reader.u16()?;
    let step = match flags & !PARALLELISM {
        0 => None,
        PREPARE => Some(Step::Prepare),
        SWITCH => Some(Step::Switch),
        _ => return Err(FrameError::Header),
    };
    let (version, count) = (AssignmentVersion::new(reader.u64()?), reader.u32()?);
    let mut slots = BTreeMap::new();
    for _ in 0..count {
        let (slot, peer) = read_peer(&mut reader)?;
        if slots.last_key_value().is_some_and(|(last, _)| *last >= slot) {
            return Err(FrameError::Order("slots"));
        }
        slots.insert(slot, peer);
    }
    let parallelism = if flags & PARALLELISM != 0 { read_numbers(&mut reader)? } else { Vec::new() };
    let change = step.map(|step| read_change(&mut reader, step, &slots)).transpose()?;
    reader.end()?;
    Ok(Placement { version, slots, parallelism, change })
}

fn read_change(reader: &mut Reader<'_>, step: Step, slots: &BTreeMap<SlotId, Peer>) -> Result<Change, FrameError> {
    let parallelism = read_numbers(reader)?;
    let mut others = BTreeMap::new();
    for slot in slots.keys() {
        let executors = read_executors(reader)?;
        if !executors.is_empty() {
            others.insert(slot.clone(), executors);
        }
    }
    Ok(Change { step, others, parallelism })
}

fn read_numbers(reader: &mut Reader<'_>) -> Result<Vec<u32>, FrameError> {
    let count = reader.u32()? as usize;
    Ok(chunks(reader.bytes(count.saturating_mul(4))?).map(|bytes: &[u8; 4]| u32::from_le_bytes(*bytes)).collect())
}

fn read_peer(reader: &mut Reader<'_>) -> Result<(SlotId, Peer), FrameError> {
    let (number, flags, length) = (reader.u16()?, reader.u8()?, reader.u8()?);
    if flags & !(INCARNATION | ADDRESS) != 0 {
        return Err(FrameError::Header);
    }
    let name = std::str::from_utf8(reader.bytes(usize::from(length))?).map_err(|_| FrameError::Text)?;
    let worker = name.parse().map_err(|_| FrameError::Name)?;
    let incarnation = if flags & INCARNATION != 0 { Some(SlotIncarnation::new(reader.u64()?)) } else { None };
    let address = if flags & ADDRESS != 0 { Some(read_text(reader)?) } else { None };
    let zone = read_text(reader)?;
    let executors = read_executors(reader)?;
    Ok((SlotId { worker, number }, Peer { executors, zone, incarnation, address }))
}

fn read_text(reader: &mut Reader<'_>) -> Result<String, FrameError> {
    let text = std::str::from_utf8(reader.sized()?).map_err(|_| FrameError::Text)?;
    Ok(text.to_owned())
}

fn read_executors(reader: &mut Reader<'_>) -> Result<BTreeSet<ExecutorId>, FrameError> {
    let count = reader.u32()? as usize;
    let bytes = reader.bytes(count.saturating_mul(4))?;
    let executor = |[f0, f1, l0, l1]: &[u8; 4]| {
        let task = |bytes| TaskId::new(u16::from_le_bytes(bytes));
        ExecutorId { first: task([*f0, *f1]), last: task([*l0, *l1]) }
    };
    let executors: Vec<_> = chunks(bytes).map(executor).collect();
    let apart = executors.windows(2).all(|pair| pair[0].last < pair[1].first);
    if !apart || executors.iter().any(|executor| executor.first > executor.last) {
        return Err(FrameError::Order("executors"));
    }
    Ok(executors.into_iter().collect())
}
