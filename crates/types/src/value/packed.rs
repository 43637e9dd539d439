//! Strings that share one allocation while their rows pass through a pipeline.
//!
//! One thread creates a row's strings and another usually frees them, so an allocation for each string misses the CPU's
//! cache on both. Packing them into blocks makes Nexmark's q7 and q18 about 20% faster. It needs `unsafe` code, because
//! a block is still being filled while other threads read its earlier strings.

use std::cell::{RefCell, UnsafeCell};
use std::mem::MaybeUninit;
use std::panic::RefUnwindSafe;
use std::ptr::NonNull;
use std::sync::Arc;

use super::Value;

/// The room in a block. With its reference counts, a block fills an allocation of 2 KiB.
const BLOCK_BYTES: usize = (2 << 10) - 2 * size_of::<usize>();
/// Longer strings get their own allocation, so at most a quarter of a full block is unused.
pub(super) const MAX_PACKED: usize = 512;
/// Values may keep blocks alive that take up to this many times their own memory.
const MAX_WASTE: usize = 4;
/// The most references to a block that are counted ahead.
const MAX_REFERENCES: usize = 64;

/// An append-only buffer. Each byte is written at most once, by its [`Open`].
#[repr(transparent)]
struct Block(UnsafeCell<MaybeUninit<[u8; BLOCK_BYTES]>>);

/// A panic cannot expose a partly written string, because its `Packed` is created last.
impl RefUnwindSafe for Block {}

/// An `Arc<Block>` in raw form. Clippy would see the cell in a plain one, and warn each user of a map with `Value` keys.
struct BlockRef(NonNull<Block>);

#[allow(unsafe_code, reason = "measurably faster; see the module's documentation")]
// SAFETY: the reference count is atomic, and threads read only the ranges of `Packed` values. A range is written before
// its `Packed` exists and never again, and passing a `Packed` to another thread orders that write before the reads there.
unsafe impl Send for BlockRef {}

#[allow(unsafe_code, reason = "measurably faster; see the module's documentation")]
// SAFETY: as for `Send`.
unsafe impl Sync for BlockRef {}

#[allow(unsafe_code, reason = "measurably faster; see the module's documentation")]
impl BlockRef {
    fn new() -> Self {
        let block = Arc::into_raw(Arc::<Block>::new_uninit());
        // SAFETY: the pointer of an `Arc` is not null. `MaybeUninit<Block>` has the layout of `Block`, which needs no
        // initialisation, so the pointer is valid for an `Arc<Block>`.
        Self(unsafe { NonNull::new_unchecked(block.cast_mut().cast()) })
    }

    /// Returns a pointer to the block's first byte.
    #[inline]
    fn bytes(&self) -> *mut u8 {
        self.0.as_ptr().cast()
    }
}

#[allow(unsafe_code, reason = "measurably faster; see the module's documentation")]
impl Clone for BlockRef {
    #[inline]
    fn clone(&self) -> Self {
        // SAFETY: the pointer is from `Arc::into_raw`, and `self` holds one count.
        unsafe { Arc::increment_strong_count(self.0.as_ptr()) };
        Self(self.0)
    }
}

#[allow(unsafe_code, reason = "measurably faster; see the module's documentation")]
impl Drop for BlockRef {
    #[inline]
    fn drop(&mut self) {
        // SAFETY: the pointer is from `Arc::into_raw`, and `self` gives up its one count.
        unsafe { Arc::decrement_strong_count(self.0.as_ptr()) };
    }
}

thread_local! {
    /// The block that this thread fills.
    static OPEN: RefCell<Option<Open>> = const { RefCell::new(None) };
}

/// The only writer of a block.
struct Open {
    block: BlockRef,
    used: usize,
    /// References for the next strings. Counting a reference right after a copy would wait for the copy's cache misses.
    references: Vec<BlockRef>,
}

impl Open {
    /// Starts a block. `references` is a buffer to reuse.
    fn new(mut references: Vec<BlockRef>) -> Self {
        references.clear();
        Self { block: BlockRef::new(), used: 0, references }
    }

    #[inline(always)]
    #[allow(unsafe_code, reason = "measurably faster; see the module's documentation")]
    fn append(&mut self, text: &str) -> Packed {
        assert!(text.len() <= MAX_PACKED, "a packed string must fit into a block");
        if BLOCK_BYTES - self.used < text.len() {
            *self = Self::new(std::mem::take(&mut self.references));
        }
        let block = self.references.pop().unwrap_or_else(|| {
            // The rest of the block is likely to get strings of a similar length.
            let count = (BLOCK_BYTES - self.used - text.len()) / text.len().max(1);
            self.references.resize_with(count.min(MAX_REFERENCES), || self.block.clone());
            self.block.clone()
        });
        let start = self.used;
        self.used += text.len();
        // SAFETY: `start..self.used` is within the block, as checked above. `used` only grows and the block has no other
        // writer, so no `Packed` covers this range yet. Nothing else reads or writes it, and `text` does not overlap it.
        unsafe { self.block.bytes().add(start).copy_from_nonoverlapping(text.as_ptr(), text.len()) };
        Packed { block, range: (start as u32) << 16 | text.len() as u32 }
    }
}

/// A string in a block.
#[derive(Clone)]
pub(super) struct Packed {
    block: BlockRef,
    /// The start in the high 16 bits and the length in the low ones. One field lets a `Packed` be returned in registers.
    range: u32,
}

impl Packed {
    /// Copies `text` to this thread's open block.
    ///
    /// # Panics
    /// Panics if `text` is longer than [`MAX_PACKED`].
    #[inline(never)]
    pub fn new(text: &str) -> Self {
        let packed = OPEN.try_with(|open| open.borrow_mut().get_or_insert_with(|| Open::new(Vec::new())).append(text));
        // The open block is gone while a thread's other destructors run.
        packed.unwrap_or_else(|_| Open::new(Vec::new()).append(text))
    }

    #[inline]
    pub fn len(&self) -> usize {
        (self.range & 0xffff) as usize
    }

    #[inline]
    #[allow(unsafe_code, reason = "measurably faster; see the module's documentation")]
    pub fn as_str(&self) -> &str {
        // SAFETY: `append` has copied a whole `str` to this range, which is never written again. `self` keeps the block
        // alive. The reference covers only the range, so it does not alias later writes to the block.
        unsafe {
            let start = self.block.bytes().add((self.range >> 16) as usize);
            str::from_utf8_unchecked(std::slice::from_raw_parts(start, self.len()))
        }
    }
}

impl Value {
    /// Gives [packed](crate::Str::packed) strings their own allocations, if their blocks take much more memory than
    /// `values` themselves. Call it before holding on to a selection of rows.
    #[doc(hidden)]
    pub fn release_sparse_blocks(values: &mut [Self]) {
        // A joined row has strings from several blocks. A block that returns later is counted again, which is safe.
        let (mut recent, mut blocks, mut bytes) = ([std::ptr::null_mut(); 4], 0, size_of_val(values));
        for packed in values.iter().filter_map(Self::as_packed) {
            bytes += packed.len();
            if !recent.contains(&packed.block.bytes()) {
                recent[blocks % recent.len()] = packed.block.bytes();
                blocks += 1;
            }
        }
        if blocks * BLOCK_BYTES > MAX_WASTE * bytes {
            values.iter_mut().filter(|value| value.as_packed().is_some()).for_each(|value| *value = value.clone());
        }
    }

    #[inline]
    fn as_packed(&self) -> Option<&Packed> {
        if let Self::Str(text) = self { text.as_packed() } else { None }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "blocks cross threads; no set is iterated")]
mod tests {
    use std::collections::HashSet;
    use std::mem::ManuallyDrop;
    use std::panic::UnwindSafe;
    use std::sync::{Weak, mpsc};
    use std::thread::Builder;

    use proptest::prelude::*;

    use super::*;
    use crate::{IntoRow, RowWriter, Str, Timestamp};

    fn text(number: usize) -> String {
        format!("{number}é").repeat(number % 200)
    }

    fn packed_values(count: usize) -> Vec<Value> {
        (0..count).map(|number| Value::Str(Str::packed(&format!("{number:040}")))).collect()
    }

    #[allow(unsafe_code, reason = "observes the reference count")]
    fn block_of(value: &Value) -> Weak<Block> {
        let block = ManuallyDrop::new(value.as_packed().unwrap().block.clone());
        // SAFETY: the pointer is from `Arc::into_raw`, and `block` passes on its count.
        Arc::downgrade(&unsafe { Arc::from_raw(block.0.as_ptr()) })
    }

    #[test]
    fn strings_of_any_length_are_read_on_another_thread_while_their_block_fills() {
        let (sender, receiver) = mpsc::sync_channel(1);
        let writer =
            Builder::new().spawn(move || (0..2_000).try_for_each(|at| sender.send(Str::packed(&text(at))))).unwrap();
        let received: Vec<_> = receiver.iter().enumerate().inspect(|(at, own)| assert_eq!(*own, &*text(*at))).collect();
        writer.join().unwrap().unwrap();
        assert_eq!(received.len(), 2_000);
        for (at, own) in received {
            assert_eq!(own.heap_bytes(), Str::new(&own).heap_bytes());
            assert_eq!(String::from(own), text(at));
        }
    }

    #[test]
    fn a_copied_row_keeps_its_block_and_a_clone_does_not() {
        let (values, mut copied) = (packed_values(200), Vec::new());
        let (block, clone) = (block_of(&values[0]), values[0].clone());
        RowWriter::new(&mut copied, &mut 0).copy(&values[..1]);
        drop(values);
        assert_eq!((block.strong_count(), &copied[0]), (1, &clone));
        drop(copied);
        assert_eq!(block.strong_count(), 0);
    }

    #[test]
    fn values_can_still_cross_threads_and_panics() {
        fn through<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>(value: T) -> T {
            value
        }
        assert_eq!(through(Str::packed(&text(50))), &*text(50));
        assert_eq!(size_of::<Value>(), 24);
    }

    #[test]
    fn only_strings_of_medium_length_are_packed() {
        for (length, is_packed) in [(0, false), (24, false), (25, true), (MAX_PACKED, true), (MAX_PACKED + 1, false)] {
            let (text, mut values, mut heap_bytes) = ("x".repeat(length), Vec::new(), 0);
            RowWriter::new(&mut values, &mut heap_bytes).put(text.as_str());
            assert_eq!(values[0].as_packed().is_some(), is_packed, "{length}");
            assert_eq!((values[0].as_str(), heap_bytes), (Some(&*text), values[0].heap_bytes()));
        }
    }

    #[test]
    fn a_block_is_freed_after_its_thread_has_ended() {
        let values = Builder::new().spawn(|| packed_values(3)).unwrap().join().unwrap();
        let block = block_of(&values[0]);
        // The references that were counted ahead are gone.
        assert_eq!(block.strong_count(), 3);
        drop(values);
        assert_eq!(block.strong_count(), 0);
    }

    #[test]
    fn several_threads_can_copy_and_drop_the_strings_of_one_block() {
        let values = Builder::new().spawn(|| packed_values(10)).unwrap().join().unwrap();
        let copy_often = || {
            for _ in 0..1_000 {
                let mut copied = Vec::new();
                RowWriter::new(&mut copied, &mut 0).copy(&values);
                assert_eq!(copied, values);
            }
        };
        std::thread::scope(|scope| _ = [scope.spawn(copy_often), scope.spawn(copy_often)]);
        assert_eq!(block_of(&values[0]).strong_count(), values.len());
    }

    #[test]
    fn an_emitted_row_keeps_all_kinds_of_values_and_counts_their_memory() {
        let row = [
            Value::Null,
            Value::Bool(true),
            Value::Int(-1),
            Value::Float(0.5),
            Value::Timestamp(Timestamp::from_micros(7)),
            Value::Str(Str::new("short")),
            Value::Str(Str::new(&text(30))),
            Value::Str(Str::from(text(31))),
            Value::Str(Str::packed(&text(32))),
            Value::Bytes(vec![1, 2].into()),
            Value::List([Value::Int(1)].into()),
        ];
        let (mut values, mut heap_bytes) = (Vec::new(), 0);
        row.as_slice().write(&mut RowWriter::new(&mut values, &mut heap_bytes));
        assert_eq!(values, row);
        assert_eq!(heap_bytes, row.iter().map(Value::heap_bytes).sum::<usize>());
        assert_eq!(values.iter().position(|value| value.as_packed().is_some()), Some(8));
    }

    #[test]
    fn rows_that_alternate_between_blocks_stay_packed() {
        let (left, right) = (packed_values(500), packed_values(500));
        let mut joined: Vec<_> = left.into_iter().zip(right).flat_map(<[_; 2]>::from).collect();
        Value::release_sparse_blocks(&mut joined);
        assert!(joined.iter().all(|value| value.as_packed().is_some()));
    }

    proptest! {
        #[test]
        fn packed_strings_behave_like_others(texts in prop::collection::vec(".{0,160}", 1..30)) {
            let [packed, plain] =
                [Str::packed, Str::new].map(|new| texts.iter().map(|text| Value::Str(new(text))).collect::<Vec<_>>());
            prop_assert_eq!(&packed, &plain);
            prop_assert_eq!(format!("{packed:?}"), format!("{plain:?}"));
            prop_assert_eq!(serde_json::to_string(&packed).unwrap(), serde_json::to_string(&plain).unwrap());
            prop_assert_eq!(packed.iter().max(), plain.iter().max());
            let set: HashSet<_> = plain.iter().collect();
            prop_assert!(packed.iter().all(|value| set.contains(value)));
        }

        #[test]
        fn no_selection_keeps_many_times_its_own_memory(
            rows in prop::collection::vec((25..=MAX_PACKED, 0..100), 1..300),
            share in 1..100,
        ) {
            let all = rows.iter().map(|(length, draw)| (Value::Str(Str::packed(&"x".repeat(*length))), *draw));
            let mut kept: Vec<_> = all.filter(|(_, draw)| *draw < share).map(|(value, _)| value).collect();
            Value::release_sparse_blocks(&mut kept);
            let blocks: HashSet<_> = kept.iter().filter_map(Value::as_packed).map(|it| it.block.bytes()).collect();
            let own = size_of_val(&*kept) + kept.iter().map(Value::heap_bytes).sum::<usize>();
            prop_assert!(blocks.len() * BLOCK_BYTES <= MAX_WASTE * own);
        }
    }

    #[test]
    fn only_a_sparse_selection_releases_its_blocks() {
        for (step, is_kept) in [(1, true), (3, true), (20, false)] {
            let mut values: Vec<_> = packed_values(1_000).into_iter().step_by(step).collect();
            let (block, expected) = (block_of(&values[0]), values.clone());
            Value::release_sparse_blocks(&mut values);
            assert_eq!((block.strong_count() > 0, values), (is_kept, expected), "{step}");
        }
    }

    #[test]
    fn a_string_can_be_packed_while_its_thread_ends() {
        struct OnExit(mpsc::SyncSender<Vec<Value>>);
        impl Drop for OnExit {
            fn drop(&mut self) {
                self.0.send(packed_values(2)).unwrap();
            }
        }
        thread_local!(static ON_EXIT: RefCell<Option<OnExit>> = const { RefCell::new(None) });
        let (sender, receiver) = mpsc::sync_channel(1);
        let thread = Builder::new().spawn(|| {
            ON_EXIT.set(Some(OnExit(sender)));
            packed_values(2)
        });
        assert_eq!(thread.unwrap().join().unwrap(), receiver.recv().unwrap());
    }
}
