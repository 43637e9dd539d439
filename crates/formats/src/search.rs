//! Finds bytes with vector instructions. Most values and lines are too short to repay a call to `memchr`.

use wide::u8x16;

const BLOCK: usize = 32;

/// Returns the position of the first byte from `from` on that passes the tests, which must agree.
#[inline(always)]
fn find(text: &[u8], from: usize, test_all: impl Fn(u8x16) -> u8x16, test: impl Fn(u8) -> bool) -> Option<usize> {
    let test_block = |block: &[u8; BLOCK]| {
        let (halves, _) = block.as_chunks();
        test_all(u8x16::from_array(halves[0])).to_bitmask() | test_all(u8x16::from_array(halves[1])).to_bitmask() << 16
    };
    let mut rest = text.get(from..)?;
    while let Some((block, after)) = rest.split_first_chunk() {
        match test_block(block) {
            0 => rest = after,
            found => return Some(text.len() - rest.len() + found.trailing_zeros() as usize),
        }
    }
    let at = text.len() - rest.len();
    let Some(last) = text.last_chunk() else { return rest.iter().position(|byte| test(*byte)).map(|it| at + it) };
    // The last block overlaps bytes that have been searched, and the shift discards those.
    let found = u64::from(test_block(last)) >> (BLOCK - rest.len());
    (found != 0).then(|| at + found.trailing_zeros() as usize)
}

/// Returns the position of the first quote, backslash or control character from `from` on. A JSON string escapes those.
#[inline(always)]
pub(crate) fn find_escapable(text: &[u8], from: usize) -> Option<usize> {
    let test_all = |bytes: u8x16| {
        let is = |byte| bytes.simd_eq(u8x16::splat(byte));
        is(b'"') | is(b'\\') | bytes.simd_eq(bytes.min(u8x16::splat(0x1f)))
    };
    find(text, from, test_all, |byte| matches!(byte, b'"' | b'\\' | 0..0x20))
}

/// Returns the position of the first line feed or carriage return.
#[inline(always)]
pub(crate) fn find_line_break(text: &[u8]) -> Option<usize> {
    let test_all = |bytes: u8x16| bytes.simd_eq(u8x16::splat(b'\n')) | bytes.simd_eq(u8x16::splat(b'\r'));
    find(text, 0, test_all, |byte| matches!(byte, b'\n' | b'\r'))
}

/// A text that is usually compared with one instruction.
pub(crate) struct Literal {
    /// The first bytes, and a bit for each that exists.
    head: u8x16,
    mask: u32,
    bytes: Box<[u8]>,
}

impl Literal {
    pub fn new(bytes: &[u8]) -> Self {
        let head = u8x16::from_array(std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0)));
        Self { head, mask: (1 << bytes.len().min(16)) - 1, bytes: bytes.into() }
    }

    /// Returns the position after the literal, if `text` has it at `from`.
    #[inline(always)]
    pub fn end_in(&self, text: &[u8], from: usize) -> Option<usize> {
        let (rest, length) = (text.get(from..)?, self.bytes.len());
        let is_equal = match rest.first_chunk() {
            Some(first) => {
                u8x16::from_array(*first).simd_eq(self.head).to_bitmask() & self.mask == self.mask
                    && (length <= 16 || rest[16..].starts_with(&self.bytes[16..]))
            }
            None => rest.starts_with(&self.bytes),
        };
        is_equal.then_some(from + length)
    }
}

const ONES: u64 = u64::from_le_bytes([1; 8]);

/// Returns the value of each digit, and a word in which the lowest set bit is in the first byte that is no digit.
#[inline(always)]
fn digits(word: u64) -> (u64, u64) {
    let values = word ^ (ONES * u64::from(b'0'));
    (values, (values | values.wrapping_add(ONES * (0x80 - 10))) & (ONES << 7))
}

/// Returns the position of the first byte that is no digit.
#[inline(always)]
pub(crate) fn find_non_digit(text: &[u8]) -> Option<usize> {
    let others = |block: &[u8; 16]| {
        let values = u8x16::from_array(*block) ^ u8x16::splat(b'0');
        values.simd_eq(values.max(u8x16::splat(10))).to_bitmask()
    };
    match text.first_chunk().map(others) {
        None | Some(0) => text.iter().position(|byte| !byte.is_ascii_digit()),
        Some(others) => Some(others.trailing_zeros() as usize),
    }
}

/// Parses the last `length` bytes of `text` without a branch for each, if they are one to eight digits.
///
/// Also returns `None` if `text` is shorter than eight bytes.
#[inline(always)]
pub(crate) fn trailing_number(text: &[u8], length: usize) -> Option<u32> {
    let word = u64::from_le_bytes(*text.last_chunk().filter(|_| (1..=8).contains(&length))?);
    let own = u64::MAX << (64 - 8 * length);
    let (values, others) = digits(word & own | (ONES * u64::from(b'0')) & !own);
    // Each step joins neighbours, of which the first is the more significant.
    let pairs = (values.wrapping_mul(10).wrapping_add(values >> 8)) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs.wrapping_mul(100).wrapping_add(pairs >> 16)) & 0x0000_ffff_0000_ffff;
    (others == 0).then_some(fours.wrapping_mul(10_000).wrapping_add(fours >> 32) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_searches_see_every_position() {
        for length in 0..100 {
            let plain: Vec<u8> = b"a# \xa2\xdc\x8a".iter().copied().cycle().take(length).collect();
            assert_eq!((find_escapable(&plain, 0), find_line_break(&plain)), (None, None));
            for (at, byte) in (0..length).flat_map(|at| b"\"\\\n\r\x1f\0".map(|byte| (at, byte))) {
                let mut text = plain.clone();
                text[at] = byte;
                let found = [0, at, at + 1].map(|from| find_escapable(&text, from));
                assert_eq!(found, [Some(at), Some(at), None]);
                assert_eq!(find_line_break(&text), b"\n\r".contains(&byte).then_some(at));
            }
        }
    }

    #[test]
    fn a_literal_is_compared_at_every_position() {
        for length in 0..40 {
            let plain: Vec<u8> = b"a#!\xa2\0".iter().copied().cycle().take(length).collect();
            assert_eq!(Literal::new(&plain).end_in(&plain, 0), Some(length));
            for at in 0..length {
                let mut quoted = plain.clone();
                quoted[at] = b'"';
                assert_eq!(Literal::new(&plain).end_in(&quoted, 0), None);
                assert_eq!(Literal::new(&plain).end_in(&plain[..at], 0), None);
                assert_eq!(Literal::new(&plain[..at]).end_in(&quoted, 0), Some(at));
                assert_eq!(Literal::new(&plain[at + 1..]).end_in(&quoted, at + 1), Some(length));
            }
        }
    }

    #[test]
    fn numbers_end_at_any_other_byte() {
        for length in 1..=9 {
            let number = &"907654321"[..length];
            for other in (0..=255).filter(|byte: &u8| !byte.is_ascii_digit()) {
                let after = [number.as_bytes(), &[other], b"1234567812345678"].concat();
                assert_eq!(find_non_digit(&after), Some(length));
                let before = [b"12345678", &[other][..], number.as_bytes()].concat();
                assert_eq!(trailing_number(&before, length), number.parse().ok().filter(|_| length <= 8));
                assert_eq!(trailing_number(&before, length + 1), None);
            }
        }
    }
}
