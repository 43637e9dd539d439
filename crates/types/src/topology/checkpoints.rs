//! The checkpoint settings of a topology.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::settings::KEEP_ACKS;
use super::{CheckpointStore, Delivery, Topology};

/// Turns on checkpoints: periodic, consistent copies of keyed state, timers, source positions and staged output.
///
/// After a failure, the whole topology restarts from the newest checkpoint. Checkpoints replace acks and
/// the topology's [`Delivery`], unless it [keeps them](Topology::keeps_acks).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Checkpoints {
    /// The time between the starts of two checkpoints. It is extended if saving would pause a task for more than 5%
    /// of the time.
    #[serde(with = "crate::duration")]
    pub interval: Duration,
    /// The location of the checkpoints.
    #[serde(default, skip_serializing_if = "CheckpointStore::is_default")]
    pub store: CheckpointStore,
}

impl Checkpoints {
    /// The interval of [`Checkpoints::default`].
    pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);
    /// The shortest allowed interval.
    pub const MIN_INTERVAL: Duration = Duration::from_millis(10);

    /// Takes a checkpoint every `interval`, in the default store.
    pub fn new(interval: Duration) -> Self {
        Self { interval, store: CheckpointStore::default() }
    }

    /// Sets the store.
    #[must_use]
    pub fn store(self, store: impl Into<CheckpointStore>) -> Self {
        Self { store: store.into(), ..self }
    }
}

impl Default for Checkpoints {
    fn default() -> Self {
        Self::new(Self::DEFAULT_INTERVAL)
    }
}

impl Topology {
    /// Returns `true` if rows are tracked with acks: delivery is at least once, and checkpoints do not replace them.
    pub fn is_tracked(&self) -> bool {
        self.delivery == Delivery::AtLeastOnce && (self.checkpoints.is_none() || self.keeps_acks())
    }

    /// Returns `true` if the topology takes checkpoints, but treats tuples as if it had none: a failed tuple fails only
    /// its root, and a barrier waits for no token.
    pub fn keeps_acks(&self) -> bool {
        self.checkpoints.is_some() && KEEP_ACKS.get(&self.config) == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Checked, Component, Fields, Grouping, Input, Kind, StreamDecl};
    use super::*;
    use crate::StreamId;

    /// A spout `s`, and a bolt `b` that subscribes to `inputs`.
    fn topology(inputs: &[&str], checkpoints: Option<Checkpoints>) -> Checked {
        let stream = StreamId::default_stream;
        let component = |id: &str, kind| Component {
            streams: vec![StreamDecl::new(stream(), Fields::new(["n"]))],
            ..Component::new(id.into(), kind)
        };
        let inputs = inputs.iter().map(|from| Input::new((*from).into(), stream(), Grouping::Shuffle)).collect();
        let components = vec![component("s", Kind::Spout), Component { inputs, ..component("b", Kind::Bolt) }];
        Topology { checkpoints, components, ..Topology::new("t") }.validate().unwrap()
    }

    #[test]
    fn the_description_has_checkpoints_only_if_they_are_set() {
        let plain = topology(&["s"], None);
        assert!(plain.describe().get("checkpoints").is_none() && plain.topology().is_tracked());
        let checked = topology(&["s"], Some(Checkpoints::default()));
        assert_eq!(checked.describe()["checkpoints"], serde_json::json!({"interval": "1s"}));
        assert_eq!(&serde_json::from_value::<Topology>(checked.describe()).unwrap(), checked.topology());
        assert!(!checked.topology().is_tracked());
    }

    #[test]
    fn cycles_and_short_intervals_are_problems_only_with_checkpoints() {
        assert_eq!(topology(&["s", "b"], None).checkpoint_problem(), None);
        assert_eq!(topology(&["s"], Some(Checkpoints::default())).checkpoint_problem(), None);
        let cycle = topology(&["s", "b"], Some(Checkpoints::default())).checkpoint_problem().unwrap();
        assert!(cycle.contains("\"b\" is part of a cycle"), "{cycle}");
        let short = topology(&["s"], Some(Checkpoints::new(Duration::ZERO))).checkpoint_problem().unwrap();
        assert!(short.contains("at least 10ms"), "{short}");
    }
}
