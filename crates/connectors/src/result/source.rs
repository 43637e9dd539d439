//! The task of the source, which takes batches from its reader's thread.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use squall::{
    CHANGE, Discovery, HealthReporter, Next, RecordBatch, Result, Source, SourceCollector, Split, SplitHandle,
    SpoutContext, SpoutWaker,
};
use tokio::sync::mpsc::{self, error::TryRecvError};

use super::plan::Plan;
use super::reader::Reader;
use super::steps::{Chunk, Positions, Steps};
use crate::io_thread::IoThread;

/// The batches that may wait for the task.
const QUEUE: usize = 8;

/// The thread comes first, so that it stops before its channel closes.
type Running = (IoThread, SplitHandle, mpsc::Receiver<Result<Chunk, String>>);

pub(super) struct ResultSource {
    plan: Arc<Plan>,
    /// The names of the rows' fields.
    fields: Vec<String>,
    task: Option<(HealthReporter, SpoutWaker)>,
    reader: Option<Running>,
}

impl ResultSource {
    /// Creates a source. `names` are the fields of the first table.
    pub fn new(plan: Arc<Plan>, names: &[String]) -> Self {
        let mut fields = names.to_vec();
        if plan.tables.len() > 1 {
            fields = (1..=plan.columns()).map(|it| format!("column{it}")).chain(["squall.spout".to_owned()]).collect();
        }
        fields.push(CHANGE.to_owned());
        Self { plan, fields, task: None, reader: None }
    }
}

impl Source for ResultSource {
    type Position = Positions;

    fn fields(&self) -> Vec<String> {
        self.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        if let Some(topology) = context.topology() {
            self.plan = Arc::new(self.plan.within(topology));
        }
        self.task = Some((context.health(), context.waker()));
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<Positions>> {
        Ok(Discovery::complete(vec![Split::new("changes", Positions::new())]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, mut from: Positions) -> Result {
        let (health, waker) = self.task.clone().ok_or("the source is not open")?;
        health.begin_opening();
        let (sender, chunks) = mpsc::channel(QUEUE);

        let saved = from.len();
        from.retain(|fingerprint, _| self.plan.tables.iter().any(|table| table.fingerprint() == *fingerprint));
        if from.len() < saved {
            // A removed source has lost its rows, so the next checkpoint must not claim them even if nothing is read.
            let chunk = (RecordBatch::new(self.fields.len()), from.clone());
            sender.try_send(Ok(chunk)).map_err(|_| "the queue has no room")?;
        }

        let plan = Arc::clone(&self.plan);
        let steps = Steps::new(Arc::clone(&plan), from);
        // Readers begin with different masters.
        let turn = usize::from(RandomState::new().hash_one(()) as u8);
        let reader = Reader { plan, steps, health, waker, chunks: sender, turn };

        let thread = IoThread::spawn("result", async |stop| {
            tokio::select! {
                () = reader.run() => {}
                _ = stop => {}
            }
        })?;
        self.reader = Some((thread, split, chunks));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Positions>) -> Result<Next> {
        let Some((_, split, chunks)) = &mut self.reader else { return Ok(Next::Wait) };
        while out.has_capacity() {
            match chunks.try_recv() {
                Ok(chunk) => {
                    let (batch, positions) = chunk?;
                    out.batch(*split, positions, batch);
                }
                Err(TryRecvError::Empty) => return Ok(Next::Wait),
                Err(TryRecvError::Disconnected) => return Err("the thread that reads the results has ended".into()),
            }
        }
        Ok(Next::More)
    }

    fn close(&mut self) {
        self.reader = None;
    }
}
