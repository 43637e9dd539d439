//! A client of the public API that fails over between masters and reuses the request id when it retries.

use std::fmt;
use std::time::Duration;

use squall_proto::Failure;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_proto::v1::{
    ActivateRequest, DeactivateRequest, GetTopologyRequest, Mutation, RebalanceRequest, SubmitHeader, SubmitOptions,
    SubmitRequest, Topology, TopologyState, submit_request,
};
use squall_types::cluster::{RequestId, UnixMillis};
use squall_types::codes;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::Rng;
use crate::linear::{Answer, Request, Seen};

/// The timeout of one attempt.
const ATTEMPT: Duration = Duration::from_millis(1_000);
/// The delay before trying the next master.
const PAUSE: Duration = Duration::from_millis(50);

/// The outcome of a request, as the client sees it.
#[derive(Debug)]
pub enum Asked {
    /// A master answered.
    Answered(Answer),
    /// No master answered in time.
    Unknown,
    /// A master returned an unexpected error.
    Refused(Box<Refused>),
}

/// An error of the API, in full.
#[derive(Debug)]
pub struct Refused {
    /// The gRPC status.
    pub status: Status,
    /// The error's details, if it came from a master.
    pub failure: Option<Failure>,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.status.code(), self.status.message())?;
        self.failure.iter().try_for_each(|failure| write!(f, " ({})", failure.next_step))
    }
}

impl std::error::Error for Refused {}

impl From<Status> for Refused {
    fn from(status: Status) -> Self {
        let failure = Failure::from_status(&status);
        Self { status, failure }
    }
}

/// A client that retries each request across the masters.
pub struct Client {
    masters: Vec<Channel>,
    preferred: usize,
    rng: Rng,
    now: Box<dyn Fn() -> UnixMillis + Send>,
    patience: Duration,
}

impl Client {
    /// Creates a client that abandons a request after `patience`. `now` returns the wall-clock time.
    pub fn new(
        masters: Vec<Channel>,
        mut rng: Rng,
        patience: Duration,
        now: impl Fn() -> UnixMillis + Send + 'static,
    ) -> Self {
        let preferred = rng.below(masters.len());
        Self { masters, preferred, rng, now: Box::new(now), patience }
    }

    /// Returns a new request id.
    pub fn request_id(&mut self) -> RequestId {
        let random = u128::from(self.rng.draw()) << 64 | u128::from(self.rng.draw());
        RequestId::new((self.now)(), random)
    }

    /// Retries a request until a master answers or `patience` runs out.
    pub async fn ask(&mut self, topology: &str, request: &Request) -> Asked {
        let id = self.request_id();
        let deadline = tokio::time::Instant::now() + self.patience;
        loop {
            let channel = self.masters[self.preferred % self.masters.len()].clone();
            let until = deadline.min(tokio::time::Instant::now() + ATTEMPT);
            match tokio::time::timeout_at(until, attempt(channel, topology, request, id)).await {
                Ok(Ok(answer)) => return Asked::Answered(answer),
                Ok(Err(status)) => {
                    if let Some(final_) = finally(status) {
                        return final_;
                    }
                }
                Err(_) => {}
            }
            self.preferred = self.preferred.wrapping_add(1);
            if tokio::time::Instant::now() + PAUSE >= deadline {
                return Asked::Unknown;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Converts an error to the request's final outcome. Returns `None` if the request can be retried.
fn finally(status: Status) -> Option<Asked> {
    let refused = Refused::from(status);
    let code = refused.failure.as_ref().map(|failure| failure.code);
    match (refused.status.code(), code) {
        (_, Some(codes::NOT_AS_EXPECTED)) => Some(Asked::Answered(Answer::Conflict)),
        // The previous change is still in progress.
        (_, Some(codes::EXECUTORS_MOVING)) => None,
        (Code::NotFound, _) => Some(Asked::Answered(Answer::Missing)),
        (Code::AlreadyExists, _) => Some(Asked::Answered(Answer::Taken)),
        (
            Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Aborted
            | Code::ResourceExhausted
            | Code::Unknown
            | Code::Internal,
            _,
        ) => None,
        _ => Some(Asked::Refused(Box::new(refused))),
    }
}

async fn attempt(channel: Channel, topology: &str, request: &Request, id: RequestId) -> Result<Answer, Status> {
    let mut client = TopologiesClient::new(channel);
    let name = topology.to_owned();
    let mutation = |expected_revision| Some(Mutation { request_id: id.to_string(), expected_revision });
    let applied = |applied: Option<squall_proto::v1::Applied>| {
        let applied = applied.ok_or_else(|| Status::data_loss("an answer without `applied`"))?;
        Ok(Answer::Applied { revision: applied.revision })
    };
    match *request {
        Request::Submit { slots } => {
            let header = submission(topology, slots, mutation(None));
            let parts = vec![SubmitRequest { part: Some(submit_request::Part::Header(header)) }];
            applied(client.submit(tokio_stream::iter(parts)).await?.into_inner().applied)
        }
        Request::Write { slots, expected } => {
            let mutation = mutation(expected);
            let request = RebalanceRequest { mutation, name, max_slots: Some(slots), ..RebalanceRequest::default() };
            applied(client.rebalance(request).await?.into_inner().applied)
        }
        Request::Activate(true) => {
            applied(Some(client.activate(ActivateRequest { mutation: mutation(None), name }).await?.into_inner()))
        }
        Request::Activate(false) => {
            applied(Some(client.deactivate(DeactivateRequest { mutation: mutation(None), name }).await?.into_inner()))
        }
        Request::Get => {
            let topology = client.get(GetTopologyRequest { name }).await?.into_inner();
            // A stale read is not linearizable, so retry.
            if topology.stale { Err(Status::unavailable("stale")) } else { Ok(seen(&topology)) }
        }
    }
}

fn seen(topology: &Topology) -> Answer {
    let summary = topology.summary.as_ref();
    Answer::Found(Seen {
        revision: summary.map_or(0, |it| it.revision),
        active: summary.is_some_and(|it| it.state() == TopologyState::Active),
        slots: topology.options.as_ref().map_or(0, |it| it.max_slots),
    })
}

/// Returns the submission of a small word count topology with two counting tasks.
pub fn submission(topology: &str, slots: u32, mutation: Option<Mutation>) -> SubmitHeader {
    SubmitHeader {
        mutation,
        description: description(topology),
        options: Some(SubmitOptions { max_slots: slots, ..SubmitOptions::default() }),
        ..SubmitHeader::default()
    }
}

fn description(name: &str) -> String {
    use squall_types::topology::{Component, Fields, Grouping, Input, Kind, StreamDecl, Topology};
    let mut words = Component::new("words".into(), Kind::Spout);
    words.streams = vec![StreamDecl::new("default".into(), Fields::new(["word"]))];
    let mut count = Component::new("count".into(), Kind::Bolt);
    count.inputs = vec![Input::new("words".into(), "default".into(), Grouping::Fields(Fields::new(["word"])))];
    (count.parallelism, count.tasks) = (2, 2);
    let mut topology = Topology::new(name);
    topology.components = vec![words, count];
    serde_json::to_string(&topology).expect("plain data is written as JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_submitted_topology_is_valid() {
        use squall_types::topology::Topology;
        let topology: Topology = serde_json::from_str(&description("words")).unwrap();
        assert_eq!(topology.validate().err(), None);
    }
}
