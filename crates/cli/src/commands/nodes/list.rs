//! Joins the lists of masters and workers by name.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use squall_api::model;
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;

use crate::client::Session;
use crate::commands::{views, workers};
use crate::error::CliError;
use crate::output::{Table, View, master_role, usage, worker_state};

/// The daemons with one name. At least one is set.
#[derive(Default)]
pub(super) struct Node {
    pub master: Option<v1::Master>,
    pub worker: Option<v1::Worker>,
}

/// All nodes of a cluster.
pub(super) struct Nodes {
    pub by_name: BTreeMap<String, Node>,
    /// Whether a master has answered without a quorum.
    pub is_stale: bool,
}

impl Node {
    fn host(&self) -> &str {
        let of_worker = self.worker.as_ref().map(|it| it.address.as_str());
        let address = self.master.as_ref().map(|it| it.address.as_str()).or(of_worker).unwrap_or_default();
        address.rsplit_once(':').map_or(address, |(host, _)| host)
    }
}

impl Nodes {
    pub(super) async fn ask(session: &mut Session) -> Result<Self, CliError> {
        let call = |link| async move { ClusterClient::new(link).masters(v1::MastersRequest {}).await };
        let masters = session.client.call_or_stale(call).await?;
        let workers = workers::ask(session).await?;

        let mut by_name = BTreeMap::<String, Node>::new();
        for master in masters.masters {
            let node = by_name.entry(master.name.clone()).or_default();
            node.master = Some(master);
        }
        for worker in workers.workers {
            let node = by_name.entry(worker.name.clone()).or_default();
            node.worker = Some(worker);
        }
        Ok(Self { by_name, is_stale: masters.stale || workers.stale })
    }

    /// Describes a master in a word or two. It counts as a follower only once it could replace another.
    fn master_state(&self, master: &v1::Master) -> &'static str {
        let lacks_files = master.missing_blobs > 0 || master.missing_checkpoint_files > 0;
        match master.role() {
            // Only a leader hears from the others.
            _ if !master.alive && self.is_stale => "unknown",
            _ if !master.alive => "down",
            v1::MasterRole::Learner => "catching up",
            v1::MasterRole::Follower if lacks_files => "catching up",
            _ => master_role(master.role),
        }
    }
}

impl View for Nodes {
    fn text(&self, wide: bool) -> String {
        let mut heads = vec!["NAME", "MASTER", "WORKER", "HOST", "SLOTS", "CPU", "MEMORY", "DISK", "TAGS"];
        if wide {
            heads.extend(["ZONE", "RELEASE"]);
        }

        let mut table = Table::new(heads);
        for (name, node) in &self.by_name {
            let of_worker = |cell: fn(&v1::Worker) -> String| node.worker.as_ref().map_or_default(cell);
            let master = node.master.as_ref().map_or("", |it| self.master_state(it));

            let mut cells = vec![name.clone(), master.to_owned(), of_worker(worker_state), node.host().to_owned()];
            cells.push(of_worker(|it| format!("{}/{}", it.slots_used, it.slots)));
            cells.extend(usage(node.worker.as_ref().and_then(|it| it.usage.as_ref()?.total)));
            cells.push(of_worker(|it| it.tags.join(",")));
            if wide {
                cells.extend([of_worker(|it| it.zone.clone()), of_worker(|it| it.release.clone())]);
            }
            table.row(cells);
        }
        table.text("no nodes")
    }

    fn json(&self) -> Value {
        let node = |(name, node): (&String, &Node)| {
            json!({
                "name": name,
                "host": node.host(),
                "master": node.master.as_ref().map(model::Master::from),
                "worker": node.worker.as_ref().map(model::Worker::from),
            })
        };
        json!({ "nodes": self.by_name.iter().map(node).collect::<Vec<_>>(), "stale": self.is_stale })
    }

    fn notice(&self) -> &'static str {
        views::stale(self.is_stale)
    }
}
