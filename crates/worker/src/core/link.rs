//! Chooses the master that a worker connects to next.

use std::time::Duration;

/// The worker switches to another master after this long without a message.
const SILENCE: Duration = Duration::from_secs(1);
/// The interval between the starts of connection attempts.
const PAUSE: Duration = Duration::from_millis(250);

/// The known masters and the next one to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Masters {
    configured: Vec<String>,
    told: Vec<String>,
    turn: usize,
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
    Nobody,
}

impl Masters {
    /// Creates the list from the configured addresses and those discovered earlier.
    pub const fn new(configured: Vec<String>, told: Vec<String>) -> Self {
        Self { configured, told, turn: 0, tried_at: None }
    }

    /// Returns how long a master may be silent before the worker disconnects.
    pub const fn silence() -> Duration {
        SILENCE
    }

    /// Returns all addresses, without duplicates.
    pub fn all(&self) -> Vec<String> {
        let mut all = self.configured.clone();
        all.extend(self.told.iter().filter(|it| !self.configured.contains(it)).cloned());
        all
    }

    /// Replaces the discovered addresses with the list that a master has sent.
    pub fn told(&mut self, masters: &[String]) {
        let turn = self.current();
        self.told = masters.to_vec();
        // Keep the current master.
        self.turn = turn.and_then(|address| self.all().iter().position(|it| *it == address)).unwrap_or(0);
    }

    fn current(&self) -> Option<String> {
        let all = self.all();
        all.get(self.turn % all.len().max(1)).cloned()
    }

    /// Returns the master to try now, or the time to wait for.
    pub fn next(&mut self, now: Duration) -> Next {
        let Some(address) = self.current() else { return Next::Nobody };
        match self.tried_at.map(|at| at + PAUSE).filter(|at| now < *at) {
            Some(later) => Next::Wait(later),
            None => {
                self.tried_at = Some(now);
                Next::Try(address)
            }
        }
    }

    /// Moves on to the next master, because the current one is unreachable or silent.
    pub fn failed(&mut self) {
        self.turn = (self.turn + 1) % self.all().len().max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masters(configured: &[&str], told: &[&str]) -> Masters {
        let owned = |list: &[&str]| list.iter().map(|&it| it.to_owned()).collect();
        Masters::new(owned(configured), owned(told))
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn each_has_its_turn_and_no_two_attempts_begin_at_once() {
        let mut all = masters(&["a", "b"], &["b", "c"]);
        let (mut now, mut tried) = (ms(0), Vec::new());
        while tried.len() < 5 {
            match all.next(now) {
                Next::Try(address) => {
                    tried.push((address, now));
                    all.failed();
                }
                Next::Wait(until) => now = until,
                Next::Nobody => panic!("three are known"),
            }
        }
        let names: Vec<_> = tried.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["a", "b", "c", "a", "b"]);
        assert!(tried.windows(2).all(|pair| pair[1].1 - pair[0].1 <= ms(500) && pair[1].1 > pair[0].1));
    }

    #[test]
    fn it_stays_with_its_master_when_others_come_and_go() {
        let mut all = masters(&["a", "b"], &[]);
        all.failed();
        all.told(&["x".to_owned(), "b".to_owned()]);
        assert_eq!(all.next(ms(0)), Next::Try("b".to_owned()));
        all.told(&[]);
        assert_eq!(all.all(), ["a", "b"]);
    }

    #[test]
    fn nobody_is_nobody() {
        assert_eq!(masters(&[], &[]).next(ms(0)), Next::Nobody);
    }
}
