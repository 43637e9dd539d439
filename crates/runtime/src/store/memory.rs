//! The store of a slot that has no durable one.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;

use super::{Cell, Store, StoreFuture, Swap};

/// A [`Store`] whose cells last as long as the value.
#[derive(Debug, Default)]
pub struct MemoryStore(Mutex<BTreeMap<String, Cell>>);

impl Store for MemoryStore {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        Box::pin(ready(Ok(self.0.lock().unwrap_or_else(PoisonError::into_inner).get(key).cloned())))
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        let mut cells = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cells.get(key).map(|cell| cell.version) != expected {
            return Box::pin(ready(Ok(Swap::Conflict)));
        }
        let version = expected.map_or(1, |version| version + 1);
        cells.insert(key.to_owned(), Cell::new(version, value));
        Box::pin(ready(Ok(Swap::Stored(version))))
    }
}
