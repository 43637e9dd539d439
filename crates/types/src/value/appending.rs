//! Appends a value to a vector by constructing it in place.

use crate::Value;

/// Reserves capacity, then constructs the result of `make` in place.
///
/// With `Vec::push`, the value exists while the buffer may grow, so it is written to memory twice. `Vec::extend` with
/// one item adds a check and is not inlined, which costs 16 of 750 instructions per word in the word count benchmark.
#[inline(always)]
#[allow(unsafe_code, reason = "measurably faster; see the function's documentation")]
pub(crate) fn append_with(values: &mut Vec<Value>, make: impl FnOnce() -> Value) {
    if values.len() == values.capacity() {
        grow(values);
    }
    let value = make();
    let at = values.len();
    // SAFETY: the vector is borrowed exclusively, so `make` cannot take the capacity that was reserved above. `at`
    // points to the first spare element, which is initialised before the length includes it.
    unsafe {
        values.as_mut_ptr().add(at).write(value);
        values.set_len(at + 1);
    }
}

#[cold]
#[inline(never)]
fn grow(values: &mut Vec<Value>) {
    values.reserve(1);
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::Arc;

    use super::*;

    #[test]
    fn values_keep_their_order_as_the_buffer_grows() {
        let mut values = Vec::new();
        for number in 0..1_000 {
            append_with(&mut values, || Value::Int(number));
        }
        assert!(values.iter().map(Value::as_i64).eq((0..1_000).map(Some)));
    }

    #[test]
    fn a_panic_keeps_existing_values_and_drops_nothing_twice() {
        let items: Arc<[Value]> = Arc::from([Value::Null]);
        let mut values = Vec::new();
        append_with(&mut values, || Value::List(items.clone()));
        let broken = || -> Value { panic!("on purpose") };
        assert!(catch_unwind(AssertUnwindSafe(|| append_with(&mut values, broken))).is_err());
        append_with(&mut values, || Value::List(items.clone()));
        assert_eq!((values.len(), Arc::strong_count(&items)), (2, 3));
        drop(values);
        assert_eq!(Arc::strong_count(&items), 1);
    }
}
