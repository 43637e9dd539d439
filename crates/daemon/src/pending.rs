//! Bounds the number of pending handshakes on a port and chooses which connection to evict.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};

/// Connections that have not sent a request yet, in arrival order.
///
/// Holds at most `capacity` connections and always admits a new one. When full, it evicts the oldest connection of the
/// origin that has the most, so a client that opens idle connections evicts only its own.
#[derive(Debug)]
pub struct PendingHandshakes {
    capacity: usize,
    next: u64,
    waiting: VecDeque<(PendingId, Origin)>,
}

/// Identifies a pending connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PendingId(u64);

/// A connection's source: an IPv4 address or an IPv6 /64 prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin(IpAddr);

impl From<IpAddr> for Origin {
    fn from(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Self(address.into()),
            IpAddr::V6(address) => Self(Ipv6Addr::from(u128::from(address) & !u128::from(u64::MAX)).into()),
        }
    }
}

impl PendingHandshakes {
    /// Creates an empty set with the given capacity, which must be at least one.
    pub const fn new(capacity: usize) -> Self {
        Self { capacity, next: 0, waiting: VecDeque::new() }
    }

    /// Admits a connection. Returns its id, and the connection to evict if the set was full.
    pub fn enter(&mut self, from: Origin) -> (PendingId, Option<PendingId>) {
        let id = PendingId(self.next);
        self.next += 1;
        self.waiting.push_back((id, from));
        let evicted = if self.waiting.len() > self.capacity { self.evict() } else { None };
        (id, evicted)
    }

    /// Removes a connection that has completed its handshake or has closed.
    pub fn leave(&mut self, id: PendingId) {
        self.waiting.retain(|(waiting, _)| *waiting != id);
    }

    fn evict(&mut self) -> Option<PendingId> {
        let mut from: BTreeMap<Origin, usize> = BTreeMap::new();
        self.waiting.iter().for_each(|(_, origin)| *from.entry(*origin).or_default() += 1);
        let largest = from.values().copied().max()?;
        let first = self.waiting.iter().position(|(_, origin)| from.get(origin) == Some(&largest))?;
        self.waiting.remove(first).map(|(id, _)| id)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn from(last: u8) -> Origin {
        IpAddr::from([10, 0, 0, last]).into()
    }

    #[test]
    fn a_flooding_origin_evicts_only_its_own_connections() {
        let mut pending = PendingHandshakes::new(3);
        let (honest, _) = pending.enter(from(1));
        let silent: Vec<_> = (0..10).map(|_| pending.enter(from(2))).collect();
        let evicted: Vec<_> = silent.iter().filter_map(|(_, evicted)| *evicted).collect();
        assert_eq!(evicted, silent[..8].iter().map(|(id, _)| *id).collect::<Vec<_>>());
        assert!(pending.waiting.iter().any(|(id, _)| *id == honest));
    }

    #[test]
    fn the_oldest_is_evicted_if_origins_are_tied() {
        let mut pending = PendingHandshakes::new(2);
        let admitted: Vec<_> = (0..3).map(|last| pending.enter(from(last))).collect();
        assert_eq!(admitted[2].1, Some(admitted[0].0));
    }

    #[test]
    fn an_ipv6_prefix_is_one_origin() {
        let origin = |text: &str| Origin::from(text.parse::<IpAddr>().unwrap());
        assert_eq!(origin("2001:db8:1:2::1"), origin("2001:db8:1:2:ffff::2"));
        assert_ne!(origin("2001:db8:1:2::1"), origin("2001:db8:1:3::1"));
        assert_eq!(origin("::ffff:10.0.0.1"), from(1));
    }

    proptest! {
        #[test]
        fn always_admits_and_evicts_from_the_largest_origin(
            capacity in 1_usize..8,
            steps in proptest::collection::vec((0_u8..4, any::<bool>()), 1..100),
        ) {
            let mut pending = PendingHandshakes::new(capacity);
            for (last, leaves) in steps {
                let before = pending.waiting.clone();
                let (id, evicted) = pending.enter(from(last));
                prop_assert_eq!(pending.waiting.back(), Some(&(id, from(last))));
                prop_assert_eq!(evicted.is_some(), before.len() == capacity);
                prop_assert!(pending.waiting.len() <= capacity);
                if let Some(origin) = before.iter().find(|(id, _)| Some(*id) == evicted).map(|(_, origin)| *origin) {
                    let of = |origin| before.iter().filter(|(_, other)| *other == origin).count();
                    let most_of_one = (0..4).map(|last| of(from(last))).max();
                    prop_assert!(of(origin) + usize::from(origin == from(last)) >= most_of_one.unwrap());
                }
                if leaves {
                    pending.leave(id);
                    prop_assert!(pending.waiting.iter().all(|(waiting, _)| *waiting != id));
                }
            }
        }
    }
}
