//! Resolves host names with their own deadline, and keeps the last good answer.
//!
//! A lookup runs in the background, so it completes even if its caller gives up. The next attempt uses the answer.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::Network;
use crate::config::HostPort;
use crate::machine::Lookup;

/// The deadline of a lookup. It leaves time for glibc to ask a second name server, which it does after 5 s.
const DEADLINE: Duration = Duration::from_secs(8);
/// The time that a caller waits for a new answer before it uses the previous one.
const REFRESH: Duration = Duration::from_millis(100);
/// A lookup that takes this long is logged.
const SLOW: Duration = Duration::from_millis(500);
/// The most names that are cached.
const MAX_NAMES: usize = 16_384;

/// A caching resolver. Clones share the cache, and dropping the last one cancels its lookups.
#[derive(Clone, Default)]
pub(crate) struct Resolver(Arc<Mutex<Cache>>);

#[derive(Default)]
struct Cache {
    names: BTreeMap<String, watch::Sender<Entry>>,
    lookups: JoinSet<()>,
}

#[derive(Default)]
struct Entry {
    /// The last good answer.
    addresses: Vec<IpAddr>,
    /// The error of the last lookup.
    error: Option<String>,
    is_slow: bool,
    is_pending: bool,
}

impl Resolver {
    /// Returns the addresses to try, in order, as `host:port`.
    ///
    /// # Errors
    /// Fails if the lookup fails and no earlier one succeeded.
    pub(crate) async fn resolve(&self, network: &dyn Network, address: &HostPort) -> io::Result<Vec<String>> {
        let Some(mut entry) = self.start(network, address.host()) else { return Ok(vec![address.to_string()]) };
        let is_known = !entry.borrow().addresses.is_empty();
        // The wait's result does not matter, because the entry holds the answer.
        if is_known {
            let _ = timeout(REFRESH, entry.changed()).await;
        } else {
            let _ = entry.changed().await;
        }
        let entry = entry.borrow();
        if entry.addresses.is_empty() {
            let cause = entry.error.as_deref().unwrap_or("cancelled");
            return Err(io::Error::other(format!("DNS lookup of {} failed: {cause}", address.host())));
        }
        Ok(entry.addresses.iter().map(|ip| SocketAddr::new(*ip, address.port()).to_string()).collect())
    }

    /// Starts a lookup unless one is running. Returns `None` if `host` needs none.
    fn start(&self, network: &dyn Network, host: &str) -> Option<watch::Receiver<Entry>> {
        if host.parse::<IpAddr>().is_ok() {
            return None;
        }
        let mut cache = self.0.lock();
        while cache.lookups.try_join_next().is_some() {}
        let receiver = cache.names.get(host).map(watch::Sender::subscribe);
        if receiver.as_ref().is_some_and(|it| it.borrow().is_pending) {
            return receiver;
        }
        let lookup = network.lookup(host)?;
        if receiver.is_none() && cache.names.len() >= MAX_NAMES {
            cache.names.pop_first();
        }
        let entry = cache.names.entry(host.to_owned()).or_default().clone();
        // Update the entry without a notification, so that callers wake only when a lookup ends.
        entry.send_if_modified(|entry| {
            entry.is_pending = true;
            false
        });
        let receiver = entry.subscribe();
        cache.lookups.spawn(run(host.to_owned(), lookup, entry));
        Some(receiver)
    }
}

/// Runs a lookup and records its result. Logs only when lookups start to fail or become slow.
async fn run(host: String, lookup: Lookup, entry: watch::Sender<Entry>) {
    let start = Instant::now();
    let result = match timeout(DEADLINE, lookup).await {
        Ok(Ok(addresses)) if addresses.is_empty() => Err("the name has no address".to_owned()),
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {} s", DEADLINE.as_secs())),
    };
    let elapsed = start.elapsed();
    entry.send_modify(|entry| {
        match result {
            Ok(addresses) => {
                if elapsed >= SLOW && !entry.is_slow {
                    tracing::warn!("DNS lookup of {host} took {:.1} s; check the name servers", elapsed.as_secs_f64());
                }
                (entry.addresses, entry.error, entry.is_slow) = (addresses, None, elapsed >= SLOW);
            }
            Err(error) => {
                if entry.error.is_none() {
                    let fallback = if entry.addresses.is_empty() { "" } else { "; using the last known address" };
                    tracing::warn!("DNS lookup of {host} failed: {error}{fallback}");
                }
                entry.error = Some(error);
            }
        }
        entry.is_pending = false;
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::Client;
    use crate::{BoxFuture, Connection, Connector, Incoming};

    /// A network whose name server is scripted, and on which only `127.0.0.2` does not answer.
    #[derive(Default)]
    struct Fake {
        answer: Mutex<(Duration, Option<Vec<IpAddr>>)>,
        lookups: Mutex<usize>,
        dialled: Mutex<Vec<String>>,
    }

    impl Fake {
        fn answers(&self, millis: u64, last_bytes: Option<&[u8]>) {
            let addresses = last_bytes.map(|all| all.iter().map(|last| IpAddr::from([127, 0, 0, *last])).collect());
            *self.answer.lock() = (Duration::from_millis(millis), addresses);
        }
    }

    impl Network for Fake {
        fn bind(&self, _: SocketAddr) -> BoxFuture<io::Result<(SocketAddr, Incoming)>> {
            Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
        }

        fn connect(&self, address: String) -> BoxFuture<io::Result<Connection>> {
            if address.starts_with("127.0.0.2:") {
                return Box::pin(std::future::pending());
            }
            self.dialled.lock().push(address);
            Box::pin(async { Ok(Box::new(tokio::io::duplex(1).0) as Connection) })
        }

        fn lookup(&self, _: &str) -> Option<Lookup> {
            *self.lookups.lock() += 1;
            let (delay, addresses) = self.answer.lock().clone();
            Some(Box::pin(async move {
                tokio::time::sleep(delay).await;
                addresses.ok_or_else(|| io::Error::other("server failure"))
            }))
        }
    }

    fn setup() -> (Arc<Fake>, Connector) {
        let network = Arc::new(Fake::default());
        (network.clone(), Connector::new(network, Client::plain()))
    }

    /// Connects, and returns the address that answered or the error.
    async fn dial(network: &Fake, connector: &Connector, address: &str) -> String {
        match connector.connect(&address.parse().unwrap(), Duration::from_secs(1)).await {
            Ok(_) => network.dialled.lock().pop().unwrap(),
            Err(error) => error.to_string(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_does_not_count_against_the_connection_timeout() {
        for millis in [1_200, 5_100] {
            let (network, connector) = setup();
            network.answers(millis, Some(&[1]));
            assert_eq!(dial(&network, &connector, "master.test:7").await, "127.0.0.1:7");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn impatient_callers_share_one_lookup_and_then_connect() {
        let (network, connector) = setup();
        network.answers(1_200, Some(&[1]));
        let attempt = || timeout(Duration::from_millis(500), dial(&network, &connector, "master.test:7"));
        assert!(attempt().await.is_err() && attempt().await.is_err());
        assert_eq!(attempt().await.unwrap(), "127.0.0.1:7");
        assert_eq!(*network.lookups.lock(), 1);
        assert_eq!(attempt().await.unwrap(), "127.0.0.1:7", "a known name does not wait for the name server");
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_good_answer_is_used_until_there_is_a_new_one() {
        let (network, connector) = setup();
        let dial = || dial(&network, &connector, "master.test:7");
        network.answers(0, Some(&[1]));
        assert_eq!(dial().await, "127.0.0.1:7");
        for (millis, answer) in [(0, None), (0, Some(&[][..])), (60_000, Some(&[9][..])), (1_200, Some(&[3][..]))] {
            network.answers(millis, answer);
            assert_eq!(dial().await, "127.0.0.1:7");
            tokio::time::sleep(DEADLINE).await;
        }
        assert_eq!(dial().await, "127.0.0.3:7", "the slow answer has arrived");
        tokio::time::sleep(DEADLINE).await;
        network.answers(1, Some(&[4]));
        assert_eq!(dial().await, "127.0.0.4:7", "a quick answer is used at once");
    }

    #[tokio::test(start_paused = true)]
    async fn errors_name_dns_and_the_host() {
        let (network, connector) = setup();
        let dial = || dial(&network, &connector, "master.test:7");
        assert_eq!(dial().await, "DNS lookup of master.test failed: server failure");
        network.answers(60_000, Some(&[1]));
        assert_eq!(dial().await, "DNS lookup of master.test failed: no answer within 8 s");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_does_not_hide_the_next_and_literals_need_no_lookup() {
        let (network, connector) = setup();
        assert_eq!(dial(&network, &connector, "[::1]:7").await, "[::1]:7");
        assert_eq!(*network.lookups.lock(), 0);
        network.answers(0, Some(&[2, 3]));
        assert_eq!(dial(&network, &connector, "master.test:7").await, "127.0.0.3:7");
    }
}
