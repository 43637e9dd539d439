//! Starts a lane. Components are prepared on their own thread before any row flows.

use squall_component::program::{StartError, StartErrorExt as _};
use tokio::sync::mpsc;

use crate::lane::{Head, Lane};

/// The channel on which each lane reports once that it is ready.
pub type Prepared = mpsc::Sender<Result<(), StartError>>;

/// Prepares and restores a lane, reports the result, and runs the lane if it is ready.
pub async fn run<H: Head>(mut lane: Lane<H>, prepared: Prepared) {
    let result = lane.prepare().await.map_err(|(info, failure)| StartError::prepare(&info, &failure));
    let result = match result {
        Ok(()) => Box::pin(lane.restore()).await,
        failed => failed,
    };
    let ready = result.is_ok();
    // The receiver is gone if another lane has failed.
    let wanted = prepared.send(result).await.is_ok();
    drop(prepared);
    if ready && wanted {
        lane.run().await;
    }
}
