//! A partitioned log whose rows become readable at scripted times.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use squall::{
    Discovery, Next, RecordBatch, Result, Source, SourceCollector, Split, SplitHandle, SpoutContext, Timestamp, Value,
};

use crate::common::FIELDS;

/// The rows of a partition, each with the time at which it is stored. The partition ends with its last row.
pub type Partition = Vec<(Timestamp, Vec<Value>)>;

#[derive(Clone)]
pub struct Log {
    partitions: Arc<[Partition]>,
    /// The most rows that one poll takes from a partition.
    batch: usize,
    /// The number of rows that have been handed over.
    pub handed: Arc<AtomicUsize>,
    assigned: Vec<(SplitHandle, usize, usize)>,
}

impl Log {
    pub fn new(partitions: &[Partition], batch: usize) -> Self {
        Self { partitions: partitions.into(), batch, handed: Arc::default(), assigned: Vec::new() }
    }
}

impl Source for Log {
    type Position = usize;

    fn fields(&self) -> Vec<String> {
        FIELDS.map(String::from).into()
    }

    fn open(&mut self, _: &mut SpoutContext<'_>) -> Result {
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<usize>> {
        let numbers = 0..self.partitions.len() as u32;
        Ok(Discovery::complete(numbers.map(|number| Split::new(number.to_string(), 0).ordinal(number)).collect()))
    }

    fn assign(&mut self, split: SplitHandle, id: &str, offset: usize) -> Result {
        self.assigned.push((split, id.parse()?, offset));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, usize>) -> Result<Next> {
        let (now, mut next) = (out.now(), Next::WaitFor(Duration::from_millis(500)));
        for (split, number, offset) in &mut self.assigned {
            let (unread, mut batch) = (&self.partitions[*number][*offset..], RecordBatch::new(FIELDS.len()));
            for (stored, row) in unread.iter().take(self.batch).take_while(|(stored, _)| *stored <= now) {
                batch.arrived_at(*stored);
                batch.push(row.clone());
            }
            *offset += batch.len();
            self.handed.fetch_add(batch.len(), Relaxed);
            match batch.len() {
                0 if unread.is_empty() => out.finished(*split),
                0 => out.caught_up(*split),
                _ => {
                    out.batch(*split, *offset, batch);
                    next = Next::More;
                }
            }
        }
        Ok(next)
    }
}
