//! Implements `IntoRow` for Rust tuples, collections of values and received rows.

use super::{IntoRow, RowWriter, ToValue};
use crate::{OwnedTuple, Tuple, Value};

/// Implements `IntoRow` for Rust tuples.
macro_rules! tuples {
    ($(($($name:ident)*))+) => {$(
        impl<$($name: ToValue),*> IntoRow for ($($name,)*) {
            const WIDTH: Option<usize> = Some([$(stringify!($name)),*].len());

            fn fields() -> Option<&'static [&'static str]> {
                None
            }
            #[inline]
            #[expect(non_snake_case, reason = "each variable is named after its type parameter")]
            fn write(self, row: &mut RowWriter<'_>) {
                let ($($name,)*) = self;
                $(row.put($name);)*
            }
        }
    )+};
}

tuples! {
    (A)
    (A B)
    (A B C)
    (A B C D)
    (A B C D E)
    (A B C D E F)
    (A B C D E F G)
    (A B C D E F G H)
}

/// A row without fields.
impl IntoRow for () {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }
    #[inline]
    fn write(self, _: &mut RowWriter<'_>) {}
}

/// Collections of values.
macro_rules! values {
    ($($({ const $n:ident: usize })? $type:ty: |$own:ident| $method:ident($values:expr);)+) => {$(
        impl $(<const $n: usize>)? IntoRow for $type {
            fn fields() -> Option<&'static [&'static str]> {
                None
            }
            #[inline]
            fn write(self, row: &mut RowWriter<'_>) {
                let $own = self;
                row.$method($values);
            }
        }
    )+};
}

values! {
    { const N: usize } [Value; N]: |values| extend(values);
    Vec<Value>: |values| extend(values);
    &[Value]: |values| copy(values);
    Tuple<'_>: |tuple| copy(tuple.values());
    &Tuple<'_>: |tuple| copy(tuple.values());
    OwnedTuple: |tuple| extend(tuple.into_values());
    &OwnedTuple: |tuple| copy(tuple.view().values());
}
