//! Selects the topologies that `squall activate --restored` starts.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use squall_control::edit::HeldBack;
use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;

use crate::client::Session;
use crate::commands::views::Done;
use crate::error::CliError;
use crate::output::View;

/// The topologies that wait for their activation after a restore.
#[derive(Default)]
pub struct Waiting {
    /// Those that can start.
    pub ready: Vec<String>,
    /// The reason why each of the others must be named.
    held_back: BTreeMap<String, String>,
}

impl Waiting {
    /// Reads them from the cluster.
    pub async fn fetch(session: &mut Session) -> Result<Self, CliError> {
        let mut waiting = Self::default();
        for topology in session.topologies().await? {
            if topology.state() != v1::TopologyState::Restored {
                continue;
            }

            if let Some(reason) = held_back(session, &topology.name).await? {
                waiting.held_back.insert(topology.name, reason);
            } else {
                waiting.ready.push(topology.name);
            }
        }
        Ok(waiting)
    }

    /// Returns the result of activating those that are ready. `applied` is the last of those changes.
    pub fn into_view(self, applied: Option<v1::Applied>) -> impl View {
        let done = Done::new(format!("activated {} restored topologies", self.ready.len()), applied);
        Activated { done, held_back: self.held_back }
    }
}

/// Returns the reason why a topology must be named. The masters decide that, because they do not show its plan.
async fn held_back(session: &mut Session, name: &str) -> Result<Option<String>, CliError> {
    let request = &v1::GetTopologyRequest { name: name.to_owned() };
    let call = |link| async move { TopologiesClient::new(link).get(request.clone()).await };
    let concerns = session.client.ask(call).await?.concerns;

    let code = HeldBack::CODE.to_string();
    Ok(concerns.into_iter().find(|concern| concern.code == code).map(|concern| concern.cause))
}

struct Activated {
    done: Done,
    held_back: BTreeMap<String, String>,
}

impl View for Activated {
    fn text(&self, wide: bool) -> String {
        let mut text = self.done.text(wide);
        for (name, reason) in &self.held_back {
            let reason = reason.replace(char::is_control, " ");
            text += &format!("held back {name}: {reason}\n  to start it all the same: squall activate {name}\n");
        }
        text
    }

    fn json(&self) -> Value {
        let mut json = self.done.json();
        json["held_back"] = json!(self.held_back);
        json
    }
}
