//! The source of a query's constant rows.

use squall::{Discovery, Next, RecordBatch, Result, Source, SourceCollector, Split, SplitHandle, SpoutContext, Value};

/// Emits its rows once. Its position is the number of rows emitted, so a restored query does not get them again.
pub(crate) struct Constants {
    fields: Vec<String>,
    rows: Vec<Vec<Value>>,
    has_checkpoints: bool,
    assigned: Option<(SplitHandle, usize)>,
}

impl Constants {
    pub fn new(fields: Vec<String>, rows: Vec<Vec<Value>>) -> Self {
        Self { fields, rows, has_checkpoints: false, assigned: None }
    }
}

impl Source for Constants {
    type Position = usize;

    fn fields(&self) -> Vec<String> {
        self.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.has_checkpoints = context.has_checkpoints();
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<usize>> {
        Ok(Discovery::complete(vec![Split::new("values", 0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, position: usize) -> Result {
        // Without checkpoints, a saved position outlives the state that the rows were added to.
        self.assigned = Some((split, if self.has_checkpoints { position } else { 0 }));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, usize>) -> Result<Next> {
        if let Some((split, position)) = self.assigned.take() {
            for (index, row) in self.rows.iter().enumerate().skip(position) {
                let mut batch = RecordBatch::new(self.fields.len());
                batch.push(row.iter().cloned());
                out.batch(split, index + 1, batch);
            }
            out.finished(split);
        }
        Ok(Next::Wait)
    }
}
