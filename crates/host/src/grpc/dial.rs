//! Connects to a peer, retrying with backoff until a deadline.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use squall_types::Backoff;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout_at};

use super::resolve::resolve;
use super::security::{Line, Security};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// The time limit of one attempt. A lost handshake packet is resent after a second.
const ATTEMPT: Duration = Duration::from_millis(1_500);

/// Connects to a peer. The time limit `reach` starts once the host name is resolved.
///
/// # Errors
/// Returns the last attempt's error, or a timeout if there was no attempt.
pub(super) async fn dial(address: &str, security: &Security, reach: Duration) -> io::Result<Line> {
    let resolved = resolve(address, async { lookup_host(address).await.map(Vec::from_iter) }).await?;
    let until = Instant::now() + reach;
    // If no random number is available, the only harm is that slots retry together.
    let mut backoff = BACKOFF.with_jitter(getrandom::u64().unwrap_or(0));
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
        tracing::debug!(address, error = %failed, "cannot connect to a slot; retrying");
        sleep(backoff.delay().min(until.saturating_duration_since(Instant::now()))).await;
    }
}

async fn once(address: &str, resolved: &[SocketAddr], security: &Security) -> io::Result<Line> {
    let stream = TcpStream::connect(resolved).await?;
    stream.set_nodelay(true)?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    security.call(stream, host.trim_start_matches('[').trim_end_matches(']')).await
}
