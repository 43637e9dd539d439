//! The gRPC service that streams slot logs to the leader, which authenticates with a ticket that it issued.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use regex::{Regex, RegexBuilder};
use squall_daemon::certs::{Identity, Peer};
use squall_proto::internal::slot_logs_server::SlotLogs;
use squall_proto::internal::{FindLogs, FoundLogs, LogChunk, ReadLogs};
use squall_proto::v1::LogMark;
use squall_proto::{Failure, slot};
use squall_types::{Code, Retry, codes};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tonic::{Request, Response, Status};

use super::reader::{Read, Reader};
use crate::store::Store;

/// The maximum number of concurrent log streams.
const MAX_STREAMS: usize = 32;
/// The interval at which a followed log is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of chunks buffered for a slow client.
const CHUNK_QUEUE_CAPACITY: usize = 4;
/// The maximum length of a pattern.
const MAX_PATTERN_BYTES: usize = 1 << 10;
/// The maximum size of a compiled pattern.
const MAX_REGEX_BYTES: usize = 1 << 20;
/// The maximum number of lines for `tail`.
const MAX_TAIL_LINES: u32 = 100_000;
/// A chunk of `tail` ends with the line that reaches this size, which keeps it far below gRPC's limit of 4 MiB.
const TAIL_CHUNK_BYTES: usize = 256 << 10;

/// A log file of a slot.
#[derive(Clone, Copy)]
struct Log {
    name: &'static str,
    /// Whether its lines are labelled as stderr.
    stderr: bool,
}

/// The logs for a caller that may see rows.
const OUTPUT: &[Log] = &[Log { name: slot::STDERR, stderr: true }, Log { name: slot::STDOUT, stderr: false }];
/// The logs for other callers.
const PUBLIC: &[Log] = &[Log { name: slot::PUBLIC_LOG, stderr: true }];

/// The ticket that the leader must present. Clones share the same value.
#[derive(Clone, Default)]
pub(crate) struct Ticket(Arc<Mutex<String>>);

impl Ticket {
    /// Stores the ticket that the leader has issued.
    pub(crate) fn set(&self, ticket: String) {
        *self.0.lock() = ticket;
    }

    /// Returns `true` if a request has the ticket and, with TLS, comes from a master.
    pub(crate) fn admits<T>(&self, request: &Request<T>, tls: bool) -> bool {
        let peer = request.extensions().get::<Peer>();
        let master = peer.is_some_and(|peer| matches!(peer.identity, Ok(Some(Identity::Master(_)))));
        (master || !tls) && self.matches(request.metadata().get(slot::TICKET).and_then(|it| it.to_str().ok()))
    }

    fn matches(&self, presented: Option<&str>) -> bool {
        let ticket = self.0.lock();
        // The comparison need not take constant time, because each connection has a new ticket.
        !ticket.is_empty() && presented == Some(ticket.as_str())
    }
}

/// The `SlotLogs` service of a worker.
pub(crate) struct Logs {
    store: Arc<Store>,
    ticket: Ticket,
    tls: bool,
    readers: Arc<Semaphore>,
}

impl Logs {
    pub(crate) fn new(store: Arc<Store>, ticket: Ticket, tls: bool) -> Self {
        Self { store, ticket, tls, readers: Arc::new(Semaphore::new(MAX_STREAMS)) }
    }

    /// Streams these logs of the slot that a request names.
    fn stream(&self, request: Request<ReadLogs>, logs: &'static [Log]) -> Result<Response<Chunks>, Status> {
        self.authorize(&request)?;
        let query = request.into_inner();
        let pattern = pattern(&query.grep)?;
        let busy = "this worker has too many open log streams";
        let permit = self.readers.clone().try_acquire_owned().map_err(|_| {
            failed(
                tonic::Code::ResourceExhausted,
                codes::TOO_MANY_REQUESTS,
                busy,
                "stop another `squall logs NAME -f`, or try again",
            )
        })?;
        let number = u16::try_from(query.number).ok();
        let folder = number.and_then(|number| LogFolder::find(self.store.clone(), number, query.topology.clone()));
        let (chunks, receiver) = mpsc::channel(CHUNK_QUEUE_CAPACITY);
        let served = serve(folder, logs, query, pattern, chunks, permit);
        // The response stream owns the future, so a disconnect cancels it.
        let served = futures_util::stream::once(served).filter_map(|()| None);
        let receiver = tokio_stream::wrappers::ReceiverStream::new(receiver).map(Ok);
        Ok(Response::new(Box::pin(futures_util::stream::select(receiver, served))))
    }

    fn authorize<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if !self.ticket.admits(request, self.tls) {
            return Err(failed(
                tonic::Code::PermissionDenied,
                codes::NO_CREDENTIALS,
                "only the leader may read slot logs",
                "read the logs through a master with `squall logs`",
            ));
        }
        Ok(())
    }
}

fn failed(grpc: tonic::Code, code: Code, cause: impl Into<String>, next_step: &str) -> Status {
    let (cause, next_step) = (cause.into(), next_step.to_owned());
    Failure { grpc, code, cause, next_step, retry: Retry::No, leader: None }.into()
}

type Chunks = std::pin::Pin<Box<dyn tokio_stream::Stream<Item = Result<LogChunk, Status>> + Send>>;

#[tonic::async_trait]
impl SlotLogs for Logs {
    type ReadStream = Chunks;
    type ReadPublicStream = Chunks;

    async fn read(&self, request: Request<ReadLogs>) -> Result<Response<Chunks>, Status> {
        self.stream(request, OUTPUT)
    }

    async fn read_public(&self, request: Request<ReadLogs>) -> Result<Response<Chunks>, Status> {
        self.stream(request, PUBLIC)
    }

    async fn find(&self, request: Request<FindLogs>) -> Result<Response<FoundLogs>, Status> {
        self.authorize(&request)?;
        let (store, topology) = (self.store.clone(), request.into_inner().topology);
        let scan = move || {
            let numbers = store.slots().unwrap_or_default().into_iter();
            numbers.filter(|it| super::archive::find(&store, *it, &topology).is_some()).map(u32::from).collect()
        };
        // A failed scan finds no logs.
        let numbers = tokio::task::spawn_blocking(scan).await.unwrap_or_default();
        Ok(Response::new(FoundLogs { numbers }))
    }
}

fn pattern(text: &str) -> Result<Option<Regex>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let refused = |why: String| {
        let next_step = "use a pattern such as `error|warn`; write \\( for a literal parenthesis";
        failed(tonic::Code::InvalidArgument, codes::NO_PATTERN, why, next_step)
    };
    if text.len() > MAX_PATTERN_BYTES {
        return Err(refused(format!("the pattern is longer than {MAX_PATTERN_BYTES} bytes")));
    }
    let made = RegexBuilder::new(text).size_limit(MAX_REGEX_BYTES).dfa_size_limit(MAX_REGEX_BYTES).build();
    made.map(Some).map_err(|error| refused(format!("invalid regular expression {text:?}: {error}")))
}

/// The folder with the logs that a topology wrote in one slot.
#[derive(Clone)]
struct LogFolder {
    path: PathBuf,
    /// Returns `false` once the folder no longer belongs to the topology.
    is_owned: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl LogFolder {
    fn find(store: Arc<Store>, number: u16, topology: String) -> Option<Self> {
        let find = move || super::archive::find(&store, number, &topology);
        let path = find()?;
        Some(Self { path: path.clone(), is_owned: Arc::new(move || find().as_ref() == Some(&path)) })
    }

    /// Reads the next lines. Returns `None` at the end of the topology's output if another topology has taken the slot.
    fn read(&self, reader: &mut Reader) -> Option<std::io::Result<Read>> {
        let inode = reader.inode();
        let read = reader.read();

        // A slot's owner changes before the new logs are created, so a check after opening a file is sufficient.
        let continues_file = reader.inode() == inode && matches!(read, Ok(Read::Lines(_)));
        (continues_file || (self.is_owned)()).then_some(read)
    }
}

async fn serve(
    folder: Option<LogFolder>,
    logs: &[Log],
    query: ReadLogs,
    pattern: Option<Regex>,
    chunks: mpsc::Sender<LogChunk>,
    _permit: OwnedSemaphorePermit,
) {
    let Some(folder) = folder else { return };
    let mut both = JoinSet::new();
    for &Log { name, stderr } in logs {
        let lines = Lines { pattern: pattern.clone(), chunks: chunks.clone(), stderr };
        both.spawn(stream_log(folder.clone(), name, query.clone(), lines));
        // Send the files in sequence, unless the client follows both.
        if !query.follow {
            both.join_next().await;
        }
    }
    drop(chunks);
    while both.join_next().await.is_some() {}
}

/// Filters the lines of one log and sends them to the client.
struct Lines {
    pattern: Option<Regex>,
    chunks: mpsc::Sender<LogChunk>,
    stderr: bool,
}

impl Lines {
    fn filter(&self, lines: Vec<String>) -> Vec<String> {
        match &self.pattern {
            Some(pattern) => lines.into_iter().filter(|line| pattern.is_match(line)).collect(),
            None => lines,
        }
    }

    /// Sends lines with their resume position. Returns `false` if the client has disconnected.
    async fn send(&self, lines: Vec<String>, mark: Option<LogMark>) -> bool {
        lines.is_empty() || self.chunks.send(LogChunk { stderr: self.stderr, lines, mark }).await.is_ok()
    }

    /// Sends the lines of `tail` in chunks of limited size. Returns `false` if the client has disconnected.
    async fn send_tail(&self, lines: Vec<String>) -> bool {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        for line in lines {
            bytes += line.len() + 1;
            chunk.push(line);

            if bytes >= TAIL_CHUNK_BYTES {
                if !self.send(std::mem::take(&mut chunk), None).await {
                    return false;
                }
                bytes = 0;
            }
        }
        self.send(chunk, None).await
    }

    /// Sends only the resume position, which also covers lines that were filtered out.
    async fn send_mark(&self, mark: Option<LogMark>) -> bool {
        let chunk = LogChunk { stderr: self.stderr, lines: Vec::new(), mark };
        mark.is_none() || self.chunks.send(chunk).await.is_ok()
    }
}

/// Streams one log, with back-pressure from the client.
async fn stream_log(folder: LogFolder, name: &'static str, query: ReadLogs, lines: Lines) {
    let log = folder.path.join(name);
    let after = if lines.stderr { query.stderr_after } else { query.stdout_after };
    let mut reader = match (after, query.tail) {
        (Some(mark), _) => Reader::after(log, mark),
        (None, Some(0)) => Reader::at_end(log),
        (None, _) => Reader::new(log, query.since_ms),
    };
    // For `tail`, buffer the last lines until the end of the log is reached.
    let tail = query.tail.filter(|tail| *tail > 0 && after.is_none());
    let mut tail = tail.map(|tail| (tail.min(MAX_TAIL_LINES) as usize, Vec::new()));
    let mut mark_sent = false;
    loop {
        let folder = folder.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let read = folder.read(&mut reader);
            (read, reader)
        });
        let Ok((Some(read), back)) = reading.await else { return };
        reader = back;
        match read {
            Ok(Read::Lines(found)) => {
                let found = lines.filter(found);
                match &mut tail {
                    Some((limit, kept)) => {
                        kept.extend(found);
                        let excess = kept.len().saturating_sub(*limit);
                        kept.drain(..excess);
                    }
                    None if !lines.send(found, reader.mark()).await => return,
                    None => {}
                }
            }
            Ok(Read::End) => {
                if let Some((_, kept)) = tail.take()
                    && !lines.send_tail(kept).await
                {
                    return;
                }
                if !query.follow {
                    let rest = lines.filter(reader.rest().into_iter().collect());
                    lines.send(rest, None).await;
                    return;
                }
                if !std::mem::replace(&mut mark_sent, true) && !lines.send_mark(reader.mark()).await {
                    return;
                }
                tokio::select! {
                    () = tokio::time::sleep(POLL_INTERVAL) => {}
                    () = lines.chunks.closed() => return,
                }
            }
            Err(error) => {
                lines.send(vec![format!("(cannot read the log: {error})")], None).await;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn read_request(follow: bool, grep: &str, tail: Option<u32>) -> ReadLogs {
        let topology = "t".to_owned();
        ReadLogs { number: 0, topology, follow, grep: grep.to_owned(), since_ms: 0, tail, ..ReadLogs::default() }
    }

    fn owned(path: &Path) -> LogFolder {
        LogFolder { path: path.to_owned(), is_owned: Arc::new(|| true) }
    }

    async fn read_all(folder: &Path, query: ReadLogs) -> Vec<(bool, String)> {
        let (chunks, mut receiver) = mpsc::channel(CHUNK_QUEUE_CAPACITY);
        let pattern = pattern(&query.grep).unwrap();
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let serving = serve(Some(owned(folder)), OUTPUT, query, pattern, chunks, permit);
        let receiving = async {
            let mut all = Vec::new();
            while let Some(chunk) = receiver.recv().await {
                all.extend(chunk.lines.into_iter().map(|line| (chunk.stderr, line)));
            }
            all
        };
        tokio::join!(serving, receiving).1
    }

    #[tokio::test]
    async fn lines_are_labelled_by_stream_and_filtered() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(slot::STDOUT), "one\ntwo\nthree").unwrap();
        std::fs::write(dir.path().join(slot::STDERR), "bad one\n").unwrap();
        let line = |stderr, text: &str| (stderr, text.to_owned());
        let all = [line(true, "bad one"), line(false, "one"), line(false, "two"), line(false, "three")];
        assert_eq!(read_all(dir.path(), read_request(false, "", None)).await, all);
        assert_eq!(read_all(dir.path(), read_request(false, "^t", None)).await, all[2..]);
        assert_eq!(
            read_all(dir.path(), read_request(false, "", Some(1))).await,
            [all[0].clone(), all[2].clone(), all[3].clone()]
        );
    }

    #[tokio::test]
    async fn a_follower_receives_a_mark_and_can_resume_from_it() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join(slot::STDOUT);
        std::fs::write(&log, "one\ntwo\n").unwrap();
        let (chunks, mut receiver) = mpsc::channel(CHUNK_QUEUE_CAPACITY);
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let following = serve(Some(owned(dir.path())), OUTPUT, read_request(true, "", Some(1)), None, chunks, permit);
        let receiving = async move { (receiver.recv().await.unwrap(), receiver.recv().await.unwrap()) };
        let (last, marked) = tokio::select! {
            received = receiving => received,
            () = following => panic!("the stream ended while following"),
        };
        assert_eq!((last.lines, last.mark, marked.lines), (vec!["two".to_owned()], None, Vec::new()));
        std::fs::write(&log, "one\ntwo\nthree\n").unwrap();
        let again = ReadLogs { stdout_after: marked.mark, ..read_request(false, "", Some(1)) };
        assert_eq!(read_all(dir.path(), again).await, [(false, "three".to_owned())]);
    }

    #[test]
    fn an_invalid_pattern_is_rejected_with_a_code() {
        for text in ["(", &"x".repeat(2_000), &"(a{1000}){1000}".repeat(2)] {
            let failure = Failure::from_status(&pattern(text).unwrap_err()).unwrap();
            assert_eq!(failure.code, codes::NO_PATTERN);
        }
        assert!(pattern("a|b").unwrap().is_some_and(|it| it.is_match("xb")));
    }

    #[test]
    fn only_the_latest_ticket_is_accepted() {
        let ticket = Ticket::default();
        assert!(!ticket.matches(None) && !ticket.matches(Some("")));
        ticket.set("a".to_owned());
        assert!(ticket.matches(Some("a")));
        ticket.set("b".to_owned());
        assert!(!ticket.matches(Some("a")) && ticket.matches(Some("b")));
    }
}
