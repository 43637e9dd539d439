//! Read buffers, which are reused across chunks and threads.

use std::mem;

use parking_lot::{Mutex, MutexGuard};

/// The usual size of a chunk. It fits a core's cache, and is decoded in well under a millisecond.
const BLOCK: usize = 256 << 10;
const MIN_READ: usize = 16 << 10;
const MAX_SPARE: usize = 32;

static SPARE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

fn spare() -> MutexGuard<'static, Vec<Vec<u8>>> {
    SPARE.lock()
}

/// Bytes with initialized room after them.
#[derive(Default)]
pub(super) struct Buffer {
    data: Vec<u8>,
    pub len: usize,
}

impl Buffer {
    pub fn bytes(&self) -> &[u8] {
        &self.data[..self.len]
    }

    pub fn capacity(&self) -> usize {
        self.data.len()
    }

    /// Returns the room after the bytes, growing it if needed.
    pub fn room(&mut self) -> &mut [u8] {
        if self.data.len() - self.len < MIN_READ {
            if self.len <= BLOCK - MIN_READ {
                let reused = spare().pop();
                let mut data = reused.unwrap_or_else(|| vec![0; BLOCK]);
                data[..self.len].copy_from_slice(self.bytes());
                self.data = data;
            } else {
                self.data.resize(self.len + BLOCK, 0);
            }
        }
        &mut self.data[self.len..]
    }

    /// Removes and returns the first `count` bytes. Only the rest is copied.
    pub fn take(&mut self, count: usize) -> Self {
        let rest = Self { data: self.bytes()[count..].to_vec(), len: self.len - count };
        self.len = count;
        mem::replace(self, rest)
    }

    /// Releases the room if few bytes are held, so that idle inputs use little memory.
    pub fn shrink(&mut self) {
        if self.len < MIN_READ {
            self.take(0);
        }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.data.len() == BLOCK {
            let mut spare = spare();
            if spare.len() < MAX_SPARE {
                spare.push(mem::take(&mut self.data));
            }
        }
    }
}
