//! Samples a pipe, and later passes all of its bytes to a `stdin` source.

use std::io::{self, Cursor, ErrorKind, PipeReader, PipeWriter, Read, Write as _};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::drift::Watcher;

/// The size of the sample, which is as much as inference reads.
const SAMPLE_BYTES: usize = 1 << 20;
const CHUNK_BYTES: usize = 64 << 10;
/// A pipe is live if it neither ends nor fills the sample within this time of its first record.
const PATIENCE: Duration = Duration::from_secs(1);

/// The way in which input arrives. The pace of several inputs is their maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pace {
    /// The input is complete.
    Recorded,
    /// A pipe that is expected to end.
    Bulk,
    /// Rows arrive as they happen.
    Live,
}

/// A pipe whose start has been read. Reading it returns that start again, and then the rest.
pub(super) struct Sampled {
    chunk: Cursor<Vec<u8>>,
    rest: Receiver<io::Result<Vec<u8>>>,
    pub pace: Pace,
}

impl Sampled {
    /// Waits for the sample of `input`.
    pub fn new(mut input: impl Read + Send + 'static) -> io::Result<Self> {
        let (sender, rest) = mpsc::sync_channel(4);
        // A blocked read cannot be interrupted, so the thread is not joined. It stops after its next read.
        thread::Builder::new().name("squall-pipe".to_owned()).spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let read = match input.read(&mut buffer) {
                    Ok(0) => return,
                    Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                    read => read.map(|count| buffer[..count].to_vec()),
                };
                let has_failed = read.is_err();
                if sender.send(read).is_err() || has_failed {
                    return;
                }
            }
        })?;
        let (mut sample, mut deadline) = (Vec::new(), None::<Instant>);
        let pace = loop {
            let next = match deadline {
                _ if sample.len() >= SAMPLE_BYTES => break Pace::Bulk,
                Some(deadline) => rest.recv_timeout(deadline.saturating_duration_since(Instant::now())),
                None => rest.recv().map_err(RecvTimeoutError::from),
            };
            match next {
                Ok(chunk) => sample.append(&mut chunk?),
                Err(RecvTimeoutError::Disconnected) => break Pace::Recorded,
                Err(RecvTimeoutError::Timeout) => break Pace::Live,
            }
            deadline = deadline.or_else(|| has_record(&sample).then(|| Instant::now() + PATIENCE));
        };
        Ok(Self { chunk: Cursor::new(sample), rest, pace })
    }

    /// Returns the sample. That of a live pipe ends with its last complete line.
    pub fn sample(&self) -> &[u8] {
        let bytes = self.chunk.get_ref();
        let end = bytes.iter().rposition(|byte| *byte == b'\n').filter(|_| self.pace == Pace::Live);
        end.map_or(bytes, |end| &bytes[..=end])
    }
}

/// Returns `true` if the bytes hold a line of JSON, or two lines of which the first may be a header.
fn has_record(bytes: &[u8]) -> bool {
    bytes.iter().filter(|byte| **byte == b'\n').nth(usize::from(!bytes.starts_with(b"{"))).is_some()
}

impl Read for Sampled {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.chunk.read(buffer)?;
        if count > 0 {
            return Ok(count);
        }
        let Ok(chunk) = self.rest.recv() else { return Ok(0) };
        self.chunk = Cursor::new(chunk?);
        self.chunk.read(buffer)
    }
}

/// Returns a pipe that delivers the bytes of `input`. An error in reading them ends the pipe, and is stored in `failure`.
pub(super) fn feed(
    input: Box<dyn Read + Send>,
    watcher: Option<Watcher>,
    failure: Arc<OnceLock<String>>,
) -> io::Result<PipeReader> {
    let (reader, writer) = io::pipe()?;
    let tee = Tee { input: Arc::new(Mutex::new(input)), writer: Arc::new(writer), failure };

    // The thread ends with its input, or at its first write after the reader has been dropped. The pipe stays open
    // until the watcher has reported, so the query cannot end before that.
    thread::Builder::new().name("squall-feed".to_owned()).spawn(move || {
        if let Some(watcher) = watcher {
            watcher.run(tee.clone());
        }
        let _ = io::copy(&mut io::BufReader::with_capacity(CHUNK_BYTES, tee), &mut io::sink());
    })?;
    Ok(reader)
}

/// Writes everything that is read from it to a pipe.
#[derive(Clone)]
struct Tee {
    input: Arc<Mutex<Box<dyn Read + Send>>>,
    writer: Arc<PipeWriter>,
    failure: Arc<OnceLock<String>>,
}

impl Read for Tee {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.lock().read(buffer);
        let count = read.inspect_err(|error| _ = self.failure.set(format!("cannot read the input: {error}")))?;
        (&*self.writer).write_all(&buffer[..count]).map(|()| count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_that_pauses_is_live_and_loses_no_bytes() {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"a,b\n1,2\n3,").unwrap();
        let sampled = Sampled::new(reader).unwrap();
        assert_eq!((sampled.pace, sampled.sample()), (Pace::Live, &b"a,b\n1,2\n"[..]));
        writer.write_all(b"4\n").unwrap();
        drop(writer);
        let fed = feed(Box::new(sampled), None, Arc::default()).unwrap();
        assert_eq!(io::read_to_string(fed).unwrap(), "a,b\n1,2\n3,4\n");
    }

    #[test]
    fn input_without_a_pause_is_not_live() {
        let pace = |bytes: u64| Sampled::new(io::repeat(b'x').take(bytes)).unwrap().pace;
        assert_eq!([pace(10), pace(3 << 20)], [Pace::Recorded, Pace::Bulk]);
    }
}
