//! Finds the addresses on which a topology's sources accept requests, for `squall describe`.

use std::net::SocketAddr;

use serde::Serialize;
use squall_connectors::registry::LISTEN_URL;
use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;

use super::top::LARGEST;
use crate::client::Session;
use crate::output::Table;

/// A source that is a server.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Listener {
    component: String,
    url: String,
}

/// Reads the listeners from the topology's metrics. Returns `None` if those are unavailable, as they are without a
/// leader.
pub async fn fetch(session: &mut Session, name: &str, topology: &v1::Topology) -> Option<Vec<Listener>> {
    if topology.stale {
        return None;
    }
    let call = |link| {
        let request = v1::StatsRequest { topology: name.to_owned() };
        async move { TopologiesClient::new(link).max_decoding_message_size(LARGEST).stats(request).await }
    };
    Some(find(&session.client.ask(call).await.ok()?.slots, &topology.slots))
}

fn find(stats: &[v1::SlotStats], slots: &[v1::SlotStatus]) -> Vec<Listener> {
    let mut listeners = Vec::new();
    for report in stats {
        let host = slots.iter().find(|it| it.slot == report.slot).and_then(|it| Some(it.address.rsplit_once(':')?.0));
        for component in &report.components {
            if let Some(url) = component.texts.get(LISTEN_URL).filter(|url| !url.is_empty()) {
                let url = host.and_then(|host| with_host(url, host)).unwrap_or_else(|| url.clone());
                listeners.push(Listener { component: component.component.clone(), url });
            }
        }
    }
    listeners
}

/// Puts `host` in place of an address such as 0.0.0.0. Returns `None` for any other address.
fn with_host(url: &str, host: &str) -> Option<String> {
    let (scheme, address) = url.split_once("://")?;
    let address: SocketAddr = address.parse().ok()?;
    address.ip().is_unspecified().then(|| format!("{scheme}://{host}:{}", address.port()))
}

/// Renders a table, or nothing if there is no listener.
pub fn text(listeners: &[Listener]) -> String {
    if listeners.is_empty() {
        return String::new();
    }
    let mut table = Table::new(["LISTENER", "URL"]);
    listeners.iter().for_each(|it| table.row([it.component.clone(), it.url.clone()]));
    table.text("")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_address_becomes_the_host_of_its_slot() {
        let slot = |worker: &str| Some(v1::Slot { worker: worker.to_owned(), number: 0 });
        let report = |worker: &str, url: &str| {
            let texts = [(LISTEN_URL.to_owned(), url.to_owned())].into();
            let components = vec![v1::ComponentStats { component: "in".to_owned(), texts, ..Default::default() }];
            v1::SlotStats { slot: slot(worker), components, ..Default::default() }
        };
        let stats = [
            report("a", "https://[::]:8443"),
            report("a", "http://127.0.0.1:80"),
            report("a", ""),
            report("unknown", "http://0.0.0.0:80"),
        ];
        let slots = [v1::SlotStatus { slot: slot("a"), address: "a.example.org:1".to_owned(), ..Default::default() }];
        let urls: Vec<_> = find(&stats, &slots).into_iter().map(|listener| listener.url).collect();
        assert_eq!(urls, ["https://a.example.org:8443", "http://127.0.0.1:80", "http://0.0.0.0:80"]);
    }
}
