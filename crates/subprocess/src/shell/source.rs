//! The shell spout of a pipeline. The runtime replays its failed rows, so its child gets only acks.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall::{Discovery, Next, RecordBatch, Result, Source, SourceCollector, Split, SplitHandle, SpoutContext};

use super::component::Component;
use super::session::{MessageId, Session, Step, place};
use super::streams::{Streams, record};

const BATCH_ROWS: usize = 512;
const BATCH_BYTES: usize = 1 << 20;

/// The numbers of a batch's records. They only select the tuples to ack: a new child decides by itself where to start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Position {
    start: u64,
    end: u64,
}

pub(super) struct ShellSource {
    component: Arc<Component>,
    task: Option<(Session, Streams)>,
    tasks: usize,
    split: Option<SplitHandle>,
    records: u64,
    /// The tuples to ack, each with the number of its record.
    unacked: VecDeque<(u64, MessageId)>,
}

impl ShellSource {
    pub fn new(component: Arc<Component>) -> Self {
        Self { component, task: None, tasks: 0, split: None, records: 0, unacked: VecDeque::new() }
    }
}

impl Source for ShellSource {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        self.component.streams.iter().flat_map(|stream| &stream.columns).map(|column| column.name.clone()).collect()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let streams = Streams::new(&self.component, place(context), |name| context.stream(name))?;
        (self.task, self.tasks) = (Some((Session::open(&self.component, context)?, streams)), context.tasks());
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<Position>> {
        let split = |task| Split::new(format!("task-{task}"), Position::default()).ordinal(task);
        Ok(Discovery::complete((0..u32::try_from(self.tasks)?).map(split).collect()))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: Position) -> Result {
        (self.split, self.records) = (Some(split), from.end);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> Result<Next> {
        let (Some((session, streams)), Some(split)) = (&mut self.task, self.split) else { return Ok(Next::Wait) };
        let width = self.component.streams.iter().map(|stream| stream.columns.len()).sum();
        let (mut batch, start, mut is_idle) = (RecordBatch::new(width), self.records, false);
        let next = loop {
            if batch.records() >= BATCH_ROWS || batch.bytes() >= BATCH_BYTES {
                break Next::More;
            }
            match session.step(BATCH_ROWS) {
                Step::Emit(emit, id) => {
                    match streams.row(&emit) {
                        Ok(row) => {
                            // The runtime routes the row later, so every subscriber may get it.
                            session.reply(|| row.stream.subscribers.clone().unwrap_or_default());
                            batch.push(row.values);
                        }
                        Err(reason) => {
                            session.reply(Vec::new);
                            let position = id.as_ref().map_or_else(|| self.records.to_string(), |it| it.id.to_string());
                            batch.reject(record(&emit).as_bytes(), position, reason);
                        }
                    }
                    self.unacked.extend(id.map(|id| (self.records, id)));
                    (self.records, is_idle) = (self.records + 1, false);
                }
                Step::Idle => is_idle = true,
                Step::Wait(time) => break Next::WaitFor(time),
                Step::Ended => break Next::Done,
            }
        };
        if self.records > start {
            out.batch(split, Position { start, end: self.records }, batch);
        }
        if !session.is_running() {
            out.behind(split);
        } else if is_idle {
            out.caught_up(split);
        }
        Ok(next)
    }

    fn commit(&mut self, _: SplitHandle, upto: &Position) {
        let Some((session, _)) = &mut self.task else { return };
        let count = self.unacked.partition_point(|(record, _)| *record < upto.end);
        session.ack_all(self.unacked.drain(..count).map(|(_, id)| id));
    }

    fn position_in_batch(&self, _: SplitHandle, end: &Position, records: usize) -> Option<Position> {
        Some(Position { start: end.start, end: end.start + records as u64 })
    }

    fn close(&mut self) {
        self.task.iter_mut().for_each(|(session, _)| session.close());
    }
}
