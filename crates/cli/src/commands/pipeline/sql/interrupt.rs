//! Notices Ctrl-C and the time limit while fields are inferred, when no topology runs yet.

use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};

use crate::shutdown::Stop;

/// The time between two looks for a signal.
const INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Interrupt {
    limit: Option<Duration>,
    start: Instant,
    polled_at: Option<Instant>,
    /// The handlers are installed by the first poll. Until then, Ctrl-C must be able to end the wait for a pipe.
    signals: Option<(Stop, Runtime)>,
    has_fired: bool,
}

impl Interrupt {
    pub fn new(limit: Option<Duration>) -> Self {
        Self { limit, start: Instant::now(), polled_at: None, signals: None, has_fired: false }
    }

    /// Returns `true` if the work should stop.
    pub fn poll(&mut self) -> bool {
        if !self.has_fired && self.polled_at.is_none_or(|at| at.elapsed() >= INTERVAL) {
            self.polled_at = Some(Instant::now());
            self.has_fired = self.limit.is_some_and(|limit| self.start.elapsed() >= limit) || self.is_signalled();
        }
        self.has_fired
    }

    /// Returns `true` if a poll has asked for a stop, or a signal has arrived since the last one.
    pub fn has_fired(mut self) -> bool {
        self.has_fired || (self.signals.is_some() && self.is_signalled())
    }

    fn is_signalled(&mut self) -> bool {
        self.signals = self.signals.take().or_else(listen);
        let Some((stop, runtime)) = &mut self.signals else { return false };

        runtime.block_on(async {
            tokio::select! {
                biased;
                () = stop.requested() => true,
                // Yielding lets the runtime deliver a pending signal.
                () = tokio::task::yield_now() => false,
            }
        })
    }
}

/// Returns `None` if the handlers cannot be installed. A signal then ends the process.
fn listen() -> Option<(Stop, Runtime)> {
    let runtime = Builder::new_current_thread().enable_io().build().ok()?;
    let stop = runtime.block_on(async { Stop::new(false) }).ok()?;
    Some((stop, runtime))
}
