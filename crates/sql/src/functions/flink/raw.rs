//! Flink's `raw` format for numbers and booleans, which is big-endian. The translation of a script writes these calls.

use squall_types::Value;

use super::number::{double, real, wrap};
use super::types::Kind;
use super::{Call, Compiled, strict};
use crate::EvalError;
use crate::functions::param::{Bool, Bytes, Int, Param as _};

/// Returns the bytes that a value takes.
fn size(kind: Kind) -> Option<usize> {
    match kind {
        Kind::Bool => Some(1),
        Kind::Int(bits) => Some(usize::from(bits / 8)),
        Kind::Real => Some(4),
        Kind::Double => Some(8),
        _ => None,
    }
}

/// Compiles `RAW_BYTES(value)`.
pub(super) fn write(call: &Call<'_>) -> Compiled {
    let [Some(kind)] = call.kinds()[..] else { return Ok(None) };
    let Some(size) = size(kind) else { return Ok(None) };

    Ok(Some(strict(call, Kind::Bytes, move |[value]| {
        let bits = match kind {
            Kind::Bool => u64::from(Bool::read(&(), value)?),
            Kind::Real => u64::from((double(value, kind)? as f32).to_bits()),
            Kind::Double => double(value, kind)?.to_bits(),
            _ => Int::read(&(), value)?.cast_unsigned(),
        };
        Ok(Value::Bytes(bits.to_be_bytes()[8 - size..].into()))
    })))
}

/// Compiles `RAW_VALUE(bytes, CAST(NULL AS type))`.
pub(super) fn read(call: &Call<'_>) -> Compiled {
    let [Some(Kind::Bytes), Some(kind)] = call.kinds()[..] else { return Ok(None) };
    let Some(size) = size(kind) else { return Ok(None) };

    let only_bytes = Call { args: call.args[..1].to_vec(), ..call.clone() };
    Ok(Some(strict(&only_bytes, kind, move |[value]| {
        let bytes = Bytes::read(&(), value)?;
        if bytes.len() != size {
            return Err(EvalError::new(format!("the raw value has {} bytes, but its type has {size}", bytes.len())));
        }

        let bits = bytes.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte));
        Ok(match kind {
            Kind::Int(width) => Value::Int(wrap(bits.cast_signed(), width)),
            Kind::Real => real(f32::from_bits(bits as u32)),
            Kind::Double => Value::Float(f64::from_bits(bits)),
            _ => Value::Bool(bits != 0),
        })
    })))
}
