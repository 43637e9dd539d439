//! Polls the listed masters until an empty master has a cluster, and reports the reason while it waits.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_control::{Line, RaftMember, State, Supported};
use squall_proto::internal;
use squall_proto::internal::formation_client::FormationClient;
use squall_types::cluster::{ClusterId, RaftId, UnixMillis};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::core::{Decision, Formation, Identity, Seed};
use super::{LocalMaster, wire};
use crate::certs::{End, TlsFault};
use crate::http::Readiness;
use squall_daemon::Peers;

/// The polling interval.
pub(super) const INTERVAL: Duration = Duration::from_millis(200);
/// The time that a master has to respond.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which an unchanged reason for waiting is logged again.
const REMIND: Duration = Duration::from_secs(30);

/// A seed that another master offers.
pub(crate) struct Offer {
    pub request: internal::SeedRequest,
    /// Completed once the seed is on disk, or with the reason for refusing it.
    pub answer: oneshot::Sender<Result<(), String>>,
}

/// The way in which a master got its cluster.
pub(crate) enum Found {
    /// This master founded it, because it is listed first and all disks were empty.
    Founded { seed: Seed, state: State },
    /// Another master founded it and sent the seed.
    Seeded { seed: Seed, state: State, answer: oneshot::Sender<Result<(), String>> },
    /// This master was added to an existing cluster.
    Joined(ClusterId),
}

/// An empty master's search for its cluster.
pub(crate) struct Search<'a> {
    pub local: &'a LocalMaster,
    pub formation: Formation,
    pub peers: &'a Peers,
    pub offers: mpsc::Receiver<Offer>,
    pub readiness: &'a watch::Sender<Readiness>,
    pub supported: Supported,
    /// The TLS errors of the masters that did not respond to the last poll.
    pub faults: BTreeMap<String, TlsFault>,
}

impl Search<'_> {
    /// Polls the other masters until this master has a cluster. If this master founds the cluster, `cluster` becomes
    /// the cluster's id and `now` gives its start time.
    pub(crate) async fn run(mut self, cluster: ClusterId, now: impl Fn() -> UnixMillis) -> Found {
        let mut rounds = tokio::time::interval(INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_logged = None;
        loop {
            tokio::select! {
                Some(offer) = self.offers.recv() => {
                    if let Some(found) = self.offered(offer) {
                        return found;
                    }
                }
                _ = rounds.tick() => {
                    self.ask_all().await;
                    match self.formation.decide() {
                        Decision::Found(founders) => {
                            let seed = Seed { cluster, founders };
                            let state = first_state(&seed, self.formation.level(), now());
                            return Found::Founded { seed, state };
                        }
                        Decision::Join(cluster) => return Found::Joined(cluster),
                        Decision::Wait(waiting) => self.log_waiting(&waiting, &mut last_logged),
                    }
                }
            }
        }
    }

    fn offered(&self, offer: Offer) -> Option<Found> {
        let Offer { request, answer } = offer;
        let seed = wire::seed(&request).map_err(|why| why.to_string());
        let seed = seed.and_then(|seed| self.formation.accept(&seed).map(|()| seed).map_err(|why| why.to_string()));
        let state = State::decode(&request.state, self.supported).map_err(|why| why.to_string());
        match seed.and_then(|seed| Ok((seed, state?))) {
            Ok((seed, state)) if state.cluster() == seed.cluster => Some(Found::Seeded { seed, state, answer }),
            Ok(_) => {
                // It does not matter whether the sender is still waiting.
                let _ = answer.send(Err("the seed's state belongs to another cluster".to_owned()));
                None
            }
            Err(why) => {
                let _ = answer.send(Err(why));
                None
            }
        }
    }

    async fn ask_all(&mut self) {
        self.formation.start_round();
        let listed: Vec<_> = self.formation.listed().to_vec();
        let (peers, local) = (self.peers, self.local);
        let asked = listed.into_iter().map(|at| async move { (ask(peers, &at, local).await, at) });
        let answers = futures_util::future::join_all(asked).await;
        self.faults.clear();
        for (answer, at) in answers {
            match answer {
                Ok(identity) => self.formation.record_response(&at, identity),
                Err(fault) => self.faults.extend(fault.map(|fault| (at, fault))),
            }
        }
    }

    fn log_waiting(&self, waiting: &super::core::Waiting, last_logged: &mut Option<(String, Instant)>) {
        let faults = self.faults.iter().map(|(at, fault)| format!("; {at}: {}: {fault}", fault.code()));
        let faults: String = faults.collect();
        let next =
            self.faults.values().next().map_or_else(|| waiting.next_step(), |fault| fault.next_step().to_owned());
        let text = format!("{waiting}{faults}; next: {next}");
        let again = last_logged.as_ref().is_none_or(|(before, at)| *before != text || at.elapsed() >= REMIND);
        if again {
            tracing::info!("no cluster yet: {text}");
            self.readiness.send_replace(Readiness::NotReady { reason: format!("no cluster yet: {text}") });
            *last_logged = Some((text, Instant::now()));
        }
    }
}

/// Requests a master's identity. On failure, returns the TLS error if there was one.
pub(crate) async fn ask(peers: &Peers, at: &str, local: &LocalMaster) -> Result<Identity, Option<TlsFault>> {
    let mut client = FormationClient::new(peers.channel(at));
    let request = internal::IdentifyRequest { address: local.address.clone(), raft_id: local.id.get() };
    let answer = tokio::time::timeout(TIMEOUT, client.identify(request)).await.map_err(|_| None)?;
    let answer = answer.map_err(|status| TlsFault::find(&status, End::Client))?;
    wire::identity(answer.into_inner()).map_err(|_| None)
}

fn first_state(seed: &Seed, level: squall_types::cluster::FeatureLevel, at: UnixMillis) -> State {
    let membership = |founder: &super::core::Founder| -> (RaftId, RaftMember) {
        (founder.id, RaftMember { name: founder.name.clone(), address: Line::lossy(&founder.address), voter: true })
    };
    let members = seed.founders.iter().map(membership).collect();
    State::new(squall_control::Seed { cluster: seed.cluster, at, level, members })
}
