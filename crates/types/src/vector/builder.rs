//! Collects values in the most compact form that holds them all.

use std::mem::{self, ManuallyDrop};

use super::{Data, Vector};
use crate::{Timestamp, Value};

#[derive(Debug)]
enum Items {
    /// All values so far are null.
    None,
    Bools(Vec<bool>),
    Ints(Vec<i64>),
    Floats(Vec<f64>),
    Timestamps(Vec<Timestamp>),
    Values(Vec<Value>),
}

/// Builds a [`Vector`] value by value.
#[derive(Debug)]
pub struct VectorBuilder {
    items: Items,
    /// The nulls among typed items. It ends with the last of them.
    mask: Vec<bool>,
    rows: usize,
    capacity: usize,
    heap_bytes: usize,
}

impl VectorBuilder {
    /// Creates a builder that expects about this many rows.
    pub fn new(capacity: usize) -> Self {
        Self { items: Items::None, mask: Vec::new(), rows: 0, capacity, heap_bytes: 0 }
    }

    /// Returns the heap memory of the values so far.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    /// Appends a value.
    #[inline]
    pub fn push(&mut self, value: Value) {
        // A number owns no memory, and the destructor of a value is not inlined.
        let value = ManuallyDrop::new(value);

        match (&mut self.items, &*value) {
            (Items::Ints(items), Value::Int(number)) => items.push(*number),
            (Items::Floats(items), Value::Float(number)) => items.push(*number),
            (Items::Timestamps(items), Value::Timestamp(time)) => items.push(*time),
            (Items::Bools(items), Value::Bool(truth)) => items.push(*truth),
            (Items::Values(items), _) => {
                self.heap_bytes += value.heap_bytes();
                items.push(ManuallyDrop::into_inner(value));
            }
            (_, Value::Null) => self.push_null(),
            _ => return self.change_form(ManuallyDrop::into_inner(value)),
        }
        self.rows += 1;
    }

    fn push_null(&mut self) {
        self.mask.resize(self.rows, false);
        self.mask.push(true);

        match &mut self.items {
            Items::None => {}
            Items::Bools(items) => items.push(false),
            Items::Ints(items) => items.push(0),
            Items::Floats(items) => items.push(0.0),
            Items::Timestamps(items) => items.push(Timestamp::from_micros(0)),
            Items::Values(items) => items.push(Value::Null),
        }
    }

    /// Appends a value that the items cannot hold.
    #[cold]
    fn change_form(&mut self, value: Value) {
        self.items = match (&self.items, &value) {
            (Items::None, Value::Bool(_)) => Items::Bools(self.filled(false)),
            (Items::None, Value::Int(_)) => Items::Ints(self.filled(0)),
            (Items::None, Value::Float(_)) => Items::Floats(self.filled(0.0)),
            (Items::None, Value::Timestamp(_)) => Items::Timestamps(self.filled(Timestamp::from_micros(0))),
            _ => {
                let mut values = Vec::with_capacity(self.capacity);
                let earlier = self.take();
                values.extend((0..self.rows).map(|row| earlier.value(row)));
                Items::Values(values)
            }
        };
        self.push(value);
    }

    /// Returns an item for each row so far.
    fn filled<T: Clone>(&self, item: T) -> Vec<T> {
        let mut items = Vec::with_capacity(self.capacity);
        items.resize(self.rows, item);
        items
    }

    fn take(&mut self) -> Vector {
        let mut mask = mem::take(&mut self.mask);
        let data = match mem::replace(&mut self.items, Items::None) {
            Items::None => return Vector::constant(Value::Null, self.rows),
            Items::Bools(items) => Data::Bools(items),
            Items::Ints(items) => Data::Ints(items),
            Items::Floats(items) => Data::Floats(items),
            Items::Timestamps(items) => Data::Timestamps(items),
            Items::Values(items) => Data::Values(items.into()),
        };

        if mask.is_empty() {
            return Vector::new(data);
        }
        mask.resize(self.rows, false);
        Vector::new(data).with_nulls(Some(mask))
    }

    /// Returns the vector.
    pub fn finish(mut self) -> Vector {
        self.take()
    }
}

impl FromIterator<Value> for Vector {
    fn from_iter<I: IntoIterator<Item = Value>>(values: I) -> Self {
        let values = values.into_iter();

        let mut builder = VectorBuilder::new(values.size_hint().0);
        for value in values {
            builder.push(value);
        }
        builder.finish()
    }
}
