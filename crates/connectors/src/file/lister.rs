//! The thread that lists the files of a source task. Unlike the reading thread, back-pressure does not block it.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use squall::{HealthReporter, ProblemKind, SpoutWaker};

use super::lag::Lag;
use super::listing;
use super::pool::Listing;

const RELIST: Duration = Duration::from_millis(500);

pub(super) struct Lister {
    pub path: String,
    pub follow: bool,
    pub listing: Listing,
    pub lag: Lag,
    pub health: HealthReporter,
    pub waker: SpoutWaker,
}

impl Lister {
    /// Lists once, or with `follow` until `stop` disconnects.
    pub fn run(self, stop: &Receiver<()>) {
        let mut reported = None;
        loop {
            let began = Instant::now();
            let problem = self.list().err();
            match &problem {
                _ if problem == reported => {}
                Some(problem) if self.follow => self.health.problem_of(ProblemKind::Local, problem),
                Some(problem) => self.health.fatal_of(ProblemKind::Local, problem),
                None => self.health.clear(),
            }
            reported = problem;
            // Listing takes a fifth of the time at most.
            if !self.follow || stop.recv_timeout(RELIST.max(began.elapsed() * 4)) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    }

    /// Publishes the list of files. Fails if there is nothing to read.
    fn list(&self) -> Result<(), String> {
        let files = listing::list(&self.path)?;
        if !files.is_empty() {
            self.listing.set(files.into_iter().map(listing::describe).collect(), &self.lag);
            self.waker.wake();
        }
        // Files may be absent for a moment during rotation.
        self.listing.get().map(drop).ok_or_else(|| listing::no_match(&self.path))
    }
}
