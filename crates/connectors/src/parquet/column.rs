//! Holds the values of one column for a batch of rows.

use std::mem;
use std::sync::Arc;

use squall::{Timestamp, Value};

/// The values of consecutive rows. The compact variants take at most a third of the memory of [`Value`]s, which
/// matters because another core reads them.
pub(super) enum Column {
    Ints(Vec<i64>),
    Floats(Vec<f64>),
    Timestamps(Vec<Timestamp>),
    /// Each row has an index into `entries`, or [`NULL_INDEX`].
    Dictionary {
        entries: Arc<[Value]>,
        indexes: Vec<i32>,
    },
    /// This is empty for a field that is missing or unused, which is null in every row.
    Values(Vec<Value>),
}

/// The dictionary index of a null.
const NULL_INDEX: i32 = -1;

impl Column {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Ints(numbers) => numbers.len(),
            Self::Floats(numbers) => numbers.len(),
            Self::Timestamps(times) => times.len(),
            Self::Dictionary { indexes, .. } => indexes.len(),
            Self::Values(values) => values.len(),
        }
    }

    /// Returns `true` if every value passes `test`. One value stands for a whole column of numbers or times.
    pub(super) fn all(&self, test: impl Fn(&Value) -> bool) -> bool {
        match self {
            Self::Ints(_) => test(&Value::Int(0)),
            Self::Floats(_) => test(&Value::Float(0.0)),
            Self::Timestamps(_) => test(&Value::Timestamp(Timestamp::MIN)),
            Self::Dictionary { entries, indexes } if entries.len() < indexes.len() && entries.iter().all(&test) => {
                test(&Value::Null) || !indexes.contains(&NULL_INDEX)
            }
            Self::Dictionary { entries, indexes } => indexes.iter().all(|&index| test(entry(entries, index))),
            Self::Values(values) if values.is_empty() => test(&Value::Null),
            Self::Values(values) => values.iter().all(test),
        }
    }

    /// Moves the values from the row `first` on into every `stride`th slot. The slots must own no memory, because their
    /// old values are not dropped.
    pub(super) fn move_to(&mut self, first: usize, slots: &mut [Value], stride: usize) {
        let slots = slots.chunks_mut(stride).map(|row| &mut row[0]);
        match self {
            Self::Ints(all) => slots.zip(&all[first..]).for_each(|(slot, it)| overwrite(slot, Value::Int(*it))),
            Self::Floats(all) => slots.zip(&all[first..]).for_each(|(slot, it)| overwrite(slot, Value::Float(*it))),
            Self::Timestamps(all) => {
                slots.zip(&all[first..]).for_each(|(slot, it)| overwrite(slot, Value::Timestamp(*it)));
            }
            Self::Dictionary { entries, indexes } => {
                for (slot, &index) in slots.zip(&indexes[first..]) {
                    match entry(entries, index) {
                        // This takes half the time of cloning a value of any type.
                        Value::Str(text) => overwrite(slot, Value::Str(text.clone())),
                        other => *slot = other.clone(),
                    }
                }
            }
            Self::Values(all) => slots.zip(all.iter_mut().skip(first)).for_each(|(slot, it)| mem::swap(slot, it)),
        }
    }

    /// Returns the heap memory of the values. A dictionary's entry counts once for each row that has it.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::Ints(_) | Self::Floats(_) | Self::Timestamps(_) => 0,
            Self::Dictionary { .. } if self.all(|value| value.heap_bytes() == 0) => 0,
            Self::Dictionary { entries, indexes } => indexes.iter().map(|&it| entry(entries, it).heap_bytes()).sum(),
            Self::Values(values) => values.iter().map(Value::heap_bytes).sum(),
        }
    }

    /// Inserts a null for each definition level that is 0.
    pub(super) fn with_nulls(self, levels: &[i16]) -> Self {
        match self {
            Self::Dictionary { entries, indexes } => {
                Self::Dictionary { entries, indexes: spread(indexes, levels, || NULL_INDEX) }
            }
            column => Self::Values(spread(column.into_values(), levels, Value::default)),
        }
    }

    /// Replaces each null with the value that `other` has in its row.
    pub(super) fn or(self, other: Self) -> Self {
        let pairs = self.into_values().into_iter().zip(other.into_values());
        Self::Values(pairs.map(|(first, second)| if first.is_null() { second } else { first }).collect())
    }

    /// Replaces each timestamp with the result of `convert`.
    pub(super) fn convert_timestamps(&mut self, convert: impl Fn(Timestamp) -> Timestamp) {
        match self {
            Self::Timestamps(times) => times.iter_mut().for_each(|time| *time = convert(*time)),
            Self::Values(values) => {
                for value in values {
                    if let Value::Timestamp(time) = value {
                        *time = convert(*time);
                    }
                }
            }
            // Only text columns have a dictionary.
            Self::Ints(_) | Self::Floats(_) | Self::Dictionary { .. } => {}
        }
    }

    fn into_values(self) -> Vec<Value> {
        match self {
            Self::Values(values) => values,
            mut column => {
                let mut values: Vec<_> = (0..column.len()).map(|_| Value::Null).collect();
                column.move_to(0, &mut values, 1);
                values
            }
        }
    }
}

#[inline(always)]
#[expect(clippy::mem_forget, reason = "the old value owns no memory, and its destructor is not inlined")]
fn overwrite(slot: &mut Value, value: Value) {
    mem::forget(mem::replace(slot, value));
}

#[inline]
fn entry(entries: &[Value], index: i32) -> &Value {
    usize::try_from(index).map_or(&Value::Null, |index| &entries[index])
}

/// Returns an item for each definition level: a null for 0, and otherwise the next of `present`.
fn spread<T>(present: Vec<T>, levels: &[i16], null: impl Fn() -> T) -> Vec<T> {
    let mut present = present.into_iter();
    levels.iter().map(|&level| if level == 0 { null() } else { present.next().unwrap_or_else(&null) }).collect()
}
