//! Puts the nulls back among the values of a column, which a file stores without them.

use std::sync::Arc;

use squall::{Timestamp, Value};
use squall_formats::typed_value;
use squall_types::vector::{Data, Vector};

/// Inserts a null for each definition level that is 0. The last entry of a dictionary must be null.
pub(super) fn with_nulls(present: &Vector, levels: &[i16]) -> Vector {
    let data = match present.data() {
        Data::Bools(items) => Data::Bools(spread(items, levels, &false)),
        Data::Ints(items) => Data::Ints(spread(items, levels, &0)),
        Data::Floats(items) => Data::Floats(spread(items, levels, &0.0)),
        Data::Timestamps(items) => Data::Timestamps(spread(items, levels, &Timestamp::from_micros(0))),
        Data::Decimals { digits, scale } => Data::Decimals { digits: spread(digits, levels, &0), scale: *scale },
        Data::Texts(texts) => Data::Texts(texts.spread(levels.iter().map(|level| *level != 0))),
        Data::Dictionary { entries, indexes } => {
            let indexes = spread(indexes, levels, &(entries.len() as u32 - 1));
            return Vector::new(Data::Dictionary { entries: Arc::clone(entries), indexes });
        }
        Data::Constant(..) | Data::Lists(_) | Data::Values(_) => {
            let mut rows = 0..present.rows();
            let mut next = || rows.next().map_or_default(|row| present.value(row));
            return levels.iter().map(|level| if *level == 0 { Value::Null } else { next() }).collect();
        }
    };

    let mask = present.mask().map(|mask| spread(mask, levels, &true));
    Vector::new(data).with_nulls(mask.or_else(|| Some(levels.iter().map(|level| *level == 0).collect())))
}

/// Replaces each null of `first` with the value that `second` has in its row.
pub(super) fn coalesce(first: &Vector, second: &Vector) -> Vector {
    let value = |row| typed_value(if first.get(row).is_null() { second } else { first }, row);
    (0..first.rows()).map(value).collect()
}

/// Returns an item for each definition level: `null` for 0, and otherwise the next of `present`.
fn spread<T: Copy>(present: &[T], levels: &[i16], null: &T) -> Vec<T> {
    let mut present = present.iter();
    levels.iter().map(|level| *if *level == 0 { null } else { present.next().unwrap_or(null) }).collect()
}
