//! Writes batches to disk, on a dedicated thread in production and on a task in simulation.

use std::io;
use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::mpsc as channel;

use super::{Batch, Disk, StorageError};

/// Writes batches to a disk, either on a dedicated thread or in a task.
pub enum Writer {
    /// Writes on a dedicated thread, so that a slow disk delays no tick.
    Thread(Box<dyn Disk>),
    /// Writes on a task of the host's runtime, after a simulated delay. For single-threaded simulations.
    Task(Box<dyn Disk>, Pause),
}

/// Returns the simulated latency of the next write.
pub type Pause = Box<dyn FnMut() -> Duration + Send>;

/// The number of the last durable batch, or a fatal error.
pub(crate) type Written = Result<u64, StorageError>;

type Numbered = (u64, Batch);

/// The ordered queue of batches to write. Raft's limit on uncommitted entries bounds its size.
pub(crate) enum Queue {
    Thread(mpsc::Sender<Numbered>),
    Task(channel::UnboundedSender<Numbered>),
}

impl Writer {
    pub(crate) fn start(self, answers: channel::UnboundedSender<Written>) -> io::Result<Queue> {
        // The writer exits once the host has dropped the queue and all batches are written.
        match self {
            Self::Task(disk, pause) => {
                let (sender, batches) = channel::unbounded_channel();
                tokio::spawn(write_with_delay(disk, pause, batches, answers));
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
    /// Queues a batch. The result arrives on the writer's result channel, where a failed writer has already sent its
    /// error.
    pub(crate) fn write(&mut self, number: u64, batch: Batch) {
        match self {
            Self::Thread(batches) => drop(batches.send((number, batch))),
            Self::Task(batches) => drop(batches.send((number, batch))),
        }
    }
}

fn write_all(mut disk: Box<dyn Disk>, batches: &mpsc::Receiver<Numbered>, answers: &channel::UnboundedSender<Written>) {
    while let Ok(first) = batches.recv() {
        if !write_merged(&mut *disk, first, || batches.try_recv().ok(), answers) {
            return;
        }
    }
}

async fn write_with_delay(
    mut disk: Box<dyn Disk>,
    mut pause: Pause,
    mut batches: channel::UnboundedReceiver<Numbered>,
    answers: channel::UnboundedSender<Written>,
) {
    while let Some(first) = batches.recv().await {
        tokio::time::sleep(pause()).await;
        if !write_merged(&mut *disk, first, || batches.try_recv().ok(), &answers) {
            return;
        }
    }
}

/// Writes a batch and those queued behind it, merging them where possible (group commit). Returns `false` if the writer
/// must stop.
fn write_merged(
    disk: &mut dyn Disk,
    (mut last, mut batch): Numbered,
    mut next: impl FnMut() -> Option<Numbered>,
    answers: &channel::UnboundedSender<Written>,
) -> bool {
    while let Some((number, next)) = next() {
        if can_merge(&batch, &next) {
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
    let is_written = written.is_ok();
    answers.send(written).is_ok() && is_written
}

/// Returns `true` if both batches only append and the second directly follows the first.
fn can_merge(batch: &Batch, next: &Batch) -> bool {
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
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;
    use crate::store::{Entry, HardState};

    /// A disk that records each synced batch.
    #[derive(Clone, Default)]
    struct Syncs(Arc<Mutex<Vec<Batch>>>);

    impl Disk for Syncs {
        fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
            self.0.lock().push(batch.clone());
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

    /// Writes queued batches. Returns the entry indexes of each sync, and the acknowledged batch numbers.
    fn written(batches: Vec<Batch>) -> (Vec<Vec<u64>>, Vec<u64>) {
        let (mut disk, (answers, mut acknowledged)) = (Syncs::default(), channel::unbounded_channel());
        let mut waiting = (1..).zip(batches);
        let first = waiting.next().unwrap();
        assert!(write_merged(&mut disk, first, || waiting.next(), &answers));
        drop(answers);
        let acknowledged = std::iter::from_fn(|| acknowledged.blocking_recv()).map(Result::unwrap).collect();
        let syncs = disk.0.lock();
        assert_eq!(
            syncs.last().unwrap().hard.map(|hard| hard.commit),
            syncs.last().unwrap().entries.last().map(|it| it.index)
        );
        (syncs.iter().map(|batch| batch.entries.iter().map(|it| it.index).collect()).collect(), acknowledged)
    }

    #[test]
    fn queued_appends_share_one_sync() {
        assert_eq!(written((5..=9).map(appended).collect()), (vec![vec![5, 6, 7, 8, 9]], vec![5]));
    }

    #[test]
    fn overwrites_and_compactions_are_not_merged() {
        assert_eq!(written([5, 6, 6, 7].map(appended).to_vec()), (vec![vec![5, 6], vec![6, 7]], vec![2, 4]));
        let cut = Batch { first: Some((3, 1)), ..appended(7) };
        assert_eq!(written(vec![appended(6), cut]), (vec![vec![6], vec![7]], vec![1, 2]));
    }
}
