//! Repeats a request for a source's rows if the pipeline has deleted a file of its checkpoint.

use std::time::Duration;

use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::sources::{LoadError, SourceTable};

/// The most checkpoints that one request tries, and its wait for the next one.
const MAX_ATTEMPTS: usize = 5;
const NEXT_CHECKPOINT_WAIT: Duration = Duration::from_secs(2);

/// Decides whether a request starts again with a newer checkpoint.
#[derive(Default)]
pub(crate) struct Attempts(usize);

impl Attempts {
    /// Waits until the server has a newer checkpoint than that of `source`. Fails if another attempt is of no use.
    pub async fn wait_for_next(&mut self, catalog: &Catalog, source: &SourceTable, error: LoadError) -> Result<()> {
        let error = match error {
            LoadError::Refused(error) => return Err(error),
            LoadError::Store(error) => error,
        };

        self.0 += 1;
        if self.0 < MAX_ATTEMPTS && catalog.moves_on(&source.pipeline, source.position, NEXT_CHECKPOINT_WAIT).await {
            return Ok(());
        }
        Err(Error::failed(format!("it cannot load the rows of `{}`: {error}", source.name())))
    }
}
