//! Computes generated rows.
//!
//! Each random number is a hash of the seed, the field's name and the row's number. Adding a field therefore changes
//! no other field, and only walks have state.

use std::fmt::Write;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{RecordBatch, Str, Timestamp, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(super) enum Rule {
    Sequence { start: i64, step: i64, cycle: u64 },
    Int { min: i64, count: u128 },
    Float { min: f64, max: f64, scale: Option<f64> },
    Choice { values: Vec<Value>, bounds: Vec<f64>, total: f64 },
    Walk { min: f64, max: f64, step: f64, start: Option<f64>, per: Option<usize>, scale: Option<f64> },
    Template(Vec<Piece>),
    Timestamp { start: Option<Timestamp>, step: u128, jitter: Duration },
}

pub(super) enum Piece {
    Text(String),
    Field(usize),
}

/// The seed and rule of each field.
pub(super) struct Rules(pub Vec<(u64, Rule)>);

/// Everything needed to continue with the same rows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// The number of rows generated.
    pub row: u64,
    /// The last value of each walk, by field and by the value of `per`.
    walks: Vec<Vec<Option<f64>>>,
}

fn random(seed: u64, row: u64) -> u64 {
    xxh3_64_with_seed(&row.to_le_bytes(), seed)
}

/// Returns a number from 0 up to, but not including, 1.
fn fraction(seed: u64, row: u64) -> f64 {
    (random(seed, row) >> 11) as f64 / (1_u64 << 53) as f64
}

fn round(number: f64, scale: Option<f64>) -> Value {
    let rounded = scale.map(|scale| (number * scale).round() / scale).filter(|rounded| rounded.is_finite());
    Value::Float(rounded.unwrap_or(number))
}

impl Rules {
    /// Returns `true` if a row depends on the time at which it is generated.
    pub fn reads_clock(&self) -> bool {
        self.0.iter().any(|(_, rule)| matches!(rule, Rule::Timestamp { start: None, .. }))
    }

    /// Generates the next `count` rows.
    pub fn batch(&self, position: &mut Position, count: usize, now: Timestamp) -> RecordBatch {
        let width = self.0.len();
        let (mut batch, mut values) = (RecordBatch::with_capacity(width, count), vec![Value::Null; width]);
        let mut text = String::new();
        position.walks.resize(width, Vec::new());
        for _ in 0..count {
            for (field, value) in values.iter_mut().enumerate() {
                *value = self.value(field, position, now);
            }
            for (field, (_, rule)) in self.0.iter().enumerate() {
                if let Rule::Template(pieces) = rule {
                    render(pieces, &values, &mut text);
                    values[field] = Value::Str(Str::new(&text));
                }
            }
            batch.push(values.iter_mut().map(std::mem::take));
            position.row += 1;
        }
        batch
    }

    /// Returns the index of a row's value among the possible values of a discrete field.
    fn ordinal(&self, field: usize, row: u64) -> u64 {
        match &self.0[field] {
            (_, Rule::Sequence { cycle, .. }) => row % cycle,
            (seed, Rule::Int { count, .. }) => ((u128::from(random(*seed, row)) * count) >> 64) as u64,
            (seed, Rule::Choice { bounds, total, .. }) => {
                let drawn = fraction(*seed, row) * total;
                bounds.partition_point(|bound| *bound <= drawn).min(bounds.len() - 1) as u64
            }
            _ => 0,
        }
    }

    fn value(&self, field: usize, position: &mut Position, now: Timestamp) -> Value {
        let ((seed, rule), row) = (&self.0[field], position.row);
        match *rule {
            Rule::Sequence { start, step, .. } => {
                Value::Int(start.wrapping_add(step.wrapping_mul(self.ordinal(field, row) as i64)))
            }
            Rule::Int { min, .. } => Value::Int(min.wrapping_add_unsigned(self.ordinal(field, row))),
            Rule::Float { min, max, scale } => round(min + (max - min) * fraction(*seed, row), scale),
            Rule::Choice { ref values, .. } => values[self.ordinal(field, row) as usize].clone(),
            Rule::Walk { min, max, step, start, per, scale } => {
                let (walks, key) = (&mut position.walks[field], per.map_or(0, |per| self.ordinal(per, row) as usize));
                walks.resize(walks.len().max(key + 1), None);
                let next = match walks[key] {
                    Some(last) => (last + step * (2.0 * fraction(*seed, row) - 1.0)).clamp(min, max),
                    None => start.unwrap_or_else(|| min + (max - min) * fraction(*seed, row)),
                };
                walks[key] = Some(next);
                round(next, scale)
            }
            Rule::Template(_) => Value::Null,
            Rule::Timestamp { start, step, jitter } => {
                let elapsed = u64::try_from(step.saturating_mul(row.into()) / 1_000).unwrap_or(u64::MAX);
                let time = start.map_or(now, |start| start + Duration::from_micros(elapsed));
                let early = (jitter.as_millis() as f64 * fraction(*seed, row)) as u64;
                Value::Timestamp(time - Duration::from_millis(early))
            }
        }
    }
}

fn render(pieces: &[Piece], values: &[Value], text: &mut String) {
    text.clear();
    for piece in pieces {
        // Writing to a string cannot fail.
        let _ = match piece {
            Piece::Text(literal) => text.write_str(literal),
            Piece::Field(field) => match &values[*field] {
                Value::Str(value) => text.write_str(value),
                Value::Bool(value) => write!(text, "{value}"),
                Value::Int(value) => write!(text, "{value}"),
                Value::Float(value) => write!(text, "{value}"),
                Value::Timestamp(value) => write!(text, "{value}"),
                _ => Ok(()),
            },
        };
    }
}
