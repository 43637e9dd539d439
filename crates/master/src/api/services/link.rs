//! The `WorkerLink` gRPC service: one stream between each worker and the leader.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use squall_control::detector::ProbeId;
use squall_control::leader::{Event, SlotReport, Witnessed, platforms};
use squall_control::plan::WorkerStatus;
use squall_control::{Capacity, Command, Line, Refusal, Registration};
use squall_proto::slot;
use squall_proto::v1::worker_message::Kind;
use squall_proto::v1::{self, worker_link_server::WorkerLink};
use squall_types::cluster::{ClusterId, Fingerprint, Platform, Revision, WorkerIncarnation, WorkerName};
use squall_types::codes;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use super::read;
use crate::api::convert::link::{message, slot_report};
use crate::api::fault::{Answer, Fault};
use crate::api::request_context::RequestContext;
use crate::core::Core;
use crate::leader::clocks::MAX_SKEW;
use crate::leader::handle::{Attached, LeaderHandle, LeaderMessage, Link, LinkMessage};
use crate::soft_state::DaemonReport;
use crate::tokens::{Caller, Denied};

/// The time that a worker has to send its hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// The capacity of the queue to a worker. A worker that lets it fill up misses heartbeat responses, and reconnects.
const OUTBOUND_QUEUE: usize = 64;
/// The most slots that a worker may have or report.
const MAX_SLOTS: usize = 1_024;
/// The most workers that one heartbeat may report on.
const MAX_WITNESSED: usize = 4_096;

/// The largest message from a worker. It fits the reports of [`MAX_SLOTS`] slots, whatever `limits.message` is.
pub(crate) const MAX_MESSAGE: usize = 32 << 20;
/// The most tags that a registration can hold.
const MAX_TAGS: usize = 64;

/// The most health issues that are kept for one worker.
const MAX_ISSUES: usize = 64;

/// The `WorkerLink` service.
#[derive(Clone)]
pub(crate) struct LinkService(pub Arc<Core>);

/// The stream to a worker.
type Outbound = Pin<Box<dyn Stream<Item = Result<v1::MasterMessage, Status>> + Send>>;

#[tonic::async_trait]
impl WorkerLink for LinkService {
    type LinkStream = Outbound;

    async fn link(&self, request: Request<Streaming<v1::WorkerMessage>>) -> Result<Response<Outbound>, Status> {
        let leading = self.0.leading()?;
        let (outbound, receiver) = mpsc::channel(OUTBOUND_QUEUE);
        let context = read::context(&request)?;
        let serving = LinkHandler { core: self.0.clone(), leading, context, inbound: request.into_inner(), outbound };
        // The handler is part of the response stream, so it is dropped when the worker disconnects.
        let served = futures_util::stream::once(serving.run())
            .filter_map(|ended| async move { ended.err().map(|fault| Err(fault.into())) });
        let messages = tokio_stream::wrappers::ReceiverStream::new(receiver).map(Ok);
        Ok(Response::new(Box::pin(futures_util::stream::select(messages, served))))
    }
}

/// Checks that a caller with a worker's certificate uses that worker's name. A master may act for any worker.
pub(super) fn may_be(caller: &Caller, worker: &WorkerName) -> Answer<()> {
    match caller {
        Caller::Worker(name) if name != worker => {
            Err(Denied::NotA { who: caller.to_string(), needs: format!("worker {worker}") }.into())
        }
        Caller::ResultReader { .. } => Ok(caller.may_be_worker(worker)?),
        Caller::Worker(_) | Caller::Master(_) | Caller::Anyone | Caller::User { .. } => Ok(()),
    }
}

/// The handler of one worker's stream.
struct LinkHandler {
    core: Arc<Core>,
    leading: Arc<LeaderHandle>,
    context: RequestContext,
    inbound: Streaming<v1::WorkerMessage>,
    outbound: mpsc::Sender<v1::MasterMessage>,
}

impl LinkHandler {
    async fn run(mut self) -> Answer<()> {
        let hello = self.hello().await?;
        let worker: WorkerName = read::parsed("hello.name", &hello.name)?;
        may_be(&self.context.caller, &worker)?;
        if hello.slot_level < slot::OLDEST_LEVEL {
            return Err(too_old());
        }
        let registration = registration(&hello)?;
        let (reports, witnessed) = (reports(&hello.reports)?, witnessed(&hello.witnessed)?);
        self.check_cluster(&hello)?;
        if let Some(next_incarnation) = self.next_incarnation(&worker, &hello).await? {
            let welcome = v1::Welcome { next_incarnation, ..v1::Welcome::default() };
            let _ = self.outbound.send(message(v1::master_message::Kind::Welcome(welcome))).await;
            // Wait for the worker to disconnect, which it does once it has read this message.
            let _ = tokio::time::timeout(HELLO_TIMEOUT, self.inbound.message()).await;
            return Ok(());
        }
        self.register(&worker, &registration).await?;
        let ticket = self.core.env.random.bytes::<16>().iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let welcome = self.welcome(ticket.clone()).await;
        let (incarnation, outbound) = (registration.incarnation, self.outbound.clone());
        let applied = Revision::new(hello.revision);
        let attached = Attached { worker, incarnation, slots: reports, witnessed, applied, outbound, ticket };
        let (link, replaced) = self.leading.attach(attached).await?;
        let ended = tokio::select! {
            ended = self.listen(&link, welcome) => ended,
            () = replaced.cancelled() => Err(replaced_by_another()),
        };
        // Sending fails only if the leadership term has ended, and then the stream no longer matters.
        let _ = self.leading.send(LeaderMessage::Link(link, LinkMessage::Closed)).await;
        ended
    }

    async fn hello(&mut self) -> Answer<v1::Hello> {
        let first = tokio::time::timeout(HELLO_TIMEOUT, self.inbound.message())
            .await
            .map_err(|_| protocol_error("the worker did not send a hello message"))?;
        match first.ok().flatten().and_then(|message| message.kind) {
            Some(Kind::Hello(hello)) => Ok(hello),
            Some(_) | None => Err(protocol_error("the worker's first message was not a hello")),
        }
    }

    fn check_cluster(&self, hello: &v1::Hello) -> Answer<()> {
        let cluster = self.core.local.cluster;
        let check_cluster = hello.cluster_id.is_empty() || hello.cluster_id == cluster.to_string();
        if check_cluster { Ok(()) } else { Err(wrong_cluster(&hello.cluster_id, cluster)) }
    }

    /// Returns a higher incarnation for a daemon that only appears stale because a clock was wrong.
    ///
    /// Incarnations are derived from the wall clock. A daemon with an empty disk appears stale if its own clock was
    /// behind when it started, or if its predecessor's clock was ahead.
    async fn next_incarnation(&self, worker: &WorkerName, hello: &v1::Hello) -> Answer<Option<u64>> {
        let known = self.core.read().worker(worker).map_or(0, |it| it.registration.incarnation.get());
        if known <= hello.incarnation || hello.started_ms == 0 {
            return Ok(None);
        }
        let was_wrong = known < hello.started_ms || known > self.core.wall_time().plus(MAX_SKEW).get();
        let view = self.leading.view().await?;
        let status = view.workers.get(worker).map(|it| it.status);
        let is_gone = matches!(status, Some(WorkerStatus::Unreachable | WorkerStatus::Left | WorkerStatus::Dead));
        Ok((was_wrong && is_gone).then(|| known.saturating_add(1)))
    }

    async fn register(&self, worker: &WorkerName, registration: &Registration) -> Answer<()> {
        let known = self.core.read().worker(worker).map(|it| it.registration.clone());
        if known.as_ref() == Some(registration) {
            return Ok(());
        }
        let (name, given) = (worker.clone(), registration.incarnation);
        let decided = match known.map(|it| it.incarnation).filter(|known| *known > given) {
            // A stale daemon keeps retrying, so refuse it without a log entry.
            Some(known) => Err(Refusal::StaleWorker { name, known, given }.into()),
            None => {
                let command = Command::RegisterWorker { name, registration: registration.clone() };
                self.core.decide(self.core.on_behalf_of(self.context.clone()), command).await
            }
        };
        if let Err(fault) = &decided
            && fault.code() == codes::STALE_WORKER
        {
            self.leading.send(LeaderMessage::Rejected(worker.clone(), fault.failure().cause.clone())).await?;
        }
        decided.map(|_| ())
    }

    async fn welcome(&self, ticket: String) -> v1::Welcome {
        let masters = self.core.master_addresses();
        let welcome = {
            let state = self.core.read();
            v1::Welcome {
                cluster_id: self.core.local.cluster.to_string(),
                epoch: state.epoch().get(),
                heartbeat_ms: self.leading.heartbeat_millis(),
                masters,
                ticket,
                next_incarnation: 0,
            }
        };
        // Ignore errors, because `listen` notices if the worker has disconnected.
        let _ = self.outbound.send(message(v1::master_message::Kind::Welcome(welcome.clone()))).await;
        welcome
    }

    /// Repeats the welcome if the masters have changed. Otherwise a worker that joined a single master would never
    /// learn of the others before it needs them.
    fn announce_masters(&self, sent: &mut v1::Welcome) {
        let masters = self.core.master_addresses();
        if masters != sent.masters
            && let Ok(permit) = self.outbound.try_reserve()
        {
            sent.masters = masters;
            permit.send(message(v1::master_message::Kind::Welcome(sent.clone())));
        }
    }

    /// Returns `true` if no more executors will leave the worker.
    fn is_settled(&self, worker: &WorkerName) -> bool {
        let state = self.core.read();
        self.leading.planner.borrow().is_settled(&state, worker)
    }

    async fn listen(&mut self, link: &Link, mut welcome: v1::Welcome) -> Answer<()> {
        let on_link = |message| LeaderMessage::Link(link.clone(), message);
        loop {
            let next = tokio::select! {
                next = self.inbound.message() => next,
                () = self.leading.ended.cancelled() => return Err(self.core.leading().err().unwrap_or_else(|| protocol_error("another leader has taken over"))),
            };
            let Ok(Some(message)) = next else { return Ok(()) };
            let to_leader = match message.kind.ok_or_else(|| protocol_error("the worker sent an empty message"))? {
                Kind::Hello(_) => return Err(protocol_error("the worker sent a second hello")),
                Kind::Heartbeat(beat) => {
                    let settled = beat.leaving && self.is_settled(&link.worker);
                    let answer = v1::MasterHeartbeat { number: beat.number, settled, next_bytes: 0 };
                    // If the queue is full, the worker misses the response and times out by itself.
                    let _ = self.outbound.try_send(self::message(v1::master_message::Kind::Heartbeat(answer)));
                    let (reports, witnessed) = (reports(&beat.reports)?, witnessed(&beat.witnessed)?);
                    let concerns = beat.concerns.into_iter().take(MAX_ISSUES).collect();
                    self.core.shared.clocks.workers.record(&link.worker, beat.now_ms);
                    let (applied, leaving) = (Revision::new(beat.revision), beat.leaving);
                    self.announce_masters(&mut welcome);

                    let usage = beat.usage.filter(|usage| usage.slots.len() <= MAX_SLOTS);
                    let release = Line::lossy(&beat.release).to_string();
                    let daemon = Arc::new(DaemonReport { usage, release, metrics: beat.metrics });
                    on_link(LinkMessage::Heartbeat {
                        slots: reports,
                        issues: concerns,
                        daemon,
                        witnessed,
                        applied,
                        leaving,
                    })
                }
                Kind::Stats(stats) => on_link(LinkMessage::Stats(Box::new(stats))),
                Kind::ProbeResult(result) => {
                    LeaderMessage::Event(Event::Probed { id: ProbeId(result.id), answered: result.answered })
                }
                Kind::ServerProbeResult(result) => {
                    let Some(address) = result.address.as_ref().and_then(v1::ServerAddress::checked) else { continue };
                    let by = link.worker.clone();
                    LeaderMessage::Event(Event::ServerProbed { by, address, connected: result.connected })
                }
                Kind::Goodbye(_) => on_link(LinkMessage::Goodbye),
            };
            self.leading.send(to_leader).await?;
        }
    }
}

pub(super) fn registration(hello: &v1::Hello) -> Answer<Registration> {
    let capacity = hello.capacity.unwrap_or_default();
    let slots = u16::try_from(hello.slots).ok().filter(|slots| usize::from(*slots) <= MAX_SLOTS);
    let tags = hello.tags.iter().map(|tag| Line::new(tag).map_err(|error| Fault::field("hello.tags", error)));
    let platform = hello.platform.parse::<Platform>().ok().filter(|_| hello.tags.len() < MAX_TAGS);
    let tags = tags.chain(platform.map(|platform| Ok(platforms::host_tag(&platform))));
    Ok(Registration {
        incarnation: WorkerIncarnation::new(hello.incarnation),
        address: read::parsed("hello.address", &hello.address)?,
        zone: read::parsed("hello.zone", &hello.zone)?,
        tags: tags.collect::<Answer<_>>()?,
        slots: slots.ok_or_else(|| Fault::field("hello.slots", format!("the limit per worker is {MAX_SLOTS}")))?,
        capacity: Capacity { cpu_percent: capacity.cpu_percent, memory_mib: capacity.memory_mib },
    })
}

/// Validates and decodes slot reports.
pub(super) fn reports(reports: &[v1::SlotReport]) -> Answer<Vec<SlotReport>> {
    if reports.len() > MAX_SLOTS {
        return Err(Fault::field("reports", format!("a worker may have at most {MAX_SLOTS} slots")));
    }
    for report in reports {
        Line::new(&report.address).map_err(|error| Fault::field("reports.address", error))?;
        if !report.certificate.is_empty() && Fingerprint::read(&report.certificate).is_none() {
            return Err(Fault::field("reports.certificate", "not a SHA-256 fingerprint"));
        }
    }
    Ok(reports.iter().filter_map(slot_report).collect())
}

/// Validates and decodes a worker's observations of other workers.
pub(super) fn witnessed(entries: &[v1::Witnessed]) -> Answer<Vec<Witnessed>> {
    if entries.len() > MAX_WITNESSED {
        return Err(Fault::field("witnessed", format!("at most {MAX_WITNESSED} workers may be listed")));
    }
    let one = |it: &v1::Witnessed| -> Answer<Witnessed> {
        let worker = read::parsed("witnessed.worker", &it.worker)?;
        Ok(Witnessed { worker, silent: Duration::from_millis(it.silent_ms) })
    };
    entries.iter().map(one).collect()
}

fn protocol_error(cause: &str) -> Fault {
    Fault::new(
        tonic::Code::InvalidArgument,
        codes::LINK_OUT_OF_TURN,
        cause,
        "run compatible releases on workers and masters",
    )
}

/// Returns the error for a stream that another stream has replaced. The error makes the worker reconnect, which matters
/// if the replacement is a stream that the worker had abandoned and that arrived late.
fn replaced_by_another() -> Fault {
    let cause = "the leader stepped down, or a newer stream from this worker replaced this one";
    let next_step = "wait for the worker to reconnect";
    Fault::new(tonic::Code::Aborted, codes::LINK_OUT_OF_TURN, cause, next_step)
}

/// Returns the error for a worker from before the previous release. Such a worker logs only the cause.
fn too_old() -> Fault {
    let cause = "this worker's release is older than 0.5.0, which the masters need; upgrade it";
    let next_step = "install the masters' release on the worker, and restart it";
    Fault::new(tonic::Code::FailedPrecondition, squall_daemon::releases::TOO_OLD, cause, next_step)
}

fn wrong_cluster(theirs: &str, ours: ClusterId) -> Fault {
    let cause = format!("the worker belongs to cluster {}, not {ours}", Line::lossy(theirs));
    let next_step = "configure the worker with its own cluster's masters; or, to move it to this cluster, start it on an \
         empty data directory";
    Fault::new(tonic::Code::FailedPrecondition, codes::LINK_OUT_OF_TURN, cause, next_step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_may_use_only_the_name_in_its_certificate() {
        let named = |name: &str| -> WorkerName { name.parse().unwrap() };
        let caller = Caller::Worker(named("w1"));
        assert!(may_be(&caller, &named("w1")).is_ok());
        assert!(may_be(&caller, &named("w2")).is_err());
        assert!(may_be(&Caller::Master("m1".parse().unwrap()), &named("w2")).is_ok());
    }
}
