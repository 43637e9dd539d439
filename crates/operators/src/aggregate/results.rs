//! Emits the results of groups, as upserts and as changes.

use squall::{BoltContext, Collector, Result, Value, ValueState};
use squall_sql::physical::Emit;

use super::changed::{Change, Changed};
use super::group::{Group, Shape};
use crate::changes::{Output, Pace};
use crate::values::is_identical;

/// The output of an aggregate. To change a group's result, call [`begin`](Self::begin), fill in `change`, and call
/// [`finish`](Self::finish).
pub(super) struct Results {
    pub output: Output,
    /// The current group's result before and after its update.
    pub change: Change,
    emit: Emit,
    pace: Pace,
    /// Set unless each change is emitted at once.
    changed: Option<Changed>,
    /// Whether the current group needs both its results.
    is_first: bool,
}

impl Results {
    pub fn new(output: Output, emit: Emit, context: &BoltContext<'_>) -> Self {
        let node = output.node();
        // Rows that only append keep their timing.
        let can_wait = emit != Emit::AtEnd && !node.output.is_append();
        let pace = if can_wait { Pace::of(output.transformer.setup(), context) } else { Pace::EachFlush };
        let collects = if emit == Emit::EachRow { node.has_change_stream } else { pace == Pace::EachCheckpoint };

        let changed = collects.then(Changed::default);
        Self { output, change: Change::default(), emit, pace, changed, is_first: false }
    }

    /// Begins a change of the result of a key in the current key group.
    #[inline]
    pub fn begin(&mut self, key: &[Value], out: &Collector<'_>) {
        self.change.old.clear();
        self.change.new.clear();

        self.is_first = match &mut self.changed {
            Some(changed) => changed.mark(out.key_group(), key),
            None => self.emit == Emit::EachCheckpoint,
        };
    }

    /// Returns `true` if the current change needs the group's previous result, for its removal.
    pub fn needs_old(&self) -> bool {
        self.is_first
    }

    /// Returns `true` if the current change needs the group's new result.
    pub fn needs_new(&self) -> bool {
        self.is_first || self.emit == Emit::EachRow
    }

    /// Emits or rejects the new result as an upsert.
    #[inline]
    pub fn emit_upsert(&mut self, out: &mut Collector<'_>) {
        let new = &self.change.new;
        let transformer = &mut self.output.transformer;

        match new.error {
            Some(error) => transformer.reject(&new.row, &error.to_string(), out),
            None if new.row.is_empty() => {}
            None => transformer.emit(&new.row, out),
        }
    }

    /// Passes the change to the readers of changes, now or later.
    #[inline]
    pub fn finish(&mut self, key: &[Value], out: &mut Collector<'_>) {
        match &mut self.changed {
            Some(changed) if self.is_first => changed.record(&mut self.change),
            None if self.emit != Emit::EachRow => emit_change(&mut self.output, key, &self.change, out),
            _ => {}
        }
    }

    /// Passes on the first result of a group.
    pub fn emit_new(&mut self, shape: &Shape, key: &[Value], group: &Group, out: &mut Collector<'_>) {
        self.begin(key, out);
        self.change.new.compute(shape, key, group);
        self.finish(key, out);
    }

    /// Returns `true` if the collected changes must be emitted now.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.changed.as_ref().is_some_and(Changed::is_full)
    }

    /// Returns `true` if the current flush must emit the collected changes.
    pub fn is_due(&self, out: &Collector<'_>) -> bool {
        self.pace.is_due(out)
    }

    /// Emits the collected changes. It changes the current key group.
    pub fn emit_changed(&mut self, shape: &Shape, groups: ValueState<Group>, out: &mut Collector<'_>) -> Result {
        let Some(changed) = &mut self.changed else { return Ok(()) };

        changed.drain(|key, change, outdated| {
            if let Some(key_group) = outdated {
                out.set_key_group(key_group);
                match groups.get(out, key)? {
                    Some(group) => change.new.compute(shape, key, group),
                    None => change.new.clear(),
                }
            }

            if self.emit == Emit::EachRow {
                emit_valid_change(&mut self.output, change, out);
            } else {
                emit_change(&mut self.output, key, change, out);
            }
            Ok(())
        })
    }
}

/// Emits a change, and records the results that fail.
#[inline]
fn emit_change(output: &mut Output, key: &[Value], Change { old, new }: &Change, out: &mut Collector<'_>) {
    if old.error == new.error && is_identical(&old.row, &new.row) {
        return;
    }

    for (outcome, weight) in [(old, -1), (new, 1)] {
        match outcome.error {
            Some(error) => output.fail(key, weight, error.to_string()),
            None if outcome.row.is_empty() => {}
            None => output.emit(&outcome.row, weight, out),
        }
    }

    // No component reads these upserts, but a tap shows them. The change above has reported any failure.
    if output.node().output.is_upsert() && !new.valid_row().is_empty() {
        let _ = output.transformer.run(&new.row, |row| {
            out.emit(row);
            Ok(())
        });
    }
}

/// Emits a change without the results that fail, which the stream of upserts has rejected.
fn emit_valid_change(output: &mut Output, Change { old, new }: &Change, out: &mut Collector<'_>) {
    if is_identical(old.valid_row(), new.valid_row()) {
        return;
    }

    for (row, weight) in [(old.valid_row(), -1), (new.valid_row(), 1)] {
        if !row.is_empty() {
            output.emit_if_valid(row, weight, out);
        }
    }
}
