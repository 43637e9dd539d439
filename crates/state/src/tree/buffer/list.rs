//! The positions of a partition's records, in the order of their keys.

/// The position of a record in its arena.
pub(super) type Offset = u32;

/// The number of a chunk, and an index in it.
pub(super) type Position = (usize, usize);

/// A longer chunk is split, which bounds the cost of an insertion.
const CHUNK: usize = if cfg!(test) { 4 } else { 256 };

/// A list with cheap insertions and removals at any position.
pub(super) enum List {
    /// Most partitions have one record, which needs no allocation.
    One(Offset),
    /// No chunk is empty.
    Chunks(Vec<Vec<Offset>>),
}

impl Default for List {
    fn default() -> Self {
        Self::Chunks(Vec::new())
    }
}

impl List {
    pub fn is_empty(&self) -> bool {
        self.chunk(0).is_none()
    }

    #[inline]
    fn chunk(&self, number: usize) -> Option<&[Offset]> {
        match self {
            Self::One(offset) => (number == 0).then_some(std::slice::from_ref(offset)),
            Self::Chunks(chunks) => chunks.get(number).map(Vec::as_slice),
        }
    }

    /// Returns the position of the first record that is not below a target, or the end of the last chunk.
    #[inline]
    pub fn seek(&self, is_below: impl Fn(Offset) -> bool) -> Position {
        let ends_below = |chunk: &Vec<Offset>| chunk.last().is_some_and(|offset| is_below(*offset));
        match self {
            Self::One(offset) => (0, usize::from(is_below(*offset))),
            Self::Chunks(chunks) => match chunks.split_last() {
                None => (0, 0),
                // Records that are ordered by time are usually appended.
                Some((last, others)) if ends_below(last) => (others.len(), last.len()),
                Some((_, others)) => {
                    let number = others.partition_point(ends_below);
                    (number, chunks[number].partition_point(|offset| is_below(*offset)))
                }
            },
        }
    }

    #[inline]
    pub fn get(&self, (chunk, index): Position) -> Option<Offset> {
        self.chunk(chunk)?.get(index).copied()
    }

    /// Iterates over the records from a position on.
    #[inline]
    pub fn starting_at(&self, (chunk, index): Position) -> impl Iterator<Item = Offset> {
        let first = self.chunk(chunk).map_or(&[][..], |first| &first[index..]);
        first.iter().chain((chunk + 1..).map_while(|number| self.chunk(number)).flatten()).copied()
    }

    pub fn set(&mut self, (chunk, index): Position, offset: Offset) {
        match self {
            Self::One(own) => *own = offset,
            Self::Chunks(chunks) => chunks[chunk][index] = offset,
        }
    }

    pub fn insert(&mut self, (chunk, index): Position, offset: Offset) {
        match self {
            Self::One(own) => {
                let mut both = Vec::with_capacity(4);
                both.extend(if index == 0 { [offset, *own] } else { [*own, offset] });
                *self = Self::Chunks(vec![both]);
            }
            Self::Chunks(chunks) if chunks.is_empty() => *self = Self::One(offset),
            Self::Chunks(chunks) => {
                if chunks[chunk].len() < CHUNK {
                    return chunks[chunk].insert(index, offset);
                }
                let upper = chunks[chunk].split_off(CHUNK / 2);
                chunks.insert(chunk + 1, upper);
                let (chunk, index) = if index < CHUNK / 2 { (chunk, index) } else { (chunk + 1, index - CHUNK / 2) };
                chunks[chunk].insert(index, offset);
            }
        }
    }

    pub fn remove(&mut self, (chunk, index): Position) {
        match self {
            Self::One(_) => *self = Self::default(),
            Self::Chunks(chunks) if chunks[chunk].len() == 1 => drop(chunks.remove(chunk)),
            Self::Chunks(chunks) => _ = chunks[chunk].remove(index),
        }
    }

    /// Replaces each offset.
    pub fn update(&mut self, mut new: impl FnMut(Offset) -> Offset) {
        match self {
            Self::One(offset) => *offset = new(*offset),
            Self::Chunks(chunks) => chunks.iter_mut().flatten().for_each(|offset| *offset = new(*offset)),
        }
    }
}
