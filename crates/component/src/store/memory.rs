//! The store of a slot that has no durable one.

use std::collections::BTreeMap;
use std::future::ready;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Cell, Store, StoreFuture, Swap};

/// A [`Store`] whose cells and files last as long as the value.
#[derive(Debug, Default)]
pub struct MemoryStore {
    cells: Mutex<BTreeMap<String, Cell>>,
    files: Mutex<BTreeMap<String, Bytes>>,
}

impl Store for MemoryStore {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        Box::pin(ready(Ok(self.cells.lock().get(key).cloned())))
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        let mut cells = self.cells.lock();
        if cells.get(key).map(|cell| cell.version) != expected {
            return Box::pin(ready(Ok(Swap::Conflict)));
        }
        let version = expected.map_or(1, |version| version + 1);
        cells.insert(key.to_owned(), Cell::new(version, value));
        Box::pin(ready(Ok(Swap::Stored(version))))
    }

    fn put_file<'a>(&'a self, name: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.files.lock().insert(name.to_owned(), data);
        Box::pin(ready(Ok(())))
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        Box::pin(ready(Ok(self.files.lock().get(name).cloned())))
    }

    fn takes_large_files(&self) -> bool {
        true
    }

    fn list_files(&self) -> StoreFuture<'_, Vec<String>> {
        Box::pin(ready(Ok(self.files.lock().keys().cloned().collect())))
    }

    fn delete_files<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        let mut files = self.files.lock();
        names.iter().for_each(|name| drop(files.remove(name)));
        Box::pin(ready(Ok(())))
    }
}
