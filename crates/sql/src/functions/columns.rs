//! Runs built-in functions over whole columns. See the macro `looped!`.

use std::borrow::Cow;
use std::sync::Arc;

use squall_types::Timestamp;
use squall_types::vector::{Data, Vector};

use super::interval::Interval;
use super::param::{Calendar, Compile, Compiled, Day, Float, Int, Local, Micros, Param, Text, Time};
use crate::expr::node::Eval;

/// A type of parameter that can be read from a column.
pub(super) trait ColumnParam: Param {
    type Column<'a>;

    /// Returns `None` if the vector has another form, so that the call must run row by row.
    fn open<'a>(state: &'a Self::State, vector: &'a Vector) -> Option<Self::Column<'a>>;

    /// Returns the argument of a row in which it is not NULL.
    fn item<'a>(column: &'a Self::Column<'_>, row: usize) -> Eval<Self::Item<'a>>;
}

macro_rules! slices {
    ($($name:ident: $item:ty, $view:ident;)+) => {$(
        impl ColumnParam for $name {
            type Column<'a> = Cow<'a, [$item]>;

            fn open<'a>((): &'a (), vector: &'a Vector) -> Option<Cow<'a, [$item]>> {
                vector.$view()
            }

            #[inline]
            fn item(column: &Cow<'_, [$item]>, row: usize) -> Eval<$item> {
                Ok(column[row])
            }
        }
    )+};
}

slices! {
    Int: i64, ints;
    Micros: i64, ints;
    Float: f64, floats;
    Day: Timestamp, timestamps;
    Time: Timestamp, timestamps;
    Local: Timestamp, timestamps;
}

impl ColumnParam for Text {
    type Column<'a> = &'a Vector;

    fn open<'a>((): &'a (), vector: &'a Vector) -> Option<&'a Vector> {
        Some(vector)
    }

    #[inline]
    fn item<'a>(column: &'a &Vector, row: usize) -> Eval<&'a str> {
        if let Data::Texts(texts) = column.data() {
            return Ok(texts.get(row));
        }

        match column.get(row) {
            Cow::Borrowed(value) => Self::read(&(), value),
            Cow::Owned(other) => Err(crate::expr::node::mismatch(Self::TYPE, &other)),
        }
    }
}

impl ColumnParam for Calendar {
    type Column<'a> = Interval;

    fn open((): &(), vector: &Vector) -> Option<Interval> {
        Interval::from_value(vector.as_constant()?)
    }

    #[inline]
    fn item(constant: &Interval, _: usize) -> Eval<Interval> {
        Ok(*constant)
    }
}

impl<T: Compile> ColumnParam for Compiled<T> {
    type Column<'a> = &'a T;

    fn open<'a>(state: &'a Option<T>, _: &'a Vector) -> Option<&'a T> {
        state.as_ref()
    }

    #[inline]
    fn item<'a>(constant: &'a &T, _: usize) -> Eval<Cow<'a, T>> {
        Ok(Cow::Borrowed(constant))
    }
}

/// An item of a typed column.
pub(super) trait Cell: Copy {
    /// The item of a row that is NULL.
    const BLANK: Self;

    fn data(items: Vec<Self>) -> Data;
}

/// The result of a function that has a column form.
pub(super) trait IntoCell {
    type Cell: Cell;

    fn into_cell(self) -> Eval<Self::Cell>;
}

macro_rules! cells {
    ($($type:ty: $variant:ident, $blank:expr;)+) => {$(
        impl Cell for $type {
            const BLANK: Self = $blank;

            fn data(items: Vec<Self>) -> Data {
                Data::$variant(items)
            }
        }

        impl IntoCell for $type {
            type Cell = Self;

            #[inline]
            fn into_cell(self) -> Eval<Self> {
                Ok(self)
            }
        }
    )+};
}

cells! {
    bool: Bools, false;
    i64: Ints, 0;
    f64: Floats, 0.0;
    Timestamp: Timestamps, Timestamp::from_micros(0);
}

impl IntoCell for usize {
    type Cell = i64;

    #[inline]
    fn into_cell(self) -> Eval<i64> {
        Ok(self as i64)
    }
}

impl<T: IntoCell> IntoCell for Eval<T> {
    type Cell = T::Cell;

    #[inline]
    fn into_cell(self) -> Eval<T::Cell> {
        self?.into_cell()
    }
}

/// Marks the rows in which any of some vectors is NULL.
pub(crate) fn any_null(vectors: &[Arc<Vector>]) -> Option<Vec<bool>> {
    let mut marked = vectors.iter().filter_map(|vector| vector.nulls());
    let mut nulls = marked.next()?.into_owned();

    for other in marked {
        for (null, other) in nulls.iter_mut().zip(other.iter()) {
            *null |= other;
        }
    }
    Some(nulls)
}

/// Calls a function for each row in which no argument is NULL. Returns `None` if a call fails.
#[inline]
pub(super) fn each_row<T: Cell>(arguments: &[Arc<Vector>], call: impl Fn(usize) -> Eval<T>) -> Option<Vector> {
    let nulls = any_null(arguments);
    let mut results = vec![T::BLANK; arguments.first()?.rows()];

    for (row, result) in results.iter_mut().enumerate() {
        if !nulls.as_ref().is_some_and(|nulls| nulls[row]) {
            *result = call(row).ok()?;
        }
    }
    Some(Vector::new(T::data(results)).with_nulls(nulls))
}
