//! Limits requests in flight, in total and per client address, so that one client cannot starve the others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// Counts and limits requests in flight.
#[derive(Debug)]
pub(super) struct Limiter {
    /// The limit for all clients together.
    limit: usize,
    /// The limit for one client.
    per_client_limit: usize,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    all: usize,
    of: BTreeMap<IpAddr, usize>,
}

/// The limit that a request exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LimitExceeded {
    /// The limit for all clients together.
    #[error("too many requests in flight on this master")]
    All,
    /// The limit for one client.
    #[error("too many requests in flight on this master from {from}: the limit per address is {limit}")]
    One { from: IpAddr, limit: usize },
}

/// Counts as one request in flight until dropped.
#[derive(Debug)]
pub(super) struct Permit {
    limiter: Arc<Limiter>,
    of: Option<IpAddr>,
}

impl Limiter {
    /// Allows `limit` requests at once, and half as many for each client.
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, per_client_limit: (limit / 2).max(1), taken: Mutex::default() })
    }

    /// Admits a request. Only the total limit applies if the client's address is unknown.
    pub(super) fn take(self: &Arc<Self>, of: Option<IpAddr>) -> Result<Permit, LimitExceeded> {
        let mut taken = self.taken();
        if let Some(from) = of
            && taken.of.get(&from).is_some_and(|own| *own >= self.per_client_limit)
        {
            return Err(LimitExceeded::One { from, limit: self.per_client_limit });
        }
        if taken.all >= self.limit {
            return Err(LimitExceeded::All);
        }
        taken.all += 1;
        if let Some(from) = of {
            *taken.of.entry(from).or_default() += 1;
        }
        Ok(Permit { limiter: self.clone(), of })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        // The counts stay consistent even after a panic.
        self.taken.lock()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.limiter.taken();
        taken.all -= 1;
        if let Some(of) = self.of
            && let Some(own) = taken.of.get_mut(&of)
        {
            *own -= 1;
            if *own == 0 {
                taken.of.remove(&of);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(last: u8) -> Option<IpAddr> {
        Some(IpAddr::from([10, 0, 0, last]))
    }

    #[test]
    fn one_client_may_use_half_of_the_total_limit() {
        let limiter = Limiter::new(5);
        let greedy: Vec<_> = (0..2).map(|_| limiter.take(at(1)).unwrap()).collect();
        let refused = limiter.take(at(1)).unwrap_err();
        assert_eq!(refused, LimitExceeded::One { from: at(1).unwrap(), limit: 2 });
        let others = [limiter.take(at(2)).unwrap(), limiter.take(None).unwrap(), limiter.take(None).unwrap()];
        assert_eq!(limiter.take(at(2)).unwrap_err(), LimitExceeded::All);
        drop(greedy);
        assert!(limiter.take(at(1)).is_ok());
        drop(others);
        assert_eq!(limiter.taken().all, 0);
        assert!(limiter.taken().of.is_empty(), "who has none under way isn't kept");
    }

    #[test]
    fn a_limit_of_one_admits_any_client() {
        let limiter = Limiter::new(1);
        let only = limiter.take(at(1)).unwrap();
        assert_eq!(limiter.take(at(2)).unwrap_err(), LimitExceeded::All);
        drop(only);
        assert!(limiter.take(at(2)).is_ok());
    }
}
