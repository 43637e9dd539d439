//! Holds a subscription with one of the masters, and passes its batches to the source's task.

use std::convert::Infallible;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use squall::{HealthReporter, SpoutWaker};
use squall_proto::Failure;
use squall_proto::v1::results_client::ResultsClient;
use squall_types::cluster::SecretPolicy;
use squall_types::contract::SLOT_TOKEN;
use squall_types::result::{AUTHORITY_VARIABLE, MASTERS_VARIABLE};
use squall_types::{Backoff, ProblemKind};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Status};

use super::plan::{Plan, endpoints};
use super::spool::Spool;
use super::steps::{Chunk, Steps};
use crate::outage::{Fault, causes, connect_kind, unreachable};
use crate::reconnect::reconnect;
use crate::tls::pem::read_bundle;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A server sends an event every 5 s, unless it is behind the source's position.
const SILENCE: Duration = Duration::from_secs(12);
const MAX_DELAY: Duration = Duration::from_secs(3);

pub(super) struct Reader {
    pub plan: Arc<Plan>,
    pub steps: Steps,
    pub health: HealthReporter,
    pub waker: SpoutWaker,
    /// An error makes the task fail.
    pub chunks: mpsc::Sender<Result<Chunk, String>>,
    /// Counts the masters that were tried.
    pub turn: usize,
}

impl Reader {
    /// Reads until the future is dropped.
    pub async fn run(mut self) {
        let health = self.health.clone();
        let attempt = async |backoff: &mut Backoff| {
            let fault = self.try_each_master(backoff).await;
            if !(fault.is_setup && self.steps.is_inside_step()) {
                return ControlFlow::Continue(fault);
            }

            // The step may never end, and only a rollback can take its first part back.
            self.send(Err(fault.message)).await;
            ControlFlow::Break(())
        };
        reconnect(&health, MAX_DELAY, attempt, std::future::pending).await;
    }

    /// Returns a fault only if no master works. A master's refusal says more than another's silence.
    async fn try_each_master(&mut self, backoff: &mut Backoff) -> Fault {
        let masters = match masters(&self.plan) {
            Ok(masters) => masters,
            Err(cause) => return Fault::invalid(cause),
        };

        let mut faults = Vec::new();
        while faults.len() < masters.len() {
            self.turn += 1;
            let mut has_worked = false;
            let Err(fault) = self.follow(&masters[self.turn % masters.len()], &mut has_worked).await;

            if has_worked {
                backoff.reset();
                faults.clear();
            }
            faults.push(fault);
        }

        let best = faults.iter().position(|fault| fault.kind == ProblemKind::Refused);
        faults.swap_remove(best.unwrap_or(0))
    }

    async fn follow(&mut self, master: &Endpoint, has_worked: &mut bool) -> Result<Infallible, Fault> {
        let uri = master.uri();
        let host = uri.host().unwrap_or_default();
        let port = uri.port_u16().unwrap_or_default();
        let silent = |_| Fault::silent(format!("the master at {host}:{port} has sent nothing for {SILENCE:?}"));
        let refused = |status| fault_of(&status, &format!("{host}:{port}"));

        let mut request = Request::new(self.steps.request());
        if let Some(token) = token(&self.plan)? {
            let header = format!("Bearer {}", token.trim()).parse();
            let header = header.map_err(|_| Fault::invalid("`token` has characters that no token has"))?;
            request.metadata_mut().insert("authorization", header);
        }

        let channel = timeout(SILENCE, master.connect()).await.map_err(silent)?.map_err(|error| {
            let cause = causes(&error).last().map_or_default(ToString::to_string);
            let message = format!("cannot connect to the master at {host}:{port}: {cause}");
            Fault::new(connect_kind(&error, unreachable(host, port)), message)
        })?;
        let mut client = ResultsClient::new(channel).max_decoding_message_size(squall_proto::MAX_RESPONSE_BYTES);
        let mut events = timeout(SILENCE, client.follow(request)).await.map_err(silent)?.map_err(refused)?.into_inner();

        let mut spool = Spool::new();
        loop {
            let event = timeout(SILENCE, events.message()).await.map_err(silent)?.map_err(refused)?;
            let event =
                event.ok_or_else(|| Fault::silent(format!("the master at {host}:{port} has ended the stream")))?;

            let Some(kind) = event.kind else { continue };
            let Some(ready) = spool.add(kind).map_err(spool_fault)? else { continue };
            for event in ready {
                let Some(kind) = event.map_err(spool_fault)?.kind else { continue };
                if let Some(chunk) = self.steps.apply(kind).map_err(Fault::setup)? {
                    self.health.clear();
                    *has_worked |= !self.steps.is_inside_step();
                    self.send(Ok(chunk)).await;
                }
            }
        }
    }

    async fn send(&self, chunk: Result<Chunk, String>) {
        // The task drops this thread before the receiver.
        let _ = self.chunks.send(chunk).await;
        self.waker.wake();
    }
}

/// Returns the plan's token, or else the slot's own. That one is never sent to another cluster.
fn token(plan: &Plan) -> Result<Option<String>, Fault> {
    match (&plan.token, &plan.url) {
        (Some(token), _) => token.resolve().map(Some).map_err(Fault::invalid),
        (None, Some(_)) => Ok(None),
        (None, None) => Ok(std::env::var(SecretPolicy::stored_variable(SLOT_TOKEN)).ok()),
    }
}

/// Returns the masters of the plan's cluster.
fn masters(plan: &Plan) -> Result<Vec<Endpoint>, String> {
    let (url, authority) = match &plan.url {
        Some(url) => (url.clone(), plan.ca_file.as_ref().map(|path| read_bundle("ca_file", path)).transpose()?),
        None => {
            let url = std::env::var(MASTERS_VARIABLE).map_err(|_| {
                "outside a cluster, a `result` source needs `url`, such as \"http://127.0.0.1:7400\"".to_owned()
            })?;
            (url, std::env::var(AUTHORITY_VARIABLE).ok().map(String::into_bytes))
        }
    };

    let mut masters = Vec::new();
    for mut master in endpoints(&url)? {
        if let Some(pem) = &authority {
            let host = master.uri().host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)).domain_name(host);
            master = master.tls_config(tls).map_err(|error| format!("cannot set up TLS: {error}"))?;
        }
        masters.push(master.connect_timeout(CONNECT_TIMEOUT));
    }
    Ok(masters)
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn spool_fault(error: io::Error) -> Fault {
    let folder = std::env::temp_dir();
    Fault::local(format!("cannot keep the changes in {}: {error}; free space there, or set TMPDIR", folder.display()))
}

fn fault_of(status: &Status, address: &str) -> Fault {
    let Some(failure) = Failure::from_status(status) else {
        return match status.code() {
            Code::Unimplemented => Fault::outage(format!("{address} serves no results; is it an upgraded master?")),
            _ => Fault::silent(format!("the connection to the master at {address} has failed: {}", status.message())),
        };
    };

    let Failure { cause, next_step, .. } = failure;
    match status.code() {
        Code::Unauthenticated => {
            Fault::setup(format!("{cause}; set `token` to one of `squall tokens create USER --results NAMES`"))
        }
        Code::PermissionDenied | Code::NotFound | Code::InvalidArgument => {
            Fault::setup(format!("{cause}; {next_step}"))
        }
        _ => Fault::outage(cause),
    }
}
