//! Connects to a peer, retrying with backoff until a deadline.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout_at};

use super::resolve::resolve;
use super::security::{Line, Security};

/// The first delay. Each later one doubles, up to [`LONGEST`].
const SHORTEST: Duration = Duration::from_millis(10);
const LONGEST: Duration = Duration::from_millis(500);
/// The time limit of one attempt. A lost handshake packet is resent after a second.
const ATTEMPT: Duration = Duration::from_millis(1_500);

/// Returns the pause before an attempt, counted from 1. Half is fixed, and `dice` (out of 2³²) scales the other half,
/// so that slots that lost the same peer do not retry together.
fn pause(attempt: u32, dice: u32) -> Duration {
    let whole = SHORTEST.saturating_mul(1_u32.checked_shl(attempt - 1).unwrap_or(u32::MAX)).min(LONGEST);
    let nanos = u64::try_from(whole.as_nanos()).unwrap_or(u64::MAX) / 2;
    let more = (u128::from(nanos) * u128::from(dice)) >> 32;
    Duration::from_nanos(nanos + u64::try_from(more).unwrap_or(u64::MAX))
}

/// Connects to a peer. The time limit `reach` starts once the host name is resolved.
///
/// # Errors
/// Returns the last attempt's error, or a timeout if there was no attempt.
pub(super) async fn dial(address: &str, security: &Security, reach: Duration) -> io::Result<Line> {
    let resolved = resolve(address, async { lookup_host(address).await.map(Vec::from_iter) }).await?;
    let until = Instant::now() + reach;
    let mut attempt = 0;
    let mut failed = io::Error::from(io::ErrorKind::TimedOut);
    loop {
        let now = Instant::now();
        if now >= until {
            return Err(failed);
        }
        match timeout_at(until.min(now + ATTEMPT), once(address, &resolved, security)).await {
            Ok(Ok(line)) => return Ok(line),
            Ok(Err(error)) => failed = error,
            Err(_) => failed = io::ErrorKind::TimedOut.into(),
        }
        attempt += 1;
        // Without randomness, the pauses merely lose their jitter.
        let dice = getrandom::u32().unwrap_or(u32::MAX);
        sleep(pause(attempt, dice).min(until.saturating_duration_since(Instant::now()))).await;
    }
}

async fn once(address: &str, resolved: &[SocketAddr], security: &Security) -> io::Result<Line> {
    let stream = TcpStream::connect(resolved).await?;
    stream.set_nodelay(true)?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    security.call(stream, host.trim_start_matches('[').trim_end_matches(']')).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_limit_and_differ_by_up_to_half() {
        let millis = |attempt, dice| pause(attempt, dice).as_millis();
        assert_eq!([1, 2, 3, 6, 7, 40, 99].map(|attempt| millis(attempt, 0)), [5, 10, 20, 160, 250, 250, 250]);
        assert_eq!([1, 2, 3, 6, 7, 40, 99].map(|attempt| millis(attempt, u32::MAX)), [9, 19, 39, 319, 499, 499, 499]);
    }
}
