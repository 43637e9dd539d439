//! Resolves a peer's address with its own deadline, and keeps the last good answer.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;

/// The deadline of a lookup. It leaves time for glibc to ask a second name server, which it does after 5 s.
const DEADLINE: Duration = Duration::from_secs(8);
/// A lookup that takes this long is logged.
const SLOW: Duration = Duration::from_millis(500);

/// The last good answer for each host. A slot talks to the workers of one cluster, which bounds its size.
static KNOWN: Mutex<BTreeMap<String, Vec<SocketAddr>>> = Mutex::new(BTreeMap::new());

/// Returns the socket addresses of `host:port` from `lookup`, or from an earlier lookup of the host if this one fails.
pub(super) async fn resolve(
    address: &str,
    lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (host, port) = parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT"))?;
    let start = tokio::time::Instant::now();
    let result = tokio::time::timeout(DEADLINE, lookup).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let mut known = KNOWN.lock();
    match (result, known.get(host)) {
        (Ok(addresses), _) => {
            if start.elapsed() >= SLOW {
                tracing::warn!("DNS lookup of {host} took {:.1} s", start.elapsed().as_secs_f64());
            }
            known.insert(host.to_owned(), addresses.clone());
            Ok(addresses)
        }
        (Err(error), Some(last)) => {
            tracing::warn!("DNS lookup of {host} failed: {error}; using the last known address");
            Ok(last.iter().map(|it| SocketAddr::new(it.ip(), port)).collect())
        }
        (Err(error), None) => Err(io::Error::other(format!("DNS lookup of {host} failed: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn resolved(address: &str, seconds: u64, answer: Option<&str>) -> String {
        let lookup = async {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            answer.map(|it| vec![it.parse().unwrap()]).ok_or_else(|| io::Error::other("server failure"))
        };
        resolve(address, lookup).await.map_or_else(|error| error.to_string(), |all| all[0].to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_answers_count_and_the_last_good_one_outlives_an_outage() {
        assert_eq!(resolved("peer.test:1", 0, None).await, "DNS lookup of peer.test failed: server failure");
        assert_eq!(resolved("peer.test:1", 5, Some("127.0.0.1:1")).await, "127.0.0.1:1");
        assert_eq!(resolved("peer.test:2", 0, None).await, "127.0.0.1:2", "a restarted peer has a new port");
        assert_eq!(resolved("peer.test:2", 60, Some("127.0.0.9:2")).await, "127.0.0.1:2");
        assert_eq!(resolved("peer.test:2", 0, Some("127.0.0.3:2")).await, "127.0.0.3:2");
        assert_eq!(resolved("[::1]:3", 60, None).await, "[::1]:3");
    }
}
