//! Bulk moves of values between buffers.

use squall_types::{Anchor, Route, Value};

use super::target::Target;

/// Moves a buffer's values out from front to back. Values that are not taken are dropped with it.
///
/// Safe code moves a [`Value`] through `Option<Value>` or `mem::take`, which the compiler copies in overlapping pieces.
/// That stalls on each value, and cost 7.7 of 54 ns per word in the word count benchmark, or 51% of the routing time.
/// Here a row is one plain copy.
pub struct Moving<'a> {
    /// The source buffer. Its length is 0 during the move, because this struct owns the values.
    from: &'a mut Vec<Value>,
    /// The start of the values that have not been moved, which are `at..end`.
    at: usize,
    end: usize,
}

impl<'a> Moving<'a> {
    /// Takes all values of a buffer, which is empty afterwards.
    #[allow(unsafe_code, reason = "measurably faster; see the documentation of `Moving`")]
    #[inline]
    pub fn new(from: &'a mut Vec<Value>) -> Self {
        let end = from.len();
        // SAFETY: a length of 0 is within the capacity and needs no initialised values. Leaking this struct only leaks
        // the values.
        unsafe { from.set_len(0) };
        Self { from, at: 0, end }
    }

    /// Returns up to `count` of the next values.
    #[inline]
    #[allow(unsafe_code, reason = "measurably faster; see the documentation of `Moving`")]
    pub fn peek(&self, count: usize) -> &[Value] {
        let count = count.min(self.end - self.at);
        // SAFETY: values `at..end` are initialised and owned by `self`, which is borrowed for as long as the slice.
        unsafe { std::slice::from_raw_parts(self.from.as_ptr().add(self.at), count) }
    }

    /// Moves up to `count` of the next values to the end of `to`.
    #[inline]
    #[allow(unsafe_code, reason = "measurably faster; see the documentation of `Moving`")]
    pub fn move_to(&mut self, to: &mut Vec<Value>, count: usize) {
        let count = count.min(self.end - self.at);
        to.reserve(count);
        // SAFETY: values `at..at + count` are initialised and owned by `self`. `to` has capacity for them, and is a
        // different buffer, because both are borrowed mutably. Ownership passes to `to`, because `at` moves past them
        // before anything can unwind.
        unsafe {
            let source = self.from.as_ptr().add(self.at);
            std::ptr::copy_nonoverlapping(source, to.as_mut_ptr().add(to.len()), count);
            to.set_len(to.len() + count);
        }
        self.at += count;
    }
}

impl Drop for Moving<'_> {
    #[allow(unsafe_code, reason = "measurably faster; see the documentation of `Moving`")]
    #[inline]
    fn drop(&mut self) {
        let left = self.end - self.at;
        // SAFETY: values `at..end` are initialised and owned only by `self`, and are not used afterwards.
        unsafe { std::ptr::slice_from_raw_parts_mut(self.from.as_mut_ptr().add(self.at), left).drop_in_place() };
    }
}

/// Clears a buffer whose values have `heap_bytes` of heap memory. If that is 0, nothing needs dropping, which saves 23
/// of 772 instructions per word in the word count benchmark.
#[allow(unsafe_code, reason = "measurably faster; see the function's documentation")]
#[inline]
pub fn empty(values: &mut Vec<Value>, heap_bytes: usize) {
    if heap_bytes > 0 {
        values.clear();
    } else {
        // SAFETY: a length of 0 is within the capacity and needs no initialised values. Skipping a drop can only leak,
        // and these values own no heap memory.
        unsafe { values.set_len(0) };
    }
}

/// Reserves space for `more` items, rounded up to a power of two as pushing would. The allocator reuses arbitrary sizes
/// less well, which cost 20 of 180 MB with 1,000 executors in a line.
fn make_room<T>(column: &mut Vec<T>, more: usize) {
    let (held, wanted) = (column.len(), column.len() + more);
    if wanted > column.capacity() {
        column.reserve_exact(wanted.next_power_of_two() - held);
    }
}

/// A row's destination: a target, and the route within it.
#[derive(Clone, Copy, Debug)]
pub struct Chosen {
    pub target: u16,
    pub route: Route,
}

/// Moves rows to their chosen targets, with their routes and any anchors, and leaves `values` empty. Each row has
/// `width` values, or one if `SINGLE` is set.
///
/// Rows are counted first, so that each batch reserves space once. Checking capacity in three columns for each row is a
/// third of the cost of moving it (65 instead of 40 instructions per word in the word count benchmark).
///
/// # Panics
/// Panics if a chosen target does not exist, or the numbers of values or anchors do not match the rows.
#[allow(unsafe_code, reason = "measurably faster; see the function's documentation")]
pub fn distribute<const SINGLE: bool, const TRACKED: bool>(
    values: &mut Vec<Value>,
    width: usize,
    anchors: &[Anchor],
    chosen: &[Chosen],
    targets: &mut [Target],
) {
    let width = if SINGLE { 1 } else { width };
    assert_eq!(values.len(), width * chosen.len(), "each row has its values");
    assert!(!TRACKED || anchors.len() == chosen.len(), "each row has its anchor");
    targets.iter_mut().for_each(|target| target.assigned_rows = 0);
    chosen.iter().for_each(|to| targets[usize::from(to.target)].assigned_rows += 1);
    for Target { batch, assigned_rows, .. } in &mut *targets {
        let rows = *assigned_rows as usize;
        make_room(&mut batch.values, rows * width);
        make_room(&mut batch.routes, rows);
        if TRACKED {
            make_room(&mut batch.anchors, rows);
        }
        batch.rows += *assigned_rows;
    }
    // SAFETY: a length of 0 is within the capacity and needs no initialised values. The loop below takes ownership of
    // all values.
    unsafe { values.set_len(0) };
    for (row, to) in chosen.iter().enumerate() {
        // SAFETY: `chosen` has not changed since its rows were counted, so the target exists, and each of its columns
        // has capacity for its rows. Row `row` has `width` initialised values, which are not used afterwards. They are
        // in a different buffer from the batch's, because both are borrowed mutably. Nothing in the loop unwinds.
        unsafe {
            let batch = &mut targets.get_unchecked_mut(usize::from(to.target)).batch;
            let at = batch.values.len();
            let from = values.as_ptr().add(row * width);
            std::ptr::copy_nonoverlapping(from, batch.values.as_mut_ptr().add(at), width);
            batch.values.set_len(at + width);
            let at = batch.routes.len();
            batch.routes.as_mut_ptr().add(at).write(to.route);
            batch.routes.set_len(at + 1);
            if TRACKED {
                let at = batch.anchors.len();
                batch.anchors.as_mut_ptr().add(at).write(*anchors.get_unchecked(row));
                batch.anchors.set_len(at + 1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use squall_types::{EdgeId, KeyGroup, RootId};

    use super::*;
    use crate::inbox::{Bound, Inbox};

    fn counted(count: usize) -> (Arc<[Value]>, Vec<Value>) {
        let items: Arc<[Value]> = Arc::from([Value::Null]);
        let values = (0..count).map(|_| Value::List(items.clone())).collect();
        (items, values)
    }

    #[test]
    fn every_value_is_moved_once_or_dropped_once() {
        let (items, mut values) = counted(10);
        let mut to = Vec::new();
        let mut moving = Moving::new(&mut values);
        moving.move_to(&mut to, 3);
        assert_eq!(moving.peek(100).len(), 7);
        moving.move_to(&mut to, 2);
        drop(moving);
        assert_eq!((values.len(), to.len()), (0, 5));
        assert_eq!(Arc::strong_count(&items), 6, "ours and the five moved");
        drop(to);
        assert_eq!(Arc::strong_count(&items), 1);
    }

    #[test]
    fn a_count_beyond_the_end_takes_the_remaining_values() {
        let (items, mut values) = counted(2);
        let mut to = vec![Value::Int(1)];
        let mut moving = Moving::new(&mut values);
        moving.move_to(&mut to, 9);
        moving.move_to(&mut to, 1);
        drop(moving);
        assert_eq!(to, [Value::Int(1), Value::List(items.clone()), Value::List(items)]);
    }

    #[test]
    fn the_buffer_can_be_used_again() {
        let mut values = vec![Value::Int(1), Value::Int(2)];
        let capacity = values.capacity();
        drop(Moving::new(&mut values));
        values.push(Value::Int(3));
        assert_eq!((values.as_slice(), values.capacity()), (&[Value::Int(3)][..], capacity));
    }

    fn targets(count: usize) -> Vec<Target> {
        (0..count).map(|_| Target::new(Arc::new(Inbox::new(Bound::DEFAULT)), 0, 0, 0, None)).collect()
    }

    /// Returns rows of `width` values whose values and anchors identify their row.
    fn rows(count: usize, width: usize) -> (Vec<Value>, Vec<Anchor>) {
        let values = (0..count * width).map(|at| Value::Bytes(at.to_le_bytes().into())).collect();
        let anchor = |row| Anchor { root: RootId::from_bits(row), edge: EdgeId::ZERO };
        (values, (1..=count as u64).map(anchor).collect())
    }

    fn distribute_any(
        width: usize,
        tracked: bool,
        values: &mut Vec<Value>,
        anchors: &[Anchor],
        to: &[Chosen],
        all: &mut [Target],
    ) {
        match (width, tracked) {
            (1, false) => distribute::<true, false>(values, 1, &[], to, all),
            (1, true) => distribute::<true, true>(values, 1, anchors, to, all),
            (_, false) => distribute::<false, false>(values, width, &[], to, all),
            (_, true) => distribute::<false, true>(values, width, anchors, to, all),
        }
    }

    proptest! {
        #[test]
        fn bulk_moves_match_pushing_rows_one_by_one(
            chosen in proptest::collection::vec((0_u16..5, any::<u16>()), 0..60),
            (width, tracked, runs) in (0_usize..4, any::<bool>(), 1_usize..4),
        ) {
            let (mut distributed, mut pushed) = (targets(5), targets(5));
            let mut buffer = Vec::new();
            for _ in 0..runs {
                let (values, anchors) = rows(chosen.len(), width);
                let route = |task| Route { task, group: KeyGroup::new(task / 2), source: task / 3 };
                let to: Vec<_> = chosen.iter().map(|&(target, task)| Chosen { target, route: route(task) }).collect();
                for (row, to) in to.iter().enumerate() {
                    let target = &mut pushed[usize::from(to.target)];
                    target.push_values(&values[row * width..][..width]);
                    target.push(tracked.then(|| anchors[row]), Some(to.route));
                }
                buffer.extend(values);
                distribute_any(width, tracked, &mut buffer, &anchors, &to, &mut distributed);
                prop_assert!(buffer.is_empty());
            }
            for (Target { batch: distributed, .. }, Target { batch: pushed, .. }) in distributed.iter().zip(&pushed) {
                prop_assert_eq!(distributed.rows, pushed.rows);
                prop_assert_eq!(&distributed.values, &pushed.values);
                prop_assert_eq!(&distributed.anchors, &pushed.anchors);
                prop_assert_eq!(&distributed.routes, &pushed.routes);
            }
        }
    }

    #[test]
    fn dealt_values_are_dropped_once_with_their_batch() {
        let (items, mut values) = counted(10);
        let mut all = targets(2);
        let chosen: Vec<_> = (0..10).map(|row| Chosen { target: row % 2, route: Route::FIRST }).collect();
        distribute::<true, false>(&mut values, 1, &[], &chosen, &mut all);
        assert_eq!(Arc::strong_count(&items), 11);
        drop(all);
        assert_eq!(Arc::strong_count(&items), 1);
    }

    #[test]
    #[should_panic(expected = "each row has its values")]
    fn rows_without_values_are_refused() {
        distribute::<true, false>(&mut vec![], 1, &[], &[Chosen { target: 0, route: Route::FIRST }], &mut targets(1));
    }

    #[test]
    #[should_panic(expected = "index out of bounds")]
    fn a_target_that_does_not_exist_is_refused_before_anything_is_moved() {
        let chosen = [Chosen { target: 1, route: Route::FIRST }];
        distribute::<true, false>(&mut vec![Value::Null], 1, &[], &chosen, &mut targets(1));
    }

    #[test]
    fn emptying_drops_heap_values() {
        let (items, mut values) = counted(3);
        empty(&mut values, 9);
        assert_eq!((values.len(), Arc::strong_count(&items)), (0, 1));
        let mut values = vec![Value::Int(1), Value::from("short")];
        empty(&mut values, 0);
        assert!(values.is_empty() && values.capacity() >= 2);
    }
}
