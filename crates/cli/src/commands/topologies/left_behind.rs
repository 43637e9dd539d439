//! Finds the resources that a topology's sources leave on their servers, for `squall kill`.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_connectors::registry::LEFT_BEHIND;
use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;

use crate::client::Session;
use crate::commands::top::LARGEST;

/// The time to wait for the metrics, which must not delay the kill for long.
const METRICS_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a warning for each source whose metrics name a resource that it leaves behind.
pub async fn warnings(session: &mut Session, name: &str) -> Vec<String> {
    let call = |link| {
        let request = v1::StatsRequest { topology: name.to_owned() };
        async move { TopologiesClient::new(link).max_decoding_message_size(LARGEST).stats(request).await }
    };
    let Ok(Ok(stats)) = tokio::time::timeout(METRICS_TIMEOUT, session.client.ask(call)).await else {
        return Vec::new();
    };
    let components = stats.slots.iter().flat_map(|slot| &slot.components);
    let texts = BTreeSet::from_iter(components.filter_map(|it| it.texts.get(LEFT_BEHIND)).filter(|it| !it.is_empty()));
    texts.into_iter().map(|text| format!("{name} leaves behind {text}")).collect()
}
