//! Writes batches to disk, on a dedicated thread in production and on a task in simulation.

use std::io;
use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::mpsc as channel;

use super::{Batch, Disk, StorageError};

/// A disk, and who waits for it.
pub enum Writer {
    /// A thread of its own waits, so that a slow disk delays no tick.
    Thread(Box<dyn Disk>),
    /// A task of the host's own runtime waits, before each write for as long as it is told: what a simulation on one thread wants.
    Task(Box<dyn Disk>, Pause),
}

/// How long the next write takes.
pub type Pause = Box<dyn FnMut() -> Duration + Send>;

/// Batches up to this number are durable; or none will be any more.
pub(crate) type Written = Result<u64, StorageError>;

type Numbered = (u64, Batch);

/// Where batches go, in order. What is in it is bounded by what Raft lets be uncommitted.
pub(crate) enum Queue {
    Thread(mpsc::Sender<Numbered>),
    Task(channel::UnboundedSender<Numbered>),
}

impl Writer {
    pub(crate) fn start(self, answers: channel::UnboundedSender<Written>) -> io::Result<Queue> {
        // Thread and task end by themselves once the host has dropped its sender and all is written.
        match self {
            Self::Task(disk, pause) => {
                let (sender, batches) = channel::unbounded_channel();
                tokio::spawn(write_in_time(disk, pause, batches, answers));
                Ok(Queue::Task(sender))
            }
            Self::Thread(disk) => {
                let (sender, batches) = mpsc::channel();
                std::thread::Builder::new()
                    .name("squall-log".to_owned())
                    .spawn(move || write_all(disk, &batches, &answers))?;
                Ok(Queue::Thread(sender))
            }
        }
    }
}

impl Queue {
    /// Whoever waits for the number is told by the channel, also if it fails. A writer that is gone has said why.
    pub(crate) fn write(&mut self, number: u64, batch: Batch) {
        match self {
            Self::Thread(batches) => drop(batches.send((number, batch))),
            Self::Task(batches) => drop(batches.send((number, batch))),
        }
    }
}

fn write_all(mut disk: Box<dyn Disk>, batches: &mpsc::Receiver<Numbered>, answers: &channel::UnboundedSender<Written>) {
    while let Ok(first) = batches.recv() {
        if !write_together(&mut *disk, first, || batches.try_recv().ok(), answers) {
            return;
        }
    }
}

async fn write_in_time(
    mut disk: Box<dyn Disk>,
    mut pause: Pause,
    mut batches: channel::UnboundedReceiver<Numbered>,
    answers: channel::UnboundedSender<Written>,
) {
    while let Some(first) = batches.recv().await {
        tokio::time::sleep(pause()).await;
        if !write_together(&mut *disk, first, || batches.try_recv().ok(), &answers) {
            return;
        }
    }
}

/// Writes a batch, and in the same transaction what has come meanwhile, as far as it can be joined. Whether to go on.
fn write_together(
    disk: &mut dyn Disk,
    (mut last, mut batch): Numbered,
    mut next: impl FnMut() -> Option<Numbered>,
    answers: &channel::UnboundedSender<Written>,
) -> bool {
    while let Some((number, next)) = next() {
        if joins(&batch, &next) {
            batch.hard = next.hard.or(batch.hard);
            batch.entries.extend(next.entries);
        } else {
            if !written(disk, last, &batch, answers) {
                return false;
            }
            batch = next;
        }
        last = number;
    }
    written(disk, last, &batch, answers)
}

fn written(disk: &mut dyn Disk, number: u64, batch: &Batch, answers: &channel::UnboundedSender<Written>) -> bool {
    let written = disk.write(batch).map(|()| number);
    let go_on = written.is_ok();
    answers.send(written).is_ok() && go_on
}

/// Whether two batches only append, the second right behind the first, so that they can be one.
fn joins(batch: &Batch, next: &Batch) -> bool {
    let plain =
        |batch: &Batch| batch.snapshot.is_none() && batch.first.is_none() && !batch.clear && batch.identity.is_none();
    let follows = match (batch.entries.last(), next.entries.first()) {
        (Some(last), Some(first)) => first.index == last.index + 1,
        _ => true,
    };
    plain(batch) && plain(next) && follows
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::store::{Entry, HardState};

    /// What was written, sync by sync.
    #[derive(Clone, Default)]
    struct Syncs(Arc<Mutex<Vec<Batch>>>);

    impl Disk for Syncs {
        fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
            self.0.lock().unwrap().push(batch.clone());
            Ok(())
        }
    }

    fn appended(index: u64) -> Batch {
        let entry = Entry { index, term: 1, kind: 0, data: vec![], context: vec![] };
        Batch {
            entries: vec![entry],
            hard: Some(HardState { commit: index, ..HardState::default() }),
            ..Batch::default()
        }
    }

    /// What becomes of batches that wait together: the indexes of each sync's entries, and the numbers that are told.
    fn written(batches: Vec<Batch>) -> (Vec<Vec<u64>>, Vec<u64>) {
        let (mut disk, (answers, mut told)) = (Syncs::default(), channel::unbounded_channel());
        let mut waiting = (1..).zip(batches);
        let first = waiting.next().unwrap();
        assert!(write_together(&mut disk, first, || waiting.next(), &answers));
        drop(answers);
        let told = std::iter::from_fn(|| told.blocking_recv()).map(Result::unwrap).collect();
        let syncs = disk.0.lock().unwrap();
        assert_eq!(
            syncs.last().unwrap().hard.map(|hard| hard.commit),
            syncs.last().unwrap().entries.last().map(|it| it.index)
        );
        (syncs.iter().map(|batch| batch.entries.iter().map(|it| it.index).collect()).collect(), told)
    }

    #[test]
    fn what_waits_together_is_written_with_one_sync() {
        assert_eq!(written((5..=9).map(appended).collect()), (vec![vec![5, 6, 7, 8, 9]], vec![5]));
    }

    #[test]
    fn what_takes_the_place_of_entries_before_it_is_written_behind_them() {
        assert_eq!(written([5, 6, 6, 7].map(appended).to_vec()), (vec![vec![5, 6], vec![6, 7]], vec![2, 4]));
        let cut = Batch { first: Some((3, 1)), ..appended(7) };
        assert_eq!(written(vec![appended(6), cut]), (vec![vec![6], vec![7]], vec![1, 2]));
    }
}
