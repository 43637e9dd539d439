//! A source of seeded, synthetic rows for examples and tests.

mod compile;
mod options;
mod rules;

use std::sync::Arc;

pub use options::{GeneratedField, GeneratorOptions, Literal};
use squall::{
    Column, Discovery, Next, Source, SourceCollector, SourceSettings, Split, SplitHandle, SpoutContext, SpoutDeclarer,
    Timestamp, TopologyBuilder,
};
use squall_component::source::ReplayedSplit;
use squall_formats::Pushdown;

use self::rules::{Position, Rules};
use crate::connector::{OptionError, SourceConnector};
use crate::facts::{History, Replay, SourceFacts};

const MAX_BATCH: f64 = 1024.0;

impl SourceConnector for GeneratorOptions {
    const TYPE: &'static str = "generator";

    fn facts(&self) -> SourceFacts {
        let is_repeatable = compile::compile(self).is_ok_and(|(rules, _)| !rules.reads_clock());
        let replay = if is_repeatable { Replay::Whole } else { Replay::Never };
        SourceFacts { replay, side_read: Some(&[]), ..SourceFacts::new(History::Rewinds) }
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        compile::compile(self).map(|(_, columns)| columns)
    }

    fn is_bounded(&self) -> bool {
        self.count.is_some()
    }

    fn is_replayable(&self) -> bool {
        true
    }

    fn is_single_task(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        _: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        let (rules, columns) = compile::compile(self).map_err(|mut errors| errors.swap_remove(0))?;
        let (rules, count) = (Arc::new(rules), self.count);
        // A batch holds 10 ms of rows, so that their clock times are fresh when they are emitted.
        let batch_rows = settings.rate.map_or(MAX_BATCH, |rate| (rate / 100.0).clamp(1.0, MAX_BATCH)) as u64;
        Ok(topology.source(id, settings, move || Generator {
            fields: columns.iter().map(|column| column.name.clone()).collect(),
            rules: rules.clone(),
            count,
            batch_rows,
            split: None,
        }))
    }
}

struct Generator {
    fields: Vec<String>,
    rules: Arc<Rules>,
    count: Option<u64>,
    batch_rows: u64,
    split: Option<(SplitHandle, Position)>,
}

impl Source for Generator {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        self.fields.clone()
    }

    fn open(&mut self, _: &mut SpoutContext<'_>) -> squall::Result {
        Ok(())
    }

    fn discover(&mut self) -> squall::Result<Discovery<Position>> {
        Ok(Discovery::complete(vec![Split::new("generator", Position::default()).ordinal(0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: Position) -> squall::Result {
        self.split = Some((split, from));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> squall::Result<Next> {
        let Some((split, position)) = &mut self.split else { return Ok(Next::Wait) };
        let rows = self.count.unwrap_or(u64::MAX).saturating_sub(position.row).min(self.batch_rows);
        if rows > 0 {
            let batch = self.rules.batch(position, rows as usize, out.now());
            out.batch(*split, position.clone(), batch);
        }
        if let Some(count) = self.count {
            out.progress(*split, position.row.min(count), count);
        }
        Ok(if rows > 0 { Next::More } else { Next::Done })
    }

    /// The rows follow from their numbers, so a replay needs no recorded history.
    fn prepare_replay(&mut self, splits: &mut [ReplayedSplit<Position>], _: Option<Timestamp>) -> squall::Result {
        self.batch_rows = MAX_BATCH as u64;

        for split in splits {
            let start = split.start.get_or_insert_default();
            split.records = split.end.row + split.beyond_end - start.row;
        }
        Ok(())
    }
}
