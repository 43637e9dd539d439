//! Packs a block into one value, so that a tuple can carry it between two tasks of one program. It is never stored.

use std::sync::Arc;

use super::{Block, Data, Texts, Vector};
use crate::{Timestamp, Value};

const CONSTANT: i64 = 0;
const BOOLS: i64 = 1;
const INTS: i64 = 2;
const FLOATS: i64 = 3;
const TIMESTAMPS: i64 = 4;
const DECIMALS: i64 = 5;
const VALUES: i64 = 6;
const DICTIONARY: i64 = 7;
const TEXTS: i64 = 8;
const LISTS: i64 = 9;

fn write<T: Copy, const N: usize>(items: &[T], encode: impl Fn(T) -> [u8; N]) -> Value {
    let encoded: Vec<_> = items.iter().map(|item| encode(*item)).collect();
    Value::Bytes(encoded.into_flattened().into())
}

fn read<T, const N: usize>(packed: &Value, decode: impl Fn([u8; N]) -> T) -> Option<Vec<T>> {
    let (encoded, _) = packed.as_bytes()?.as_chunks();
    Some(encoded.iter().map(|bytes| decode(*bytes)).collect())
}

fn write_bools(items: &[bool]) -> Value {
    write(items, |item| [u8::from(item)])
}

fn read_bools(packed: &Value) -> Option<Vec<bool>> {
    read(packed, |[byte]| byte != 0)
}

/// Returns the kind of the data, its items, the rest of the data, and the mask.
fn pack(vector: &Vector) -> [Value; 4] {
    let (kind, items, rest) = match &vector.data {
        Data::Constant(value, _) => (CONSTANT, value.clone(), Value::Null),
        Data::Bools(items) => (BOOLS, write_bools(items), Value::Null),
        Data::Ints(items) => (INTS, write(items, i64::to_le_bytes), Value::Null),
        Data::Floats(items) => (FLOATS, write(items, f64::to_le_bytes), Value::Null),
        Data::Timestamps(items) => (TIMESTAMPS, write(items, |time| time.micros().to_le_bytes()), Value::Null),
        Data::Decimals { digits, scale } => (DECIMALS, write(digits, i64::to_le_bytes), Value::Int((*scale).into())),
        Data::Texts(texts) => (TEXTS, write(&texts.bounds, u32::to_le_bytes), Value::Str(texts.joined.clone())),
        Data::Lists(items) => (LISTS, items.pack(), Value::Null),
        Data::Values(items) => (VALUES, Value::List(Arc::clone(items)), Value::Null),
        // Sizing or sending a list reads all its entries.
        Data::Dictionary { entries, indexes } if entries.len() > indexes.len() => {
            let items = indexes.iter().map(|index| entries[*index as usize].share());
            (VALUES, Value::List(items.collect()), Value::Null)
        }
        Data::Dictionary { entries, indexes } => {
            (DICTIONARY, write(indexes, u32::to_le_bytes), Value::List(Arc::clone(entries)))
        }
    };
    [Value::Int(kind), items, rest, vector.mask().map_or(Value::Null, write_bools)]
}

fn unpack([kind, items, rest, mask]: &[Value; 4], rows: usize) -> Option<Vector> {
    let data = match (kind.as_i64()?, items, rest) {
        (CONSTANT, ..) => Data::Constant(items.clone(), rows),
        (BOOLS, ..) => Data::Bools(read_bools(items)?),
        (INTS, ..) => Data::Ints(read(items, i64::from_le_bytes)?),
        (FLOATS, ..) => Data::Floats(read(items, f64::from_le_bytes)?),
        (TIMESTAMPS, ..) => Data::Timestamps(read(items, |bytes| Timestamp::from_micros(i64::from_le_bytes(bytes)))?),
        (DECIMALS, _, Value::Int(scale)) => {
            Data::Decimals { digits: read(items, i64::from_le_bytes)?, scale: u8::try_from(*scale).ok()? }
        }
        (TEXTS, _, Value::Str(joined)) => {
            Data::Texts(Texts { joined: joined.clone(), bounds: read(items, u32::from_le_bytes)? })
        }
        (LISTS, ..) => Data::Lists(Block::unpack(items)?),
        (VALUES, Value::List(items), _) => Data::Values(Arc::clone(items)),
        (DICTIONARY, _, Value::List(entries)) => {
            Data::Dictionary { entries: Arc::clone(entries), indexes: read(items, u32::from_le_bytes)? }
        }
        _ => return None,
    };
    Some(Vector::new(data).with_nulls(read_bools(mask))).filter(|vector| vector.rows() == rows)
}

impl Block {
    /// Returns a list that holds the block. Its values are nested two levels deep.
    pub fn pack(&self) -> Value {
        let columns = self.columns().iter().flat_map(|vector| pack(vector));
        Value::List([Value::Int(self.rows() as i64)].into_iter().chain(columns).collect())
    }

    /// Reads the result of [`pack`](Self::pack). Returns `None` for any other value.
    pub fn unpack(packed: &Value) -> Option<Self> {
        let (rows, columns) = packed.as_list()?.split_first()?;
        let mut block = Self::new(usize::try_from(rows.as_i64()?).ok()?, 0);

        for column in columns.as_chunks().0 {
            block.push(unpack(column, block.rows())?);
        }
        Some(block)
    }
}
