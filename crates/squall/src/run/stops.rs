//! Receives stop requests from signals and [`Stopper`] handles.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// Signals this close together are one request. `timeout` signals both its child and the child's process group.
const SAME_REQUEST: Duration = Duration::from_millis(100);

/// A handle that stops a run from any thread. As with Ctrl-C, the first request drains the topology and the second ends
/// it immediately.
#[derive(Clone, Debug, Default)]
pub struct Stopper {
    called: Arc<Notify>,
}

impl Stopper {
    /// Requests a stop. A request made before the run starts is remembered.
    pub fn stop(&self) {
        self.called.notify_one();
    }
}

/// The sources of stop requests.
pub(super) struct Stops {
    signals: Option<Signals>,
    signalled_at: Option<Instant>,
    stopper: Stopper,
    received: u32,
}

impl Stops {
    /// Starts listening. If `signals` is set, Ctrl-C and SIGTERM no longer terminate the process.
    pub fn listen(signals: bool, stopper: Stopper) -> io::Result<Self> {
        Ok(Self { signals: signals.then(Signals::listen).transpose()?, signalled_at: None, stopper, received: 0 })
    }

    /// Waits for the next stop request.
    pub async fn next(&mut self) {
        let signal = async {
            let Some(signals) = &mut self.signals else { return std::future::pending().await };
            signals.next().await;
            while self.signalled_at.is_some_and(|at| at.elapsed() < SAME_REQUEST) {
                signals.next().await;
            }
            self.signalled_at = Some(Instant::now());
        };
        tokio::select! {
            () = signal => {}
            () = self.stopper.called.notified() => {}
        }
        self.received += 1;
    }

    /// Waits for a request that is not the first. The first only asks for a drain, even if the run is already draining.
    pub async fn repeated(&mut self) {
        self.next().await;
        if self.received == 1 {
            self.next().await;
        }
    }
}

#[cfg(unix)]
struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    fn listen() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

#[cfg(windows)]
struct Signals(tokio::signal::windows::CtrlC);

#[cfg(windows)]
impl Signals {
    fn listen() -> io::Result<Self> {
        tokio::signal::windows::ctrl_c().map(Self)
    }

    async fn next(&mut self) {
        let _ = self.0.recv().await;
    }
}
