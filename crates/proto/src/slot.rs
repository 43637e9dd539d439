//! Conventions that a worker daemon and its slots share besides their [messages](crate::internal): file names,
//! environment variables and the wire form of a placement.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use squall_types::TaskId;
use squall_types::cluster::{
    AssignmentVersion, Change, ExecutorId, IllegalName, Peer, Placement, SlotId, SlotIncarnation, Step,
};

use crate::internal;

/// The protocol level of this build.
pub const LEVEL: u32 = 6;

/// The level of the previous release. A worker, and a program that takes checkpoints, need at least this one.
pub const OLDEST_LEVEL: u32 = 6;

/// The maximum number of cell requests that a slot has in flight.
pub const MAX_CELL_REQUESTS: usize = 8;

/// The environment variable with the path of a slot's private folder. A program runs as a slot if it is set.
pub const VARIABLE: &str = "SQUALL_SLOT";

/// The socket in a slot's folder on which the slot listens for its daemon.
pub const SOCKET: &str = "socket";

/// The file that a slot's process keeps locked until it exits.
pub const LOCK: &str = "lock";

/// The working directory of a slot's process, inside its folder.
pub const WORK: &str = "work";

/// The folder of state files, in the slot's folder. It outlives a process that crashes, until another topology runs there.
pub const STATE: &str = "state";

/// The log of a slot's standard output.
pub const STDOUT: &str = "stdout.log";

/// The log of a slot's standard error.
pub const STDERR: &str = "stderr.log";

/// The log that every role may read. It has only Squall's own messages, without the values of rows.
pub const PUBLIC_LOG: &str = "public.log";

/// All logs of a slot.
pub const LOGS: [&str; 3] = [STDOUT, STDERR, PUBLIC_LOG];

/// Returns the path of a log's time index, which records the log's length at various times.
///
/// Each entry is a time in Unix milliseconds and a length in bytes, as two little-endian `u64`s. Both increase.
pub fn times_of(log: &Path) -> PathBuf {
    log.with_added_extension("times")
}

/// Returns the path of a log after it has been rotated `number` times.
pub fn earlier(log: &Path, number: u32) -> PathBuf {
    log.with_added_extension(number.to_string())
}

/// Returns the steps that rotate a log and its time index, keeping `kept` older files: the log becomes `NAME.1`, that
/// becomes `NAME.2`, and so on.
///
/// Perform the steps in order. Each renames the first path to the second, or deletes it if there is no second. Skip
/// files that do not exist.
///
/// A slot rotates its logs while it runs, because its daemon may be down. The daemon also rotates them before it starts
/// a slot, because a program may exit before its first check.
pub fn rotation(log: &Path, kept: u32) -> Vec<(PathBuf, Option<PathBuf>)> {
    let name = |number: u32| if number == 0 { log.to_owned() } else { earlier(log, number) };
    let up = (0..kept).rev().flat_map(|number| {
        let (from, to) = (name(number), name(number + 1));
        let (times, later) = (times_of(&from), times_of(&to));
        [(from, Some(to)), (later.clone(), None), (times, Some(later))]
    });
    let end = (kept == 0).then(|| [(log.to_owned(), None), (times_of(log), None)]);
    up.chain(end.into_iter().flatten()).collect()
}

/// The gRPC metadata key in which a leader presents the ticket that it has issued to a worker.
pub const TICKET: &str = "squall-ticket";

/// A placement can't be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// A worker's name is invalid.
    #[error("invalid worker name in a slot ID")]
    Name(#[source] IllegalName),
    /// A number is out of range.
    #[error("invalid slot or task number {0}")]
    Number(u32),
}

impl From<&Placement> for internal::Placement {
    fn from(placement: &Placement) -> Self {
        let slot = |(slot, peer): (&SlotId, &Peer)| internal::PlacedSlot {
            worker: slot.worker.to_string(),
            number: slot.number.into(),
            zone: peer.zone.clone(),
            executors: peer.executors.iter().map(executor).collect(),
            incarnation: peer.incarnation.map_or(0, SlotIncarnation::get),
            address: peer.address.clone().unwrap_or_default(),
            others: placement.others(slot).map(executor).collect(),
        };
        let step = match placement.step() {
            None => internal::Step::Unspecified,
            Some(Step::Prepare) => internal::Step::Prepare,
            Some(Step::Switch) => internal::Step::Switch,
        };
        Self {
            version: placement.version.get(),
            slots: placement.slots.iter().map(slot).collect(),
            parallelism: placement.parallelism.clone(),
            step: step.into(),
            other_parallelism: placement.change.as_ref().map_or_default(|change| change.parallelism.clone()),
        }
    }
}

fn executor(executor: &ExecutorId) -> internal::PlacedExecutor {
    internal::PlacedExecutor { first_task: executor.first.get().into(), last_task: executor.last.get().into() }
}

impl TryFrom<internal::Placement> for Placement {
    type Error = Unreadable;

    fn try_from(placement: internal::Placement) -> Result<Self, Unreadable> {
        let step = match placement.step() {
            internal::Step::Unspecified => None,
            internal::Step::Prepare => Some(Step::Prepare),
            internal::Step::Switch => Some(Step::Switch),
        };
        let (mut slots, mut others) = (BTreeMap::new(), BTreeMap::new());
        for placed in placement.slots {
            let (slot, peer, other) = self::peer(placed)?;
            if !other.is_empty() {
                others.insert(slot.clone(), other);
            }
            slots.insert(slot, peer);
        }
        let change = step.map(|step| Change { step, others, parallelism: placement.other_parallelism });
        let version = AssignmentVersion::new(placement.version);
        Ok(Self { version, slots, parallelism: placement.parallelism, change })
    }
}

fn executors(placed: &[internal::PlacedExecutor]) -> Result<BTreeSet<ExecutorId>, Unreadable> {
    let executors = placed.iter().map(|it| {
        Ok(ExecutorId { first: TaskId::new(small(it.first_task)?), last: TaskId::new(small(it.last_task)?) })
    });
    executors.collect()
}

fn peer(placed: internal::PlacedSlot) -> Result<(SlotId, Peer, BTreeSet<ExecutorId>), Unreadable> {
    let worker = placed.worker.parse().map_err(Unreadable::Name)?;
    let peer = Peer {
        executors: executors(&placed.executors)?,
        zone: placed.zone,
        incarnation: Some(placed.incarnation).filter(|it| *it > 0).map(SlotIncarnation::new),
        address: Some(placed.address).filter(|it| !it.is_empty()),
    };
    Ok((SlotId { worker, number: small(placed.number)? }, peer, executors(&placed.others)?))
}

fn small(number: u32) -> Result<u16, Unreadable> {
    u16::try_from(number).map_err(|_| Unreadable::Number(number))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn peers() -> impl Strategy<Value = Placement> {
        let executor = (1_u16..100, 0_u16..9)
            .prop_map(|(first, more)| ExecutorId { first: TaskId::new(first), last: TaskId::new(first + more) });
        let peer = (
            prop::collection::btree_set(executor, 0..4),
            "[a-z]{0,5}",
            prop::option::of((1_u64..9).prop_map(SlotIncarnation::new)),
            prop::option::of("[a-z]{1,5}:[0-9]{1,4}"),
        );
        let peer =
            peer.prop_map(|(executors, zone, incarnation, address)| Peer { executors, zone, incarnation, address });
        let slot =
            ("[a-z]{1,9}", 0_u16..9).prop_map(|(worker, number)| SlotId { worker: worker.parse().unwrap(), number });
        let slots = prop::collection::btree_map(slot, peer, 0..5);
        let step = prop::option::of(prop_oneof![Just(Step::Prepare), Just(Step::Switch)]);
        let numbers = || prop::collection::vec(1..9_u32, 0..3);
        (0_u64..99, slots, step, numbers(), numbers()).prop_map(|(version, slots, step, parallelism, other)| {
            // On the other side of the change, the slots swap their executors.
            let turned = slots.keys().cloned().zip(slots.values().rev().map(|peer: &Peer| peer.executors.clone()));
            let others = turned.filter(|(_, executors)| !executors.is_empty()).collect();
            let change = step.map(|step| Change { step, others, parallelism: other });
            Placement { version: AssignmentVersion::new(version), slots, parallelism, change }
        })
    }

    proptest! {
        #[test]
        fn a_placement_comes_through_as_it_was(placement in peers()) {
            prop_assert_eq!(Placement::try_from(internal::Placement::from(&placement)), Ok(placement));
        }
    }

    #[test]
    fn earlier_files_move_up_with_their_moments_and_the_last_is_gone() {
        let mut files = BTreeMap::new();
        let rotate = |files: &mut BTreeMap<PathBuf, String>, kept| {
            for (from, to) in rotation(Path::new("log"), kept) {
                let file = files.remove(&from);
                files.extend(to.zip(file));
            }
        };
        for round in 0..5 {
            files.insert("log".into(), format!("{round}"));
            if round != 3 {
                files.insert("log.times".into(), format!("t{round}"));
            }
            rotate(&mut files, 2);
        }
        let all = |files: &BTreeMap<PathBuf, String>| {
            let file = |(path, text): (&PathBuf, &String)| format!("{} {text}", path.display());
            files.iter().map(file).collect::<Vec<_>>()
        };
        assert_eq!(all(&files), ["log.1 4", "log.1.times t4", "log.2 3"]);
        files.insert("log".into(), "x".to_owned());
        files.insert("log.times".into(), "tx".to_owned());
        rotate(&mut files, 0);
        assert_eq!(all(&files), ["log.1 4", "log.1.times t4", "log.2 3"]);
    }

    #[test]
    fn an_invalid_placement_is_refused() {
        let placed = |worker: &str, number| internal::PlacedSlot {
            worker: worker.to_owned(),
            number,
            ..internal::PlacedSlot::default()
        };
        for slot in [placed("a b", 0), placed("", 0), placed("a", 70_000)] {
            let placement = internal::Placement { version: 1, slots: vec![slot], ..Default::default() };
            assert!(Placement::try_from(placement).is_err());
        }
    }
}
