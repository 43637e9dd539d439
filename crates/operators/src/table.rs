//! Loads and refreshes the table of a join on a background thread. A bolt's tasks in one process share the rows.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use squall::HealthReporter;
use squall_sql::physical::{JoinRange, Lookup, Step, Transform};

use crate::table_index::Index;
use crate::transform::Checked;
use crate::{QueryOptions, Table};

/// The longest wait before a failed refresh is retried.
const RETRY: Duration = Duration::from_secs(10);

/// The wait before a table that has lost rows is loaded again, to tell whether it is still being filled.
const CONFIRM: Duration = Duration::from_secs(10);

/// Returns `true` if a load of `rows` rows may have caught the table while it is being rewritten.
///
/// `current` is the number of rows in use, and `previous` that of the last load if it was not used.
fn may_be_partial(rows: usize, current: usize, previous: Option<usize>) -> bool {
    rows < current && previous.is_none_or(|previous| rows > previous)
}

/// A table and the key to index it by.
#[derive(Clone)]
struct Loader {
    table: Table,
    lookup: Lookup,
    range: Option<JoinRange>,
}

impl Loader {
    fn load(&self) -> Checked<Arc<Index>> {
        let rows = catch_unwind(AssertUnwindSafe(|| (self.table.load)())).map_err(|_| "the loader panicked")??;
        Index::new(rows, &self.lookup, self.range.clone()).map(Arc::new)
    }

    /// Sends the first result, then refreshes the table until its last reader is dropped.
    fn run(&self, first: &SyncSender<Checked<Arc<Loaded>>>) {
        let (alive, stopped) = sync_channel(0);
        let loaded = self.load().map(|index| {
            Arc::new(Loaded { index: index.into(), version: 0.into(), readers: Mutex::default(), _alive: alive })
        });
        let weak = loaded.as_ref().map_or_default(Arc::downgrade);
        if let (Ok(()), Some(every)) = (first.send(loaded), self.table.refresh) {
            self.refresh(every, &weak, &stopped);
        }
    }

    fn refresh(&self, every: Duration, loaded: &Weak<Loaded>, stopped: &Receiver<()>) {
        let (name, mut wait, mut unconfirmed) = (&self.lookup.table, every, None);
        while stopped.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
            let result = self.load();
            let Some(loaded) = loaded.upgrade() else { return };
            let (current, previous) = (Arc::clone(&loaded.index.lock()), unconfirmed.take());
            match result {
                Ok(index) if may_be_partial(index.rows(), current.rows(), previous) => {
                    (unconfirmed, wait) = (Some(index.rows()), CONFIRM);
                }
                Ok(index) => {
                    let previous = std::mem::replace(&mut *loaded.index.lock(), index);
                    loaded.version.fetch_add(1, Ordering::Release);
                    drop(previous);
                    loaded.report(HealthReporter::clear);
                    wait = every;
                }
                Err(error) => {
                    let problem = format!("failed to refresh table {name:?}; the join uses its previous rows: {error}");
                    loaded.report(|health| health.problem(&problem));
                    wait = every.min(RETRY);
                }
            }
        }
    }
}

/// The latest rows of a table.
struct Loaded {
    index: Mutex<Arc<Index>>,
    version: AtomicU64,
    readers: Mutex<Vec<Weak<HealthReporter>>>,
    /// Dropping this stops the thread. It is not joined, because a load cannot be interrupted.
    _alive: SyncSender<()>,
}

impl Loaded {
    /// Reports through the oldest task that still reads the table. One report per process is enough.
    fn report(&self, report: impl FnOnce(&HealthReporter)) {
        let mut readers = self.readers.lock();
        readers.retain(|reader| reader.strong_count() > 0);
        if let Some(health) = readers.iter().find_map(Weak::upgrade) {
            report(&health);
        }
    }
}

/// A table that is loaded while any task reads it.
pub(crate) struct SharedTable {
    loader: Loader,
    loaded: Mutex<Weak<Loaded>>,
}

/// Returns the table that each step of a transform joins, if `options` has it.
pub(crate) fn shared_tables(transform: &Transform, options: &QueryOptions) -> Vec<Option<Arc<SharedTable>>> {
    let table = |(position, step): (usize, &Step)| {
        let Step::Lookup(lookup) = step else { return None };
        let table = options.tables.get(&lookup.table)?.clone();
        let loader = Loader { table, lookup: lookup.clone(), range: JoinRange::of_lookup(transform, position) };
        Some(Arc::new(SharedTable { loader, loaded: Mutex::default() }))
    };
    transform.steps.iter().enumerate().map(table).collect()
}

impl SharedTable {
    /// Returns the latest rows if a task of this process has loaded them. This does not wait.
    pub fn loaded(&self) -> Option<Arc<Index>> {
        let loaded = self.loaded.try_lock()?.upgrade()?;
        Some(Arc::clone(&loaded.index.lock()))
    }

    /// Returns a reader. Blocks until the table is loaded.
    pub fn open(&self, health: HealthReporter) -> Checked<TableReader> {
        let mut shared = self.loaded.lock();
        let loaded = match shared.upgrade() {
            Some(loaded) => loaded,
            None => {
                self.start().map_err(|error| format!("failed to load table {:?}: {error}", self.loader.lookup.table))?
            }
        };
        *shared = Arc::downgrade(&loaded);
        let index = Arc::clone(&loaded.index.lock());
        let health = Arc::new(health);
        loaded.readers.lock().push(Arc::downgrade(&health));
        Ok(TableReader { loaded, index, version: 0, _health: health })
    }

    fn start(&self) -> Checked<Arc<Loaded>> {
        let (loader, (first, result)) = (self.loader.clone(), sync_channel(1));
        let thread = std::thread::Builder::new().name("squall-table".to_owned());
        thread.spawn(move || loader.run(&first)).map_err(|error| error.to_string())?;
        result.recv().map_err(|_| "the loader stopped")?
    }
}

/// One task's view of a table.
pub(crate) struct TableReader {
    loaded: Arc<Loaded>,
    index: Arc<Index>,
    version: u64,
    _health: Arc<HealthReporter>,
}

impl TableReader {
    /// Switches to the latest rows. Takes a lock only after a refresh.
    pub fn update(&mut self) {
        let version = self.loaded.version.load(Ordering::Acquire);
        if version != self.version {
            let latest = Arc::clone(&self.loaded.index.lock());
            (self.index, self.version) = (latest, version);
        }
    }

    pub fn index(&self) -> &Index {
        &self.index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_table_is_used_once_it_has_stopped_growing() {
        let first_used = |loads: &[usize]| {
            let previous = |index: usize| index.checked_sub(1).map(|index| loads[index]);
            (0..loads.len()).find(|index| !may_be_partial(loads[*index], 100, previous(*index)))
        };
        assert_eq!(first_used(&[100]), Some(0));
        assert_eq!(first_used(&[0, 40, 101]), Some(2));
        assert_eq!(first_used(&[0, 40, 90, 90]), Some(3));
        assert_eq!(first_used(&[99, 98]), Some(1));
    }
}
