//! Holds back the rows of a sink without transactions until their checkpoint is durable.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall_types::topology::Fields;
pub use squall_types::topology::settings::WRITE_AFTER_CHECKPOINT;
use squall_types::{ComponentId, Schema, StreamId, Value};

use super::{Batching, CommitId, CompleteResult, Rejects, Rows, Sink, SinkError, StagedParts};
use crate::api::Result;
use crate::output::OnError;

/// The setting that makes a sink without transactions write rows only after their checkpoint is durable.
///
/// A rollback then never discards a row that was written. The rows of the last checkpoint can still be written twice.
pub const DEFER_SETTING: &str = WRITE_AFTER_CHECKPOINT.key();

/// Rows of one stream that the inner sink takes in one batch. Checkpoints store this type.
#[derive(Serialize, Deserialize)]
pub(super) struct Part {
    component: String,
    stream: String,
    fields: Vec<String>,
    rows: usize,
    values: Vec<Value>,
}

/// The next call for the part that is being committed. A commit that failed continues from there.
enum Next<T> {
    Write,
    Stage,
    Commit(T),
}

/// Makes the rows themselves the staged output, and passes them to the inner sink on commit.
pub(super) struct Deferred<S: Sink> {
    inner: S,
    on_error: OnError,
    parts: Vec<Part>,
    /// The size of the last part.
    bytes: usize,
    /// The number of parts of the current commit that are done.
    done: usize,
    /// The number of [`StagedParts`] of the current commit that are done.
    committed: usize,
    next: Next<S::Staged>,
    rejects: Rejects,
}

impl<S: Sink> Deferred<S> {
    pub fn new(inner: S, on_error: OnError) -> Self {
        Self {
            inner,
            on_error,
            parts: Vec::new(),
            bytes: 0,
            done: 0,
            committed: 0,
            next: Next::Write,
            rejects: Rejects::default(),
        }
    }

    /// Returns `true` if a row is rejected and no later row may be written.
    fn has_failed(&self) -> bool {
        self.on_error == OnError::Fail && !self.rejects.is_empty()
    }

    /// Takes one part through the inner sink. `rejects` keeps only the rows of a call that fails.
    async fn commit_part(&mut self, part: &Part, rejects: &mut Rejects) -> Result<(), SinkError> {
        loop {
            match &self.next {
                Next::Write => {
                    let (component, stream) = (ComponentId::new(&*part.component), StreamId::new(&*part.stream));
                    let schema = Schema::new(component, stream, Fields::new(&part.fields));
                    let rows = Rows { schema: &schema, values: &part.values, len: part.rows };
                    self.inner.write(rows, rejects).await?;
                    self.next = Next::Stage;
                }
                Next::Stage => self.next = Next::Commit(self.inner.stage().await?),
                Next::Commit(staged) => {
                    self.inner.commit(None, staged, rejects).await?;
                    self.next = Next::Write;
                }
            }
            self.rejects.0.append(&mut rejects.0);
            if matches!(self.next, Next::Write) || self.has_failed() {
                return Ok(());
            }
        }
    }
}

impl<S: Sink> Sink for Deferred<S> {
    type Staged = Vec<Part>;

    fn batching(&self) -> Batching {
        self.inner.batching()
    }

    fn is_transactional(&self) -> bool {
        true
    }

    fn commit_due_in(&self) -> Option<Duration> {
        None
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        self.inner.open().await
    }

    async fn write(&mut self, rows: Rows<'_>, _: &mut Rejects) -> Result<(), SinkError> {
        let (limits, schema) = (self.inner.batching(), rows.schema);
        let (component, stream) = (schema.component().as_str(), schema.stream().as_str());
        let has_room = |part: &Part| {
            (part.component == component && part.stream == stream)
                && part.rows + rows.len <= limits.max_rows
                && self.bytes < limits.max_bytes
        };
        if !self.parts.last().is_some_and(has_room) {
            let fields = schema.fields().iter().map(str::to_owned).collect();
            let (component, stream) = (component.to_owned(), stream.to_owned());
            self.parts.push(Part { component, stream, fields, rows: 0, values: Vec::new() });
            self.bytes = 0;
        }
        if let Some(part) = self.parts.last_mut() {
            part.rows += rows.len;
            part.values.extend_from_slice(rows.values);
        }
        self.bytes += rows.values.iter().map(|value| size_of::<Value>() + value.payload_bytes()).sum::<usize>();
        Ok(())
    }

    async fn stage(&mut self) -> Result<Vec<Part>, SinkError> {
        Ok(std::mem::take(&mut self.parts))
    }

    async fn commit(&mut self, _: Option<CommitId>, parts: &Vec<Part>, rejects: &mut Rejects) -> Result<(), SinkError> {
        while !self.has_failed()
            && let Some(part) = parts.get(self.done)
        {
            self.commit_part(part, rejects).await?;
            self.done += 1;
        }
        self.done = 0;
        rejects.0.append(&mut self.rejects.0);
        Ok(())
    }

    fn stages_in_parts(&self) -> bool {
        true
    }

    async fn commit_parts(
        &mut self,
        _: CommitId,
        staged: &mut StagedParts<Vec<Part>>,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        while !self.has_failed()
            && let Some(parts) = staged.get(self.committed).await?
        {
            self.commit(None, parts, rejects).await?;
            // The rejects of a failed call are discarded, so they stay in `self` until the end.
            self.rejects = std::mem::take(rejects);
            self.committed += 1;
        }
        self.committed = 0;
        rejects.0.append(&mut self.rejects.0);
        Ok(())
    }

    fn expect_complete(&mut self, result: CompleteResult) {
        self.inner.expect_complete(result);
    }

    fn target_identity(&self) -> Option<String> {
        self.inner.target_identity()
    }

    async fn stale_keys(&mut self) -> Result<u64, SinkError> {
        self.inner.stale_keys().await
    }

    async fn finish(&mut self) -> Result<(), SinkError> {
        self.inner.finish().await
    }

    async fn close(&mut self) -> Result<(), SinkError> {
        self.inner.close().await
    }
}
