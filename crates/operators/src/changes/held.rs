//! The rows of a followed table whose latest version does not fit its fields.
//!
//! Such a version is not emitted, because a null or a deletion in its place would be a change that the source has not
//! made. It is stored, because a later change may leave some of its columns unchanged.

use serde::{Deserialize, Serialize};
use squall::metrics::Gauge;
use squall::{BoltContext, Code, Collector, Declarer, HealthReporter, OnError, Result, Severity, Value, ValueState};

use super::drain::Drain;

const ROWS_HELD: Code = Code::new(9020);
const TABLE: &str = "held";

/// The row of one key. Checkpoints store this type, and result servers read its fields in this order.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub row: Vec<Value>,
    /// More than 1 only in a table without a key, and 0 only in an entry that is being created. It is negative while
    /// [retractions](squall::Change::Retract) wait for their rows.
    pub copies: i64,
    /// The columns without a valid value, and the reasons. Unless this is empty, the row has not been emitted.
    pub invalid: Vec<(usize, String)>,
}

impl Stored {
    /// Takes the unchanged columns from the previous version of the row.
    pub fn fill(&mut self, unchanged: &[usize], previous: Option<&Self>) {
        for &column in unchanged {
            match previous.and_then(|previous| Some((previous, previous.row.get(column)?))) {
                Some((previous, value)) => {
                    self.row[column] = value.clone();
                    self.invalid.extend(previous.invalid.iter().filter(|it| it.0 == column).cloned());
                }
                None => self.invalid.push((column, "the change omits the value, and no earlier row has it".to_owned())),
            }
        }
    }

    /// Describes the invalid values.
    pub fn reason(&self, columns: &[String]) -> String {
        let describe = |(column, reason): &(usize, String)| format!("field `{}`: {reason}", columns[*column]);
        Vec::from_iter(self.invalid.iter().map(describe)).join("; ")
    }
}

/// The held versions of one task. Its health is amber while there are any.
pub(super) struct Held {
    rows: ValueState<Stored>,
    columns: Vec<String>,
    /// The number of keys. It is `None` until the state that the task started with has been counted.
    keys: Option<i64>,
    gauge: Gauge,
    /// `None` if the file has chosen to skip invalid changes.
    health: Option<HealthReporter>,
}

impl Held {
    pub fn declare(streams: &mut Declarer) {
        streams.value_state::<Stored>(TABLE);
    }

    pub fn open(context: &mut BoltContext<'_>, columns: &[String], on_error: OnError) -> Result<Self> {
        Ok(Self {
            rows: context.value_state(TABLE)?.compact(),
            columns: columns.to_vec(),
            keys: None,
            gauge: context.summed_gauge("held_rows"),
            health: (on_error != OnError::Skip).then(|| context.health()),
        })
    }

    /// Returns the number of keys. The first call counts and reports those of the restored state.
    #[inline]
    pub fn count(&mut self, out: &mut Collector<'_>) -> Result<i64> {
        self.keys.map_or_else(|| self.load(out), Ok)
    }

    #[cold]
    fn load(&mut self, out: &mut Collector<'_>) -> Result<i64> {
        let mut keys = 0;
        let mut example = None;
        self.rows.for_each(out, |_, _, held| {
            keys += 1;
            example.get_or_insert_with(|| held.clone());
        })?;

        self.set_count(keys);
        if let Some(example) = &example {
            self.raise(example);
        }
        Ok(keys)
    }

    /// Returns the held version of a key.
    #[inline]
    pub fn get(&mut self, key: &[Value], out: &mut Collector<'_>) -> Result<Option<Stored>> {
        if self.count(out)? == 0 {
            return Ok(None);
        }
        Ok(self.rows.get(out, key)?.cloned())
    }

    /// Holds a version, in place of any other of its key.
    pub fn insert(&mut self, key: &[Value], version: Stored, out: &mut Collector<'_>) -> Result {
        let keys = self.count(out)? + i64::from(self.get(key, out)?.is_none());
        self.raise(&version);

        self.rows.insert(out, key, version)?;
        self.set_count(keys);
        Ok(())
    }

    /// Removes one copy of a key's held version, and returns that version.
    #[inline]
    pub fn remove(&mut self, key: &[Value], out: &mut Collector<'_>) -> Result<Option<Stored>> {
        let Some(held) = self.get(key, out)? else { return Ok(None) };

        if held.copies > 1 {
            self.rows.insert(out, key, Stored { copies: held.copies - 1, ..held.clone() })?;
        } else {
            self.rows.remove(out, key)?;
            let keys = self.count(out)? - 1;
            self.set_count(keys);
        }
        Ok(Some(held))
    }

    /// Removes all versions of the current key group.
    pub fn truncate(&mut self, out: &mut Collector<'_>) -> Result {
        let mut keys = self.count(out)?;
        let mut drain = Drain::default();
        while keys > 0 && drain.next(self.rows, out)?.is_some() {
            keys -= 1;
        }

        self.set_count(keys);
        Ok(())
    }

    fn set_count(&mut self, keys: i64) {
        self.keys = Some(keys);
        self.gauge.set(keys);
        if let Some(health) = self.health.as_ref().filter(|_| keys == 0) {
            health.resolve(ROWS_HELD);
        }
    }

    fn raise(&self, example: &Stored) {
        let Some(health) = &self.health else { return };

        let reason = example.reason(&self.columns);
        let cause = format!("the result lacks the latest version of rows that do not fit, as in {reason}");
        let next_step = "correct the rows where they come from, or declare a type that holds their values and rebuild";
        health.raise_until_resolved(Severity::Amber, ROWS_HELD, &cause, next_step);
    }
}
