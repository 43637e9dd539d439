//! Collects the results that stay readable after a topology finishes: views, firing alerts and dropped rows.

use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use squall_control::Deployed;
use squall_control::leader::{Event, cells};
use squall_proto::v1;

use crate::api::services::live;
use crate::core::Core;

/// The time that slots have to send their views.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a saved view, which must fit in a cell.
const MAX_VIEW_BYTES: usize = 1 << 20;

/// Fetches a topology's views, and returns them as cells together with the encoded report of `dropped` rows.
pub(super) async fn collect(core: Arc<Core>, topology: Box<Deployed>, dropped: Vec<u8>) -> Event {
    let cause = match tokio::time::timeout(TIMEOUT, live::current_views(&core, &topology)).await {
        Ok(Ok(views)) => {
            let results = views.into_iter().map(cell).chain([(cells::DROPPED_KEY.to_owned(), dropped)]);
            return Event::ResultsCollected(Some(results.collect()));
        }
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => "a slot has not sent its views".to_owned(),
    };
    tracing::warn!(topology = %topology.name(), "the input has ended, but the slots cannot be freed yet: {cause}");
    Event::ResultsCollected(None)
}

fn cell(mut update: v1::ViewUpdate) -> (String, Vec<u8>) {
    while update.encoded_len() > MAX_VIEW_BYTES && update.rows.pop().is_some() {}
    (cells::view_key(&update.view), update.encode_to_vec())
}
