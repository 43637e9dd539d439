//! Tests of the gRPC transport over loopback sockets.

mod carried;
mod fake;
mod given;
mod held_up;
mod hostile;
mod line;
mod lost;
mod protected;
mod refused;

use std::time::Duration;

/// The deadline of each wait in these tests.
const DEADLINE: Duration = Duration::from_secs(20);

/// Waits for a future, and panics on a timeout.
async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, what).await.expect("it takes too long")
}
