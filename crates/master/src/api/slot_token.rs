//! The token with which a slot reads the results that its pipeline follows.
//!
//! A token is a [`Grant`] that is encrypted with the cluster's key, so nothing is stored, and any master can check it. It
//! holds no list of results. Each call gets those of the versions that the worker runs at that time.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use squall_control::{Deployed, State};
use squall_types::cluster::{TopologyName, WorkerName};
use squall_types::contract::{self, SLOT_TOKEN};
use squall_types::result::Scope;

use crate::api::fault::Answer;
use crate::core::Core;
use crate::stores::secret_key;
use crate::tokens::Caller;

const PREFIX: &str = "sqs_";

/// Lets a worker's slots of one topology read. It ends when the worker has no such slot.
#[derive(Clone)]
pub(crate) struct Grant {
    pub topology: TopologyName,
    pub worker: WorkerName,
    /// Tells the topology from earlier ones with its name.
    pub store_id: u64,
}

impl Grant {
    /// Returns the grant of a valid token in an `authorization` header.
    pub(crate) fn open(core: &Core, header: &str) -> Option<Self> {
        let sealed = URL_SAFE_NO_PAD.decode(header.strip_prefix("Bearer ")?.strip_prefix(PREFIX)?).ok()?;
        let id = core.read().secret_key()?;
        let text = core.secret_key.get(id)?.open(SLOT_TOKEN, &sealed)?;

        let mut parts = text.split(' ');
        let topology = parts.next()?.parse().ok()?;
        let worker = parts.next()?.parse().ok()?;
        Some(Self { topology, worker, store_id: parts.next()?.parse().ok()? })
    }

    /// Returns the token, or `None` if the slots read no result. The first token creates the cluster's key.
    pub(crate) async fn token(&self, core: &Core) -> Answer<Option<String>> {
        if self.caller(&core.read()).is_none() {
            return Ok(None);
        }

        let (key, _) = secret_key::establish(core).await?;
        let text = format!("{} {} {}", self.topology, self.worker, self.store_id);
        let sealed = key.seal(SLOT_TOKEN, &text, core.env.random.bytes());
        Ok(Some(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(sealed))))
    }

    /// Returns the versions that the worker runs.
    pub(crate) fn versions<'s>(&'s self, state: &'s State) -> impl Iterator<Item = &'s Deployed> {
        let is_same = state.topology(&self.topology).is_some_and(|it| it.store_id() == self.store_id);
        let slots = state.slots_on(&self.worker).filter(move |(_, name)| is_same && **name == self.topology);
        slots.filter_map(|(slot, name)| state.version_in(slot, name))
    }

    /// Returns the caller as which the slots read, or `None` if they read no result.
    pub(crate) fn caller(&self, state: &State) -> Option<Caller> {
        let reads = self.versions(state).flat_map(|it| contract::read_by(it.shape().checked().topology()));
        let mut results = Vec::from_iter(reads.map(|read| read.name()));
        results.retain(|name| Scope::is_valid_name(name) && !name.ends_with('*'));
        results.sort();
        results.dedup();

        // An empty scope would have all results.
        let name = self.topology.as_str().parse().ok().filter(|_| !results.is_empty())?;
        Some(Caller::ResultReader { name, results })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{History, slot, topology, worker};

    #[test]
    fn a_slot_reads_only_the_results_that_its_pipeline_follows() {
        let mut history = History::new(1);
        history.registers("w1", 1, "w1:7410");
        history.registers("w2", 1, "w2:7410");
        history.submits_edited("report", None, &[], |it| {
            let read = json!({ "pipeline": "shop", "result": "totals", "columns": [], "key": [] });
            it["components"][0]["config"][contract::READS.key()] = json!([read]);
        });
        history.submits("plain", None);
        history.assigns("report", &[slot("w1", 0)]);
        history.assigns("plain", &[slot("w1", 1)]);

        let results = |name: &str, on: &str, age: u64| {
            let store_id = history.state.topology(&topology(name)).unwrap().store_id().wrapping_sub(age);
            let caller = Grant { topology: topology(name), worker: worker(on), store_id }.caller(&history.state)?;
            Some(caller.results().unwrap().to_vec())
        };
        assert_eq!(results("report", "w1", 0).unwrap(), ["shop.totals"]);
        assert_eq!(results("report", "w2", 0), None);
        assert_eq!(results("report", "w1", 1), None);
        assert_eq!(results("plain", "w1", 0), None);
    }
}
