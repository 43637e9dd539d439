//! Converts whole columns whose values already have types, as in Parquet, to the declared fields.

use std::ops::Range;

use squall::{DataType, Str, Value};
use squall_types::Decimal;
use squall_types::vector::{Block, Data, Vector};

use super::Decoder;
use super::typed::{convert, has_type};
use crate::convert::{Converter, MICROS_PER_DAY};

/// The days from 0001-01-01 to 9999-12-31, all of which a field of the type `date` accepts.
const DAYS: Range<i64> = -719_162..2_932_897;

impl Decoder {
    /// Converts a column for each field, as [`typed_row`](Self::typed_row) converts their [values](typed_value). Returns
    /// `None` if that must be called for each row, because it may reject one.
    pub fn typed_block(&self, columns: &Block) -> Option<Block> {
        let plan = &*self.plan;
        if plan.local_times.is_some() || may_exceed(columns, plan.max_record_size) {
            return None;
        }

        let mut block = columns.clone();
        for (field, (vector, converter)) in columns.columns().iter().zip(&plan.converters).enumerate() {
            let is_folder = plan.folders.iter().any(|(folder, _)| *folder == field);
            if !is_folder && !fits(vector, converter) {
                let convert = &mut |row| convert(&typed_value(vector, row), converter).ok();
                block.set(field, Vector::compute(vector.rows(), convert)?);
            }
            if converter.required && block.columns()[field].nulls().is_some() {
                return None;
            }
        }
        Some(block)
    }
}

/// Returns the value of a row in a typed file. A decimal is its text, which keeps its scale and converts to any type.
pub fn typed_value(vector: &Vector, row: usize) -> Value {
    let value = vector.value(row);
    let Data::Decimals { digits, scale } = vector.data() else { return value };

    match Decimal::new(digits[row].into(), (*scale).into()) {
        Some(number) if !value.is_null() => Value::Str(Str::from(format!("{number:.*}", usize::from(*scale)))),
        _ => value,
    }
}

/// Returns `false` if no row can have more than `limit` bytes.
fn may_exceed(block: &Block, limit: usize) -> bool {
    let share = limit / block.columns().len().max(1);
    block.columns().iter().any(|vector| match vector.data() {
        Data::Texts(texts) => texts.max_len() > share,
        _ => !vector.all_untyped(|value| value.payload_bytes() <= share),
    })
}

/// Returns `true` if a conversion would keep every value.
fn fits(vector: &Vector, converter: &Converter) -> bool {
    let is_plain = converter.is_plain();

    match (vector.data(), converter.data_type) {
        (Data::Decimals { .. }, DataType::Numeric | DataType::Float) => is_plain,
        (Data::Decimals { digits, scale }, DataType::Decimal { precision, scale: places }) => {
            let limit = 10_u64.saturating_pow((precision.saturating_sub(places) + scale).into());
            is_plain && *scale <= places && digits.iter().all(|digits| digits.unsigned_abs() < limit)
        }
        (Data::Decimals { .. }, _) => false,
        (Data::Timestamps(times), DataType::Date) => {
            let is_day = |micros: i64| micros % MICROS_PER_DAY == 0 && DAYS.contains(&(micros / MICROS_PER_DAY));
            is_plain && times.iter().all(|time| is_day(time.micros()))
        }
        (Data::Bools(_), _) => has_type(&Value::Bool(false), converter),
        (Data::Ints(_), _) => has_type(&Value::Int(0), converter),
        (Data::Floats(_), _) => has_type(&Value::Float(0.0), converter),
        (Data::Texts(_), _) => has_type(&Value::Str(Str::default()), converter),
        (Data::Timestamps(_), data_type) => data_type == DataType::Timestamp,
        _ => vector.all(|value| has_type(value, converter)),
    }
}
