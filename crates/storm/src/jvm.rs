//! The JVM of a slot, and each task's channel to it. All channels share one socket.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender, TrySendError};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;
use std::thread::JoinHandle;
use std::time::Duration;

use squall::{HealthReporter, Severity, TaskId};
use squall_subprocess::Process;

use crate::error::{REPORTED, StormError};
use crate::wire::{ChannelId, Frame, Malformed, WINDOW, kind};

/// The shortest heartbeat timeout while the JVM starts.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts Java with a socket as its standard input. Its output becomes that of this process.
pub(crate) fn spawn(mut java: Command) -> Result<(Process, UnixStream), StormError> {
    let (socket, other_end) = UnixStream::pair()?;
    java.stdin(OwnedFd::from(other_end));

    let program = java.get_program().to_owned();
    let log = |line: &str| drop(io::stderr().write_all(format!("{line}\n").as_bytes()));
    let process = Process::spawn(java, Some(Stdio::inherit()), log);
    Ok((process.map_err(|error| StormError::NoJdk(format!("cannot run {}: {error}", program.display())))?, socket))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A running JVM. Dropping it ends the process.
pub(crate) struct Jvm {
    socket: Mutex<UnixStream>,
    next_channel: AtomicU32,
    shared: Arc<Shared>,
    reader: Option<JoinHandle<()>>,
}

/// The part that the reading thread also uses.
#[derive(Default)]
struct Shared {
    /// The channels that the JVM has not closed.
    endpoints: Mutex<BTreeMap<ChannelId, Endpoint>>,
    /// Set once the JVM has loaded the topology, or has ended.
    started: OnceLock<()>,
    has_ended: AtomicBool,
}

struct Endpoint {
    frames: SyncSender<Vec<u8>>,
    waker: Waker,
    health: HealthReporter,
}

impl Jvm {
    /// Starts the JVM. `on_crash` is called if it ends by itself, or is silent for `timeout`.
    pub fn start(
        java: Command,
        timeout: Duration,
        on_crash: impl FnOnce(StormError) + Send + 'static,
    ) -> Result<Arc<Self>, StormError> {
        let (mut process, socket) = spawn(java)?;
        let input = socket.try_clone()?;
        let shared = Arc::new(Shared::default());

        let state = Arc::clone(&shared);
        let read = move || {
            let Err(error) = state.read(&input, timeout);
            let _ = input.shutdown(Shutdown::Both);
            let ending = process.finish();

            if !state.has_ended.swap(true, Ordering::SeqCst) {
                on_crash(StormError::Jvm(match error.kind() {
                    io::ErrorKind::WouldBlock => {
                        format!("sent no heartbeat for {} s, and was killed", timeout.as_secs())
                    }
                    io::ErrorKind::Other => "sent an invalid message, and was killed".to_owned(),
                    _ => format!("ended with {ending}"),
                }));
            }

            let _ = state.started.set(());
            for endpoint in std::mem::take(&mut *lock(&state.endpoints)).into_values() {
                endpoint.health.fatal("the JVM has ended");
                endpoint.waker.wake();
            }
        };

        let reader = std::thread::Builder::new().name("squall-jvm".to_owned()).spawn(read)?;
        Ok(Arc::new(Self { socket: socket.into(), next_channel: 1.into(), shared, reader: Some(reader) }))
    }

    /// Blocks until the JVM has loaded the topology, or has ended.
    pub fn await_start(&self) {
        self.shared.started.wait();
    }

    /// Announces an instance of a task. `waker` is woken when it has output.
    pub fn open(self: &Arc<Self>, task: TaskId, waker: Waker, health: HealthReporter) -> Channel {
        let id = ChannelId(self.next_channel.fetch_add(1, Ordering::Relaxed));
        let (sender, frames) = mpsc::sync_channel(WINDOW);
        health.begin_opening();
        lock(&self.shared.endpoints).insert(id, Endpoint { frames: sender, waker, health });

        let channel = Channel { jvm: Arc::clone(self), id, frames: Some(frames), received: 0 };
        channel.send(kind::OPEN, &task.get().to_be_bytes());
        channel
    }
}

impl Drop for Jvm {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::SeqCst);
        lock(&self.shared.endpoints).clear();
        let _ = lock(&self.socket).shutdown(Shutdown::Both);
        let _ = self.reader.take().map(JoinHandle::join);
    }
}

impl Shared {
    /// Dispatches frames until the socket fails. It never waits for a task, so one slow task cannot hold up the others.
    fn read(&self, socket: &UnixStream, timeout: Duration) -> io::Result<std::convert::Infallible> {
        socket.set_read_timeout(Some(timeout.max(START_TIMEOUT)))?;
        let mut input = BufReader::with_capacity(64 << 10, socket);

        loop {
            let frame = Frame::read(&mut input)?;
            if frame.kind == kind::READY {
                socket.set_read_timeout(Some(timeout))?;
                let _ = self.started.set(());
            }
            self.dispatch(frame).map_err(io::Error::other)?;
        }
    }

    fn dispatch(&self, frame: Frame) -> Result<(), Malformed> {
        let mut endpoints = lock(&self.endpoints);
        // Heartbeats have no channel.
        let Some(Endpoint { frames, waker, health }) = endpoints.get(&frame.channel) else { return Ok(()) };

        match frame.kind {
            kind::DATA => match frames.try_send(frame.body) {
                Err(TrySendError::Full(_)) => return Err(Malformed),
                Ok(()) | Err(TrySendError::Disconnected(_)) => waker.wake_by_ref(),
            },
            kind::START => health.end_opening(),
            kind::CLOSE => endpoints.remove(&frame.channel).into_iter().for_each(|it| it.waker.wake()),
            kind::STUCK if frame.body.is_empty() => health.clear(),
            kind::STUCK => health.problem(&String::from_utf8_lossy(&frame.body)),
            kind::ERROR => {
                let cause = String::from_utf8_lossy(&frame.body);
                health.raise(Severity::Amber, REPORTED, &cause, "see the log for the whole stack trace");
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }
}

/// The connection to one instance of a task. Dropping it closes the task.
pub(crate) struct Channel {
    jvm: Arc<Jvm>,
    id: ChannelId,
    /// `None` once the task is closing.
    frames: Option<Receiver<Vec<u8>>>,
    received: usize,
}

impl Channel {
    pub fn send(&self, kind: u8, body: &[u8]) {
        let frame = Frame::encode(self.id, kind, body);
        // If the JVM has ended, the reading thread reports that.
        let _ = lock(&self.jvm.socket).write_all(&frame);
    }

    /// Returns the body of the next data frame, or `None` if none arrives within `timeout`.
    pub fn receive(&mut self, timeout: Duration) -> Option<Vec<u8>> {
        let frames = self.frames.as_ref()?;
        let body = if timeout.is_zero() { frames.try_recv().ok() } else { frames.recv_timeout(timeout).ok() }?;

        self.received += 1;
        if self.received.is_multiple_of(WINDOW / 2) {
            self.send(kind::CREDIT, &[]);
        }
        Some(body)
    }

    /// Ends the JVM as if it had crashed. After an invalid message, no task's output can be trusted.
    pub fn abort(&mut self) {
        self.frames = None;
        let _ = lock(&self.jvm.socket).shutdown(Shutdown::Both);
    }

    /// Asks the task to close, and discards its further output.
    pub fn close(&mut self) {
        if self.frames.take().is_some() {
            self.send(kind::CLOSE, &[]);
        }
    }

    /// Replaces the waker, which is also woken when the task has closed.
    pub fn set_waker(&self, waker: &Waker) {
        lock(&self.jvm.shared.endpoints).entry(self.id).and_modify(|it| it.waker.clone_from(waker));
    }

    /// Returns `true` if the task has closed, or the JVM has ended.
    pub fn is_closed(&self) -> bool {
        self.jvm.shared.has_ended.load(Ordering::SeqCst) || !lock(&self.jvm.shared.endpoints).contains_key(&self.id)
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.close();
    }
}
