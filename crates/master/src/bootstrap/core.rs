//! Decides from the listed masters' responses whether to form a cluster, join one or wait. Does no I/O.
//!
//! Safety: a disk only ever holds one cluster, a seed names the Raft id of every disk that may accept it, and a
//! majority of those disks must hold the seed before anything commits. So at most one of two seeds can become a
//! cluster, despite lost messages, delays and restarts. To avoid a second seed altogether, only the first listed master
//! creates one, and only if all others are empty and have the same list.
//!
//! Disk loss: no master joins a cluster that has committed nothing. Founders instead wait for the seed from any master
//! that has it. So the initial state of a cluster with members is on one of their disks, or on a majority.

use std::collections::BTreeMap;

use squall_types::cluster::{ClusterId, Epoch, FeatureLevel, MasterName, RaftId};

/// A founding member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Founder {
    pub id: RaftId,
    pub name: MasterName,
    /// The master's address, as configured in the list of masters.
    pub address: String,
}

/// A master's response to an identity request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub id: RaftId,
    pub name: MasterName,
    /// The cluster on its disk, if there is one.
    pub cluster: Option<ClusterId>,
    /// The latest epoch of its cluster that the master knows.
    pub epoch: Epoch,
    /// Whether the requester is a member of that cluster.
    pub knows_asker: bool,
    /// Whether the master's cluster has committed nothing yet.
    pub undecided: bool,
    /// The member that is registered at the requester's address.
    pub member_there: Option<MasterName>,
    /// The master's configured list of masters.
    pub listed: Vec<String>,
    /// The highest feature level that the master supports.
    pub level: FeatureLevel,
}

/// The identity and the members of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seed {
    pub cluster: ClusterId,
    /// The initial voters.
    pub founders: Vec<Founder>,
}

/// The bootstrap state of a master with an empty disk. It keeps the list of masters in order, without duplicates.
#[derive(Clone, Debug)]
pub(crate) struct Formation {
    local: RaftId,
    address: String,
    listed: Vec<String>,
    responses: BTreeMap<String, Identity>,
}

/// The next step of the bootstrap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Found a cluster with these members.
    Found(Vec<Founder>),
    /// Join the cluster that lists this disk as a member.
    Join(ClusterId),
    /// Poll again later.
    Wait(Waiting),
}

/// The reason why an empty master waits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Waiting {
    /// These masters have not responded.
    #[error("{} of the listed masters did not respond: {}", .0.len(), .0.join(", "))]
    Silent(Vec<String>),
    /// All disks are empty, and the first listed master must found the cluster.
    #[error("waiting for {first}, the first listed master, to form the cluster")]
    First { first: String },
    /// The master at `at` has a different list.
    #[error("{at} has a different list of masters: {}", listed.join(", "))]
    OtherList { at: String, listed: Vec<String> },
    /// This master is not in its own list.
    #[error("this master is not in its list of masters, and no listed master belongs to a cluster")]
    NotListed,
    /// Two listed addresses lead to the same master.
    #[error("{one} and {other} are the same master")]
    Twice { one: String, other: String },
    /// Two listed masters have the same name.
    #[error("{one} and {other} are both named {name}")]
    Namesakes { one: String, other: String, name: MasterName },
    /// This master is a founder, and the master at `at` has the seed.
    #[error("{at} formed a cluster that includes this master; waiting for the initial state")]
    Seed { at: String },
    /// A cluster exists, and this disk is not a member: the master is new, or has lost its disk.
    #[error("{at} belongs to cluster {cluster}, but this master is not a member")]
    NotAMember {
        /// The master that reported the cluster.
        at: String,
        cluster: ClusterId,
        /// This master's address.
        address: String,
        /// The member that is registered at that address. If there is one, this master has lost its disk.
        lost: Option<MasterName>,
    },
    /// The listed masters belong to different clusters.
    #[error("{one} and {other} belong to different clusters")]
    TwoClusters { one: String, other: String },
}

impl Waiting {
    /// Returns the advice for an operator.
    pub(crate) fn next_step(&self) -> String {
        match self {
            Self::Silent(_) => "start those masters and check that they are reachable".to_owned(),
            Self::First { .. } => "wait, or check that master's log".to_owned(),
            Self::Seed { .. } => "wait, or check that the other masters can reach this one".to_owned(),
            Self::OtherList { .. } => "give all masters the same list, in the same order".to_owned(),
            Self::NotListed => "add this master's advertised address to the list on every master".to_owned(),
            Self::Twice { .. } => "list each master once".to_owned(),
            Self::Namesakes { .. } => "give each master a unique name".to_owned(),
            Self::NotAMember { lost: Some(name), .. } => {
                format!("if this master has lost its disk: squall masters replace {name}")
            }
            Self::NotAMember { address, lost: None, .. } => format!("to add this master: squall masters add {address}"),
            Self::TwoClusters { .. } => "list masters of one cluster only".to_owned(),
        }
    }
}

/// The reason why a master refuses a seed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SeedRefused {
    /// The seed does not list this disk.
    #[error("the seed does not include this master's Raft id {0}")]
    NotNamed(RaftId),
}

impl Formation {
    /// Starts the bootstrap. An empty list means a cluster of one.
    pub(crate) fn new(id: RaftId, address: String, listed: Vec<String>) -> Self {
        let mut each: Vec<String> = Vec::new();
        for at in if listed.is_empty() { vec![address.clone()] } else { listed } {
            if !each.contains(&at) {
                each.push(at);
            }
        }
        Self { local: id, address, listed: each, responses: BTreeMap::new() }
    }

    /// Returns the addresses to poll, which may include this master's own.
    pub(crate) fn listed(&self) -> &[String] {
        &self.listed
    }

    /// Starts a new poll of the masters, and discards the responses to the previous one.
    pub(crate) fn start_round(&mut self) {
        self.responses.clear();
    }

    /// Records a listed master's response.
    pub(crate) fn record_response(&mut self, at: &str, identity: Identity) {
        if self.listed.iter().any(|listed| listed == at) {
            self.responses.insert(at.to_owned(), identity);
        }
    }

    /// Returns the highest feature level that all responding masters support.
    pub(crate) fn level(&self) -> FeatureLevel {
        self.responses.values().map(|it| it.level).min().unwrap_or(FeatureLevel::ZERO)
    }

    /// Decides from the responses to the current poll.
    pub(crate) fn decide(&self) -> Decision {
        self.cluster().or_else(|| self.obstacle().map(Decision::Wait)).unwrap_or_else(|| self.all_are_empty())
    }

    /// Checks that this master may accept a seed.
    ///
    /// # Errors
    /// Fails if the seed does not list this disk.
    pub(crate) fn accept(&self, seed: &Seed) -> Result<(), SeedRefused> {
        let named = seed.founders.iter().any(|founder| founder.id == self.local);
        if named { Ok(()) } else { Err(SeedRefused::NotNamed(self.local)) }
    }

    /// Decides from the existing clusters in the responses, if there are any.
    fn cluster(&self) -> Option<Decision> {
        let known = self.responses.iter().filter_map(|(at, it)| Some((at, it.cluster?, it)));
        let (at, cluster, _) = known.clone().next()?;
        if let Some((other, ..)) = known.clone().find(|(_, its, _)| *its != cluster) {
            return Some(Decision::Wait(Waiting::TwoClusters { one: at.clone(), other: other.clone() }));
        }
        let mut knowing = known.filter(|(_, _, it)| it.knows_asker);
        if let Some((at, ..)) = knowing.clone().next() {
            let decided = knowing.any(|(_, _, it)| !it.undecided);
            let seed = || Decision::Wait(Waiting::Seed { at: at.clone() });
            return Some(if decided { Decision::Join(cluster) } else { seed() });
        }
        Some(Decision::Wait(Waiting::NotAMember {
            at: at.clone(),
            cluster,
            address: self.address.clone(),
            lost: self.responses.values().find_map(|it| it.member_there.clone()),
        }))
    }

    fn obstacle(&self) -> Option<Waiting> {
        let silent: Vec<_> = self.listed.iter().filter(|at| !self.responses.contains_key(*at)).cloned().collect();
        if !silent.is_empty() {
            return Some(Waiting::Silent(silent));
        }
        let mut ids = BTreeMap::new();
        let mut names = BTreeMap::new();
        for (at, it) in &self.responses {
            if it.id != self.local && it.listed != self.listed {
                return Some(Waiting::OtherList { at: at.clone(), listed: it.listed.clone() });
            }
            if let Some(one) = ids.insert(it.id, at) {
                return Some(Waiting::Twice { one: one.clone(), other: at.clone() });
            }
            if let Some(one) = names.insert(&it.name, at) {
                return Some(Waiting::Namesakes { one: one.clone(), other: at.clone(), name: it.name.clone() });
            }
        }
        (!ids.contains_key(&self.local)).then_some(Waiting::NotListed)
    }

    fn all_are_empty(&self) -> Decision {
        let founders: Vec<_> = self.listed.iter().filter_map(|at| self.founder(at)).collect();
        match founders.first() {
            Some(first) if first.id == self.local => Decision::Found(founders),
            Some(first) => Decision::Wait(Waiting::First { first: first.address.clone() }),
            None => Decision::Wait(Waiting::NotListed),
        }
    }

    fn founder(&self, at: &str) -> Option<Founder> {
        let it = self.responses.get(at)?;
        Some(Founder { id: it.id, name: it.name.clone(), address: at.to_owned() })
    }
}
