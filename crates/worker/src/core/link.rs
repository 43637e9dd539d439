//! Chooses the master that a worker connects to next.

use std::time::Duration;

/// The worker switches to another master after this long without a message.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between the starts of connection attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The known masters and the next one to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Masters {
    configured: Vec<String>,
    discovered: Vec<String>,
    cursor: usize,
    tried_at: Option<Duration>,
}

/// The next connection attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Connect to this master.
    Try(String),
    /// Wait until this time.
    Wait(Duration),
    /// No master is known.
    NoMasters,
}

impl Masters {
    /// Creates the list from the configured addresses and those discovered earlier.
    pub const fn new(configured: Vec<String>, discovered: Vec<String>) -> Self {
        Self { configured, discovered, cursor: 0, tried_at: None }
    }

    /// Returns how long a master may be silent before the worker disconnects.
    pub const fn silence() -> Duration {
        SILENCE_TIMEOUT
    }

    /// Returns all addresses, without duplicates.
    pub fn all(&self) -> Vec<String> {
        let mut all = self.configured.clone();
        all.extend(self.discovered.iter().filter(|it| !self.configured.contains(it)).cloned());
        all
    }

    /// Replaces the discovered addresses with the list that a master has sent.
    pub fn set_discovered(&mut self, masters: &[String]) {
        let current = self.current();
        self.discovered = masters.to_vec();
        // Keep the current master.
        self.cursor = current.and_then(|address| self.all().iter().position(|it| *it == address)).unwrap_or(0);
    }

    fn current(&self) -> Option<String> {
        let all = self.all();
        all.get(self.cursor % all.len().max(1)).cloned()
    }

    /// Returns the master to try now, or the time to wait for.
    pub fn next(&mut self, now: Duration) -> Next {
        let Some(address) = self.current() else { return Next::NoMasters };
        match self.tried_at.map(|at| at + RETRY_INTERVAL).filter(|at| now < *at) {
            Some(later) => Next::Wait(later),
            None => {
                self.tried_at = Some(now);
                Next::Try(address)
            }
        }
    }

    /// Moves on to the next master, because the current one is unreachable or silent.
    pub fn failed(&mut self) {
        self.cursor = (self.cursor + 1) % self.all().len().max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masters(configured: &[&str], discovered: &[&str]) -> Masters {
        let owned = |list: &[&str]| list.iter().map(|&it| it.to_owned()).collect();
        Masters::new(owned(configured), owned(discovered))
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn masters_are_tried_round_robin_with_a_delay() {
        let mut all = masters(&["a", "b"], &["b", "c"]);
        let (mut now, mut tried) = (ms(0), Vec::new());
        while tried.len() < 5 {
            match all.next(now) {
                Next::Try(address) => {
                    tried.push((address, now));
                    all.failed();
                }
                Next::Wait(until) => now = until,
                Next::NoMasters => panic!("three masters are known"),
            }
        }
        let names: Vec<_> = tried.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["a", "b", "c", "a", "b"]);
        assert!(tried.windows(2).all(|pair| pair[1].1 - pair[0].1 <= ms(500) && pair[1].1 > pair[0].1));
    }

    #[test]
    fn current_master_is_kept_when_the_list_changes() {
        let mut all = masters(&["a", "b"], &[]);
        all.failed();
        all.set_discovered(&["x".to_owned(), "b".to_owned()]);
        assert_eq!(all.next(ms(0)), Next::Try("b".to_owned()));
        all.set_discovered(&[]);
        assert_eq!(all.all(), ["a", "b"]);
    }

    #[test]
    fn an_empty_list_yields_no_master() {
        assert_eq!(masters(&[], &[]).next(ms(0)), Next::NoMasters);
    }
}
