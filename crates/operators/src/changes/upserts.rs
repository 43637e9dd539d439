//! Turns the upserts and deletions of a source into changes with weights.
//!
//! A source often knows only the key of a deleted row and the new values of an updated one. A keyed bolt therefore
//! stores each key's row, so that it can retract it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use squall::metrics::Counter;
use squall::{
    BoltContext, BoltDeclarer, CHANGE, Change, Collector, Declarer, KeyGroup, OnError, Result, StreamHandle,
    TopologyBuilder, Tuple, Value, ValueState, Work,
};
use squall_component::api::rebuild;
use squall_sql::physical::{VERSION_COLUMNS, VERSIONS};
use squall_state::{Changed, Scope as _};

use super::drain::Drain;
use super::held::{Held, Stored};
use super::unmatched::Unmatched;
use super::versions::Versions;
use super::{CHANGES, with_weight};
use crate::builtin::{self, Builtin};
use crate::topology::size;
use crate::values::{Values, WithLast};

const NOT_A_CHANGE: &str = "the last field of an updating source must be a change";

/// A table that a source follows.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UpsertTable {
    /// The ID of the bolt that emits the table's changes.
    pub id: String,
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The positions of the key columns. Without any, the table can hold equal rows.
    pub key: Vec<usize>,
    /// The handling of rows with invalid values.
    pub on_error: OnError,
    /// Whether the source reports [`Change::Move`], so that the table's bolt must have one task.
    pub is_single_task: bool,
    /// The timestamp column from which each row is valid. The bolt then also emits the stream [`VERSIONS`], which needs
    /// a key. Set [`version_time`](squall_sql::StreamSchema::version_time) to the same column.
    pub version_time: Option<usize>,
    /// Whether the bolt has the counter `table_records`, because the source's own counter covers several tables.
    pub counts_records: bool,
}

impl UpsertTable {
    /// Describes a table whose invalid rows are rejected.
    pub fn new(id: impl Into<String>, columns: Vec<String>, key: Vec<usize>) -> Self {
        Self {
            id: id.into(),
            columns,
            key,
            on_error: OnError::default(),
            is_single_task: false,
            counts_records: false,
            version_time: None,
        }
    }

    /// Returns the columns by which rows are stored.
    fn identity(&self) -> Vec<usize> {
        if self.key.is_empty() { (0..self.columns.len()).collect() } else { self.key.clone() }
    }
}

/// Adds the bolt `id`, which divides the rows of `source` among its tables. Then call [`add_upserts`] for each table.
///
/// Each row of the source has a table's columns and ends with [`CHANGE`]. With several tables, the columns are padded
/// to the widest table's, and followed by the table's index.
pub fn add_upsert_router(builder: &mut TopologyBuilder, id: &str, source: &str, tables: &[UpsertTable]) {
    let (parallelism, tasks) = size(builder, &[(source.to_owned(), "default".to_owned())], None);
    let routes = Routes { tables: tables.to_vec(), groups: builder.topology().key_groups };
    let bolt = builtin::add::<Router>(builder, id, routes);

    // A shuffle would reorder the changes of a key if a rebalance separated the router from its source.
    let _ = bolt.parallelism(parallelism).tasks(tasks).custom(source, crate::Pinned::default);
}

/// Adds the bolt that stores a table of the given [router](add_upsert_router), and emits the stream [`CHANGES`].
///
/// It must have a single task if the source reports [`Change::Move`].
pub fn add_upserts<'a>(builder: &'a mut TopologyBuilder, router: &str, table: &UpsertTable) -> BoltDeclarer<'a> {
    let key: Vec<_> = table.identity().into_iter().map(|column| table.columns[column].as_str()).collect();
    builtin::add::<UpsertBolt>(builder, &table.id, table.clone()).fields((router, table.id.as_str()), key)
}

struct Routes {
    tables: Vec<UpsertTable>,
    /// The topology's number of key groups.
    groups: u16,
}

struct Router {
    tables: Vec<UpsertTable>,
    groups: u16,
    /// By table.
    streams: Vec<StreamHandle>,
}

impl Builtin for Router {
    type Spec = Routes;

    fn declare(routes: &Routes, streams: &mut Declarer) {
        for table in &routes.tables {
            streams.stream(&table.id, table.columns.iter().map(String::as_str).chain([CHANGE]));
        }
    }

    fn open(routes: &Arc<Routes>, context: &mut BoltContext<'_>) -> Result<Self> {
        let streams = routes.tables.iter().map(|table| context.stream(&table.id)).collect::<Result<_, _>>()?;
        Ok(Self { tables: routes.tables.clone(), groups: routes.groups, streams })
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (row, index, change) = match tuple.values() {
            [row @ .., change] if self.tables.len() == 1 => (row, 0, change),
            [row @ .., Value::Int(index), change] => (row, *index as usize, change),
            _ => return Err(NOT_A_CHANGE.into()),
        };
        let (table, stream) = self.tables.get(index).zip(self.streams.get(index)).ok_or("unknown table")?;
        let row = row.get(..table.columns.len()).ok_or("the row has fewer values than its table has columns")?;
        if Change::from_value(change) != Some(Change::Truncate) {
            out.emit_on(*stream, WithLast(row, change.clone()));
            return Ok(());
        }
        // Each key group is emptied by a row of its own. This reaches every task, and keeps the order with other changes.
        for key in squall::key_of_each_group(self.groups, table.identity().len()) {
            out.emit_on(*stream, Values(row.iter().map(|_| Value::Int(key)).chain([change.clone()])));
        }
        Ok(())
    }
}

impl Stored {
    fn emit(&self, weight: i64, out: &mut Collector<'_>) {
        if self.invalid.is_empty() && self.copies > 0 {
            out.emit(WithLast(&self.row, Value::Int(weight)));
        }
    }
}

struct UpsertBolt {
    table: UpsertTable,
    identity: Vec<usize>,
    /// The rows that have been emitted. Earlier releases also stored invalid ones here.
    rows: ValueState<Stored>,
    held: Held,
    /// The key of the current change.
    key: Vec<Value>,
    /// The row that the previous change has moved. The next one is in the same transaction, so no barrier is between.
    moved: Option<Stored>,
    /// A buffer for the row of an insert.
    inserted: Stored,
    truncation: Drain,
    unmatched: Unmatched,
    versions: Option<Versions>,
    /// The counter of records, and those that have not been added to it.
    records: Option<(Counter, u64)>,
    /// The last key that a rebuild has got, inside a key group.
    last_sent: Option<Vec<Value>>,
    /// In a shadow, the time for which it emits stored rows at one barrier, and the end of that time.
    slice: Option<Duration>,
    slice_end: Option<Instant>,
}

impl UpsertBolt {
    fn upsert(&mut self, mut new: Stored, unchanged: &[usize], out: &mut Collector<'_>) -> Result {
        if unchanged.iter().chain(new.invalid.iter().map(|it| &it.0)).any(|column| *column >= new.row.len()) {
            return Err("a change names a column that its table does not have".into());
        }

        let moved = self.moved.take();
        if !unchanged.is_empty() {
            let previous = if moved.is_some() { moved } else { self.latest(out)? };
            new.fill(unchanged, previous.as_ref());
        }
        if !new.invalid.is_empty() {
            return self.hold(new, out);
        }
        if !self.table.key.is_empty() {
            self.held.remove(&self.key, out)?;
        }

        let stored = self.rows.get_or_insert_with(out, &self.key, Stored::default)?;
        if stored.copies < 0 {
            return self.match_retraction(out);
        }

        let mut weight = 1;
        let old = if self.table.key.is_empty() {
            // Releases before 0.4 did not emit the copies of a row with an invalid value.
            if !stored.invalid.is_empty() {
                weight += stored.copies;
            }
            *stored = Stored { copies: stored.copies + 1, ..new.clone() };
            Stored::default()
        } else if *stored == new {
            return Ok(());
        } else {
            std::mem::replace(stored, new.clone())
        };

        old.emit(-1, out);
        if let Some(versions) = &mut self.versions {
            versions.upsert(&new.row, out);
        }
        out.emit(Values(new.row.into_iter().chain([Value::Int(weight)])));
        Ok(())
    }

    /// Returns the version of the current key's row that the source has reported last.
    fn latest(&mut self, out: &mut Collector<'_>) -> Result<Option<Stored>> {
        match self.held.get(&self.key, out)? {
            Some(held) => Ok(Some(held)),
            None => Ok(self.rows.get(out, &self.key)?.cloned()),
        }
    }

    /// Rejects a version that has an invalid value, and holds it back. The key's last valid row stays in the table.
    #[cold]
    fn hold(&mut self, mut new: Stored, out: &mut Collector<'_>) -> Result {
        if self.table.key.is_empty() {
            if self.rows.get(out, &self.key)?.is_some_and(|stored| stored.copies < 0) {
                return self.match_retraction(out);
            }
            new.copies += self.held.get(&self.key, out)?.map_or(0, |held| held.copies);
        }

        out.reject_row(&self.table.columns, &new.row, new.reason(&self.table.columns));
        self.held.insert(&self.key, new, out)
    }

    /// Lets the current row cancel one of the retractions that wait for it.
    fn match_retraction(&mut self, out: &mut Collector<'_>) -> Result {
        let stored = self.rows.get_or_insert_with(out, &self.key, Stored::default)?;
        stored.copies += 1;

        if stored.copies == 0 {
            self.rows.remove(out, &self.key)?;
            self.unmatched.remove(&self.key);
        }
        Ok(())
    }

    /// Stores the row of a key that has none.
    fn insert(&mut self, row: &[Value], out: &mut Collector<'_>) -> Result {
        self.inserted.row.clear();
        self.inserted.row.extend_from_slice(row);
        self.rows.insert_new(out, &self.key, &self.inserted)?;
        self.versions.iter_mut().for_each(|versions| versions.upsert(row, out));
        out.emit(WithLast(row, Value::Int(1)));
        Ok(())
    }

    /// Records that a row has no successor.
    fn end_version(&self, old: &Stored, out: &mut Collector<'_>) {
        if let Some(versions) = self.versions.as_ref().filter(|_| old.copies > 0 && old.invalid.is_empty()) {
            versions.delete(&old.row, out);
        }
    }

    /// Removes one copy of the current key's row, and returns its latest version.
    fn delete(&mut self, out: &mut Collector<'_>) -> Result<Option<Stored>> {
        let held = self.held.remove(&self.key, out)?;
        // Without a key, a held version has no earlier one.
        if held.is_some() && self.table.key.is_empty() {
            return Ok(held);
        }

        let rows = self.rows;
        let Some(old) = rows.remove(out, &self.key)? else { return Ok(held) };
        if old.copies > 1 {
            rows.insert(out, &self.key, Stored { copies: old.copies - 1, ..old.clone() })?;
        }
        old.emit(-1, out);
        self.end_version(&old, out);
        Ok(held.or(Some(old)))
    }

    /// Removes one copy of a row, or else makes the row's next upsert have no effect.
    fn retract(&mut self, row: &[Value], out: &mut Collector<'_>) -> Result {
        if !self.table.key.is_empty() {
            return Err("only the rows of a table without a key can be retracted".into());
        }
        if self.held.remove(&self.key, out)?.is_some() {
            return Ok(());
        }

        let stored =
            self.rows.get_or_insert_with(out, &self.key, || Stored { row: row.to_vec(), ..Stored::default() })?;
        if stored.copies > 0 {
            return self.delete(out).map(drop);
        }

        stored.copies -= 1;
        self.unmatched.add(row);
        Ok(())
    }

    /// Removes one row of the current key group. Returns `true` if there was none.
    fn truncate(&mut self, out: &mut Collector<'_>) -> Result<bool> {
        let Some(old) = self.truncation.next(self.rows, out)? else {
            self.held.truncate(out)?;
            return Ok(true);
        };
        self.unmatched.remove(&old.row);
        old.emit(-old.copies, out);
        self.end_version(&old, out);
        Ok(false)
    }

    /// Emits the next page of the stored rows that a rebuild lacks. Returns `false` if the barrier may pass.
    ///
    /// The source sends no change until all are emitted.
    fn emit_stored(&mut self, out: &mut Collector<'_>) -> Result<bool> {
        let Some(group) = out.scope().0.followed().and_then(|it| it.groups.clone().next()) else { return Ok(false) };

        if let Some(slice) = self.slice.filter(|_| self.last_sent.is_none()) {
            let now = Instant::now();
            if *self.slice_end.get_or_insert(now + slice) <= now {
                self.slice_end = None;
                return Ok(false);
            }
        }

        out.set_key_group(KeyGroup::new(group));
        let mut changes = self.rows.followed_changes(out, self.last_sent.as_deref())?;
        for Changed { before, after, .. } in &changes {
            before.iter().for_each(|stored| stored.emit(-stored.copies, out));
            after.iter().for_each(|stored| stored.emit(stored.copies, out));
        }

        self.last_sent = changes.pop().map(|change| change.key);
        if let Some(followed) = out.scope().0.followed().filter(|_| self.last_sent.is_none()) {
            followed.groups.start += 1;
        }
        Ok(true)
    }

    /// Applies a change. Returns `false` if the call must be repeated, because a truncation is not complete.
    #[inline]
    fn apply(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result<bool> {
        let (change, row) = tuple.values().split_last().ok_or(NOT_A_CHANGE)?;
        self.key.clear();
        self.key.extend(self.identity.iter().map(|column| row[*column].clone()));
        let new = |invalid| Stored { row: row.to_vec(), copies: 1, invalid };
        let change = Change::from_value(change);
        if let Some((_, count)) = &mut self.records {
            *count += u64::from(!matches!(change, Some(Change::Move | Change::Truncate)));
        }
        match change {
            Some(Change::Insert) if !self.table.key.is_empty() => self.insert(row, out)?,
            Some(Change::Insert | Change::Upsert) => self.upsert(new(Vec::new()), &[], out)?,
            Some(Change::Partial { unchanged, invalid }) => self.upsert(new(invalid), &unchanged, out)?,
            Some(Change::Delete) => drop(self.delete(out)?),
            Some(Change::Retract) => self.retract(row, out)?,
            Some(Change::Move) => self.moved = self.delete(out)?,
            Some(Change::Truncate) => return self.truncate(out),
            _ => return Err(NOT_A_CHANGE.into()),
        }
        Ok(true)
    }
}

impl Builtin for UpsertBolt {
    type Spec = UpsertTable;

    fn declare(table: &UpsertTable, streams: &mut Declarer) {
        streams.stream(CHANGES, with_weight(&table.columns)).rejected(table.on_error);
        if table.version_time.is_some() {
            streams.stream(VERSIONS, table.columns.iter().map(String::as_str).chain(VERSION_COLUMNS));
        }
        streams.value_state::<Stored>("rows");
        Held::declare(streams);
    }

    fn open(table: &Arc<UpsertTable>, context: &mut BoltContext<'_>) -> Result<Self> {
        if table.is_single_task && context.tasks() > 1 {
            return Err(format!("`{}` must have one task; rebalance its queries instead", table.id).into());
        }

        let versions = table.version_time.map(|column| context.stream(VERSIONS).map(|it| Versions::new(it, column)));
        Ok(Self {
            table: UpsertTable::clone(table),
            identity: table.identity(),
            rows: context.value_state("rows")?.compact(),
            held: Held::open(context, &table.columns, table.on_error)?,
            key: Vec::new(),
            moved: None,
            inserted: Stored { copies: 1, ..Stored::default() },
            truncation: Drain::default(),
            unmatched: Unmatched::new(context),
            versions: versions.transpose()?,
            records: table.counts_records.then(|| (context.counter("table_records"), 0)),
            last_sent: None,
            slice: rebuild::slice(context),
            slice_end: None,
        })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        while !self.apply(tuple, out)? {}
        Ok(())
    }

    /// Lets back-pressure act between the rows of a truncation.
    fn execute_rows(&mut self, rows: &mut Work<'_>) {
        while let Some((tuple, out)) = rows.next_row() {
            match self.apply(&tuple, out) {
                Ok(false) => rows.repeat(),
                result => rows.done(result.map(drop)),
            }
        }
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        if out.is_at_barrier() && self.emit_stored(out)? {
            out.flush_again();
        }

        if out.is_at_barrier() {
            self.unmatched.review();
            // A restored task must report its held rows even if no change arrives.
            self.held.count(out)?;
        }

        if let Some((counter, count)) = &mut self.records {
            counter.add(std::mem::take(count));
        }
        Ok(())
    }
}
