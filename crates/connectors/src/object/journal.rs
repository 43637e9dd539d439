//! Keeps a sink task's committed rows durable until they are in a finished file.
//!
//! ```text
//! .squall/WRITER/N.rows   the rows of checkpoint N: magic | xxh3 of the rest, little-endian | postcard of Partitions
//! .squall/WRITER/N.done   empty; all rows up to checkpoint N are in finished files
//! ```
//!
//! Only committed checkpoints are written, and an entry's content depends only on its name. A replaced task can
//! therefore add nothing but old entries, which are ignored and deleted later.

use futures_util::future::join_all;
use squall::SinkError;
use xxhash_rust::xxh3::xxh3_64;

use super::Target;
use super::layout::Partitions;
use super::sink::Output;
use crate::marker::Marker;

pub(super) const FOLDER: &str = ".squall";
const MAGIC: &[u8; 4] = b"SQR1";
const CONCURRENT_DELETES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Rows,
    Done,
}

/// A checkpoint number and the kind of its entry.
type Entry = (i64, Kind);

/// The journal of one task, at one checkpoint.
pub(super) struct Journal<'a, T> {
    pub output: &'a Output<T>,
    pub marker: &'a Marker,
}

impl<T: Target> Journal<'_, T> {
    fn folder(&self) -> String {
        format!("{FOLDER}/{}", self.marker.writer.replace('/', "_"))
    }

    fn name(&self, (checkpoint, kind): Entry) -> String {
        format!("{}/{checkpoint}.{}", self.folder(), if kind == Kind::Rows { "rows" } else { "done" })
    }

    fn place(&self, name: &str) -> String {
        format!("{}{name}", self.output.target.location())
    }

    /// Returns the entries in order.
    async fn entries(&self) -> Result<Vec<Entry>, SinkError> {
        let parse = |name: &String| match name.split_once('.')? {
            (number, "rows") => Some((number.parse().ok()?, Kind::Rows)),
            (number, "done") => Some((number.parse().ok()?, Kind::Done)),
            _ => None,
        };
        let names = self.output.check(self.output.target.names(&self.folder()).await)?;
        let mut entries: Vec<Entry> = names.iter().filter_map(parse).collect();
        entries.sort_unstable();
        Ok(entries)
    }

    /// Fails if there is an entry for this checkpoint or a later one.
    pub(super) async fn check_is_new(&self) -> Result<(), SinkError> {
        let previous = Marker { checkpoint: self.marker.checkpoint - 1, ..self.marker.clone() };
        let newest = self.entries().await?.last().map(|entry| entry.0);
        previous.is_committed(newest, &self.place(&self.folder())).map(drop)
    }

    /// Saves the rows of this checkpoint.
    pub(super) async fn save(&self, rows: &Partitions) -> Result<(), SinkError> {
        let body = postcard::to_vec(rows).map_err(SinkError::fatal)?;
        let content = [&MAGIC[..], &xxh3_64(&body).to_le_bytes(), &body].concat();
        let name = self.name((self.marker.checkpoint, Kind::Rows));
        self.output.check(self.output.target.put(&name, content.into()).await)
    }

    /// Returns the unfinished rows of earlier checkpoints, which must be in `expected` entries. Returns `None` if all
    /// rows up to this checkpoint are in finished files.
    pub(super) async fn load(&self, expected: usize) -> Result<Option<Partitions>, SinkError> {
        let (entries, checkpoint) = (self.entries().await?, self.marker.checkpoint);
        self.marker.is_committed(entries.last().map(|entry| entry.0), &self.place(&self.folder()))?;
        if entries.last() == Some(&(checkpoint, Kind::Done)) {
            return Ok(None);
        }
        let unfinished = entries.rsplit(|entry| entry.1 == Kind::Done).next().unwrap_or_default();
        let earlier: Vec<Entry> = unfinished.iter().copied().filter(|entry| entry.0 < checkpoint).collect();
        self.check_count(earlier.len(), expected)?;
        self.read(&earlier).await.map(Some)
    }

    /// Returns all rows of the segment that was open at this checkpoint, or none if that segment was finished. The
    /// rows up to this checkpoint must be in `expected` entries.
    pub(super) async fn load_abandoned(&self, expected: usize) -> Result<Partitions, SinkError> {
        let entries = self.entries().await?;
        if entries.iter().any(|(checkpoint, kind)| *kind == Kind::Done && *checkpoint >= self.marker.checkpoint) {
            return Ok(Partitions::new());
        }

        let unfinished = entries.rsplit(|entry| entry.1 == Kind::Done).next().unwrap_or_default();
        self.check_count(unfinished.iter().filter(|entry| entry.0 <= self.marker.checkpoint).count(), expected)?;
        self.read(unfinished).await
    }

    fn check_count(&self, found: usize, expected: usize) -> Result<(), SinkError> {
        if found == expected {
            return Ok(());
        }
        Err(self.lost(&format!("{} has {found} `.rows` files instead of {expected}", self.place(&self.folder()))))
    }

    async fn read(&self, entries: &[Entry]) -> Result<Partitions, SinkError> {
        let mut all = Partitions::new();
        for name in entries.iter().map(|entry| self.name(*entry)) {
            let content = self.output.check(self.output.target.get(&name).await)?;
            let damaged = || self.lost(&format!("{} is damaged or from a newer release", self.place(&name)));
            append(&mut all, &decode(&content).ok_or_else(damaged)?);
        }
        Ok(all)
    }

    fn lost(&self, cause: &str) -> SinkError {
        let done = self.place(&self.name((self.marker.checkpoint, Kind::Done)));
        SinkError::fatal(format!(
            "cannot recover committed rows: {cause}; restore the files, or create the empty file {done} to continue \
             without the rows"
        ))
    }

    /// Records that all rows up to this checkpoint are in finished files, and deletes the older entries.
    pub(super) async fn mark_done(&self) -> Result<(), SinkError> {
        let (target, done) = (&self.output.target, (self.marker.checkpoint, Kind::Done));
        self.output.check(target.put(&self.name(done), bytes::Bytes::new()).await)?;
        let old: Vec<_> = self.entries().await?.into_iter().filter(|it| *it < done).map(|it| self.name(it)).collect();
        for names in old.chunks(CONCURRENT_DELETES) {
            let deleted = join_all(names.iter().map(|name| target.delete(name))).await;
            self.output.check(deleted.into_iter().collect::<Result<(), _>>())?;
        }
        Ok(())
    }
}

pub(super) fn append(all: &mut Partitions, more: &Partitions) {
    for (folder, rows) in more {
        all.entry(folder.clone()).or_default().extend_from_slice(rows);
    }
}

fn decode(content: &[u8]) -> Option<Partitions> {
    let (sum, body) = content.strip_prefix(MAGIC)?.split_first_chunk()?;
    (u64::from_le_bytes(*sum) == xxh3_64(body)).then(|| postcard::from_bytes(body).ok())?
}
