//! A master's simulated package folder, which survives process restarts. A crash can lose or truncate unpublished
//! files.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use squall_master::blobs::{BlobDisk, DiskFuture};
use squall_tests::Rng;

/// A simulated package directory. Clones share it.
#[derive(Clone)]
pub struct SimBlobDisk(Arc<Mutex<Files>>);

struct Files {
    files: BTreeMap<String, File>,
    seeded_rng: Rng,
}

struct File {
    data: Vec<u8>,
    synced: bool,
}

impl SimBlobDisk {
    /// Creates an empty directory. `seeded_rng` determines the data that survives a crash.
    pub fn new(seeded_rng: Rng) -> Self {
        Self(Arc::new(Mutex::new(Files { files: BTreeMap::new(), seeded_rng })))
    }

    /// Returns `true` if the file would survive a crash.
    pub fn keeps(&self, name: &str) -> bool {
        self.lock().files.get(name).is_some_and(|file| file.synced)
    }

    /// Simulates a power loss, in which unsynced data may be lost or corrupted.
    pub fn crash(&self) {
        let mut files = self.lock();
        let Files { files, seeded_rng } = &mut *files;
        for file in files.values_mut().filter(|file| !file.synced) {
            let left = seeded_rng.below(file.data.len() + 1);
            file.data.truncate(left);
            let whole = seeded_rng.below(left + 1);
            file.data[whole..].fill(0);
        }
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&self) {
        self.lock().files.clear();
    }

    fn lock(&self) -> MutexGuard<'_, Files> {
        self.0.lock()
    }

    fn done<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut BTreeMap<String, File>) -> io::Result<T>,
    ) -> DiskFuture<'_, T> {
        let done = work(&mut self.lock().files);
        Box::pin(std::future::ready(done))
    }
}

fn missing() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl BlobDisk for SimBlobDisk {
    fn list(&self) -> DiskFuture<'_, Vec<(String, u64)>> {
        self.done(|files| Ok(files.iter().map(|(name, file)| (name.clone(), file.data.len() as u64)).collect()))
    }

    fn write(&self, name: String, offset: u64, data: Bytes) -> DiskFuture<'_, ()> {
        self.done(|files| {
            let file = files.entry(name).or_insert(File { data: Vec::new(), synced: false });
            file.synced = false;
            file.data.resize(usize::try_from(offset).map_err(io::Error::other)?, 0);
            file.data.extend_from_slice(&data);
            Ok(())
        })
    }

    fn read(&self, name: String, offset: u64, length: usize) -> DiskFuture<'_, Bytes> {
        self.done(|files| {
            let data = &files.get(&name).ok_or_else(missing)?.data;
            let from = usize::try_from(offset).map_err(io::Error::other)?.min(data.len());
            Ok(Bytes::copy_from_slice(&data[from..data.len().min(from.saturating_add(length))]))
        })
    }

    fn publish(&self, from: String, to: String) -> DiskFuture<'_, ()> {
        self.done(|files| {
            let file = files.remove(&from).ok_or_else(missing)?;
            files.insert(to, File { synced: true, ..file });
            Ok(())
        })
    }

    fn remove(&self, name: String) -> DiskFuture<'_, ()> {
        self.done(|files| {
            files.remove(&name);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_file_survives_a_crash_once_it_is_published() {
        let blob_disk = SimBlobDisk::new(Rng::new(3));
        let write = |name: &str| {
            blob_disk.write(name.to_owned(), 0, Bytes::from_static(&[7; 100])).now_or_never().unwrap().unwrap();
        };
        write("a.part");
        write("b.part");
        blob_disk.publish("b.part".to_owned(), "b".to_owned()).now_or_never().unwrap().unwrap();
        blob_disk.crash();
        let read = |name: &str| blob_disk.read(name.to_owned(), 0, 1_000).now_or_never().unwrap().unwrap();
        assert_eq!(read("b"), [7; 100][..]);
        assert!(read("a.part").len() <= 100 && read("a.part") != [7; 100][..]);
        assert!(blob_disk.keeps("b") && !blob_disk.keeps("a.part"));
    }
}
