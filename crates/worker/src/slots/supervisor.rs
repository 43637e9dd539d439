//! Supervises one slot process from its start or adoption until it exits.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use squall_daemon::chain;
use squall_proto::internal::cell_response::Outcome;
use squall_proto::internal::{self, CellRequest, CellResponse, FromSlot, ToSlot, from_slot, to_slot};
use squall_proto::{slot, v1};
use squall_types::cluster::{Fingerprint, SlotIncarnation, TopologyName, WorkerName};
use squall_types::codes;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::attach::{AttachError, Attached, SEND_QUEUE_CAPACITY, attach, attach_with_retry};
use super::process::{self, Adopted, Process, Start};
use super::{attachments, cpu, strays};
use crate::cells::{Cells, Scope};
use crate::core::{Event, Exit, Identity, StartError};
use crate::keys::Keys;
use crate::limits::Cgroups;
use crate::user::SlotUser;
use crate::wire;

/// How long to keep reading messages from a process that has exited.
const FINAL_READ_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a process found at startup may take to listen, or to exit once it is killed.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(3);

/// The location of a slot process and the channels that receive its events.
#[derive(Clone)]
pub(crate) struct SlotContext {
    pub number: u16,
    pub folder: PathBuf,
    pub environment: Vec<(String, String)>,
    /// The rotation size of the stdout and stderr logs, and the number of rotated files to keep.
    pub logs: (u64, u32),
    /// The file that records which topology last ran in the slot.
    pub owner: PathBuf,
    pub user: Option<SlotUser>,
    pub limits: Option<Cgroups>,
    pub worker: WorkerName,
    pub keys: Keys,
    pub cells: Arc<Cells>,
    pub events: mpsc::Sender<Event>,
    /// The queue for the slot's metrics.
    pub stats: mpsc::Sender<v1::SlotStats>,
}

impl SlotContext {
    /// Puts a process under the slot's limits, if there are any.
    fn limit(&self, pid: u32) {
        let number = self.number;
        if let Some(Err(error)) = self.limits.as_ref().map(|limits| limits.add_process(number, pid)) {
            tracing::warn!(code = %codes::LIMITS_NOT_KEPT, "slot {number} runs without limits: {}", chain(&error));
        }
    }

    /// Returns the slot's count of OOM kills.
    fn oom_kills(&self) -> u64 {
        self.limits.as_ref().map_or(0, |limits| limits.oom_kills(self.number))
    }
}

/// The desired state of a supervised process.
#[derive(Clone, Debug, Default, PartialEq)]
struct DesiredState {
    orders: Option<internal::Orders>,
    /// The cells that the process may access. Unset until it has a desired state.
    scope: Option<Scope>,
    /// The drain timeout, once the process has been asked to stop.
    stop: Option<Duration>,
    /// The number of kill requests.
    kills: u32,
    /// The number of contacts with a master to forward to the process.
    master_contacts: u64,
}

/// A handle to a slot's supervisor task.
pub(crate) struct Handle(watch::Sender<DesiredState>);

impl Handle {
    /// Sets the process's desired state, and the cells that it may access.
    pub(crate) fn order(&self, orders: internal::Orders, scope: Scope) {
        self.0.send_modify(|desired| (desired.orders, desired.scope) = (Some(orders), Some(scope)));
    }

    /// Asks the process to stop.
    pub(crate) fn stop(&self, drain: Duration) {
        self.0.send_modify(|desired| desired.stop = Some(drain));
    }

    /// Notifies the process of contact with a master.
    pub(crate) fn master_contact(&self) {
        self.0.send_modify(|desired| desired.master_contacts += 1);
    }

    /// Kills the process.
    pub(crate) fn kill(&self) {
        self.0.send_modify(|desired| desired.kills += 1);
    }
}

/// The verified files that a new slot process needs.
pub(crate) struct Launch {
    pub topology: TopologyName,
    pub program: PathBuf,
    /// Names and cached paths.
    pub attachments: Vec<(String, PathBuf)>,
    /// The topology's scope and the hash of its description, if it has stored secrets.
    pub secrets: Option<(Scope, u64)>,
}

/// Starts a process in a slot and supervises it.
pub(crate) fn start(
    context: SlotContext,
    incarnation: SlotIncarnation,
    Launch { topology, program, attachments, secrets }: Launch,
) -> (Handle, impl Future<Output = ()>) {
    let (desired, desired_receiver) = watch::channel(DesiredState::default());
    let work = async move {
        let SlotContext { number, folder, owner, user, mut environment, events, .. } = context.clone();
        if let Some((scope, shape)) = secrets {
            match context.cells.secrets(scope, shape).await {
                Ok(variables) => environment.extend(variables),
                Err(cause) => {
                    let result = Err(StartError::System(cause));
                    return send_event(&events, Event::Started { number, incarnation, result }).await;
                }
            }
        }

        crate::logs::rotate_if_large(&folder, context.logs);
        let stderr = std::fs::metadata(folder.join(slot::STDERR)).map_or(0, |it| it.len());
        let start = Start { program, folder, topology, owner, user, environment };
        let oom_kills = context.oom_kills();
        let started = attachments::link(&start.folder, &attachments).and_then(|()| Process::start(&start));
        let result = match &started {
            Ok(process) => {
                context.limit(process.pid());
                Ok(process.pid())
            }
            Err(error) => Err(start_error(error)),
        };
        send_event(&events, Event::Started { number, incarnation, result }).await;
        if let Ok(process) = started {
            let supervisor = Supervisor {
                oom_kills,
                context,
                incarnation,
                process,
                attached: None,
                desired_receiver,
                sent: DesiredState::default(),
                stderr,
                requests: JoinSet::new(),
                cpu: cpu::Sampler::default(),
            };
            supervisor.run().await;
        }
    };
    (Handle(desired), work)
}

/// Classifies an error from starting a process. A full disk does not count as a failure of the slot.
pub(crate) fn start_error(error: &io::Error) -> StartError {
    let why = format!("cannot start the slot process: {error}");
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StartError::DiskFull(why),
        _ => StartError::System(why),
    }
}

/// Adopts and supervises the process that an earlier daemon started in a slot, if there is one.
pub(crate) fn adopt(context: SlotContext) -> (Handle, impl Future<Output = ()>) {
    let (desired, desired_receiver) = watch::channel(DesiredState::default());
    let work = async move {
        let found = find(&context).await;
        if found.is_none() {
            strays::kill_all(context.folder.clone()).await;
        }
        let process_identity = found.as_ref().map(|(_, pid, identity)| (*pid, identity.clone()));
        send_event(&context.events, Event::Found { number: context.number, found: process_identity }).await;
        if let Some((attached, pid, identity)) = found {
            let (process, sent) = (Process::Adopted(Adopted::new(pid)), DesiredState::default());
            let incarnation = identity.incarnation;
            let stderr = std::fs::metadata(context.folder.join(slot::STDERR)).map_or(0, |it| it.len());
            let attached = Some(attached);
            // The limits may have changed since the process started.
            context.limit(pid);
            let oom_kills = context.oom_kills();
            Supervisor {
                oom_kills,
                context,
                incarnation,
                process,
                attached,
                desired_receiver,
                sent,
                stderr,
                requests: JoinSet::new(),
                cpu: cpu::Sampler::default(),
            }
            .run()
            .await;
        }
    };
    (Handle(desired), work)
}

/// Connects to the process in a slot's directory, if there is one. Kills a process that cannot identify itself.
async fn find(context: &SlotContext) -> Option<(Attached, u32, Identity)> {
    let until = Instant::now() + ADOPTION_TIMEOUT;
    loop {
        match attach(&context.folder).await {
            Ok((attached, pid)) => {
                let identity = attached.hello.identity.as_ref().and_then(|it| wire::identity(it).ok());
                match identity {
                    Some(identity) if has_expected_certificate(context, &attached.hello, &identity) => {
                        return Some((attached, pid, identity));
                    }
                    Some(_) | None => return kill_and_wait(context, pid).await,
                }
            }
            Err(AttachError::Silent { pid }) => return kill_and_wait(context, pid).await,
            Err(AttachError::NotListening(_)) if !process::is_locked(&context.folder) => return None,
            // The process has just started, or its socket was deleted.
            Err(AttachError::NotListening(_)) if Instant::now() < until => {
                tokio::time::sleep(ADOPTION_TIMEOUT / 100).await;
            }
            Err(AttachError::NotListening(_)) => {
                // Kill stray processes, because a forked child may hold the lock of a slot that has died.
                strays::kill_all(context.folder.clone()).await;
                tokio::time::sleep(ADOPTION_TIMEOUT / 10).await;
                let holder =
                    process::lock_holder(&context.folder, context.user).filter(|_| process::is_locked(&context.folder));
                if let Some(pid) = holder {
                    return kill_and_wait(context, pid).await;
                }
            }
        }
    }
}

/// Returns `true` if the process presents the certificate that its peers expect. It may have started before the worker
/// used TLS.
fn has_expected_certificate(context: &SlotContext, hello: &internal::SlotHello, identity: &Identity) -> bool {
    Fingerprint::read(&hello.certificate)
        == context.keys.fingerprint(&context.worker, context.number, &identity.program)
}

/// Kills a process that cannot be adopted, and waits until it has exited.
async fn kill_and_wait(context: &SlotContext, pid: u32) -> Option<(Attached, u32, Identity)> {
    tracing::warn!(pid, "killing a process in slot {} that did not identify itself", context.number);
    let mut process = Process::Adopted(Adopted::new(pid));
    loop {
        process.kill();
        // Kill strays too, because the process need not lead its group, for example if a script started it.
        strays::kill_all(context.folder.clone()).await;
        if tokio::time::timeout(ADOPTION_TIMEOUT, process.ended()).await.is_ok() {
            return None;
        }
    }
}

async fn send_event(events: &mpsc::Sender<Event>, event: Event) {
    // If this daemon has stopped, the next one adopts the process.
    let _ = events.send(event).await;
}

struct Supervisor {
    /// The slot's count of OOM kills before this process was supervised.
    oom_kills: u64,
    context: SlotContext,
    incarnation: SlotIncarnation,
    process: Process,
    attached: Option<Attached>,
    desired_receiver: watch::Receiver<DesiredState>,
    /// The part of the desired state that was sent over the current stream.
    sent: DesiredState,
    /// The length of the stderr log when supervision began.
    stderr: u64,
    /// Cell requests in flight.
    requests: JoinSet<CellResponse>,
    cpu: cpu::Sampler,
}

#[expect(clippy::large_enum_variant, reason = "an event is handled at once, and never stored")]
enum SupervisorEvent {
    Ended(String),
    DesiredChanged,
    /// The handle was dropped, because the daemon is exiting.
    HandleDropped,
    Attached(Box<Attached>),
    Message(Option<FromSlot>),
    Responded(CellResponse),
}

impl Supervisor {
    async fn run(mut self) {
        loop {
            match self.next().await {
                SupervisorEvent::Ended(how) => return self.ended(how).await,
                SupervisorEvent::DesiredChanged => self.send_changes(),
                SupervisorEvent::HandleDropped => return,
                SupervisorEvent::Attached(attached) => {
                    self.attached = Some(*attached);
                    self.sent = DesiredState {
                        kills: self.sent.kills,
                        master_contacts: self.sent.master_contacts,
                        ..DesiredState::default()
                    };
                    send_event(&self.context.events, self.greeted()).await;
                    self.send_changes();
                }
                SupervisorEvent::Message(Some(FromSlot { kind: Some(from_slot::Kind::Beat(beat)) })) => {
                    send_event(&self.context.events, self.beat(beat)).await;
                }
                SupervisorEvent::Message(Some(FromSlot { kind: Some(from_slot::Kind::Stats(stats)) })) => {
                    self.forward_stats(stats);
                }
                SupervisorEvent::Message(Some(FromSlot { kind: Some(from_slot::Kind::Cell(request)) })) => {
                    self.access_cell(request);
                }
                SupervisorEvent::Responded(response) => self.respond(response),
                SupervisorEvent::Message(Some(_)) => {}
                SupervisorEvent::Message(None) => self.attached = None,
            }
        }
    }

    async fn next(&mut self) -> SupervisorEvent {
        let (folder, pid) = (self.context.folder.clone(), self.process.pid());
        let received = async {
            match &mut self.attached {
                Some(attached) => SupervisorEvent::Message(attached.up.message().await.ok().flatten()),
                None => SupervisorEvent::Attached(Box::new(attach_with_retry(folder, pid).await)),
            }
        };
        tokio::select! {
            biased;
            how = self.process.ended() => SupervisorEvent::Ended(how),
            changed = self.desired_receiver.changed() => if changed.is_ok() { SupervisorEvent::DesiredChanged } else { SupervisorEvent::HandleDropped },
            Some(Ok(response)) = self.requests.join_next() => SupervisorEvent::Responded(response),
            event = received => event,
        }
    }

    /// Sends the process any changes to its desired state.
    fn send_changes(&mut self) {
        let desired = self.desired_receiver.borrow_and_update().clone();
        if desired.kills > self.sent.kills {
            self.process.kill();
            self.sent.kills = desired.kills;
        }
        let Some(attached) = &self.attached else {
            // Without a stream, the only way to stop the process is to kill it.
            if desired.stop.is_some() {
                self.process.kill();
            }
            return;
        };
        let send = |kind| attached.down.try_send(ToSlot { kind: Some(kind) }).is_ok();
        if let Some(orders) = desired.orders.as_ref().filter(|_| desired.orders != self.sent.orders)
            && send(to_slot::Kind::Orders(orders.clone()))
        {
            self.sent.orders.clone_from(&desired.orders);
        }
        if desired.master_contacts != self.sent.master_contacts
            && send(to_slot::Kind::MastersHeard(internal::MastersHeard {}))
        {
            self.sent.master_contacts = desired.master_contacts;
        }
        if let Some(drain) = desired.stop.filter(|_| desired.stop != self.sent.stop) {
            let drain_ms = u64::try_from(drain.as_millis()).unwrap_or(u64::MAX);
            if send(to_slot::Kind::Stop(internal::Stop { drain_ms })) {
                self.sent.stop = desired.stop;
            }
        }
    }

    /// Starts a cell request in the background. The scope comes from the worker, never from the process.
    fn access_cell(&mut self, CellRequest { id, operation, file }: CellRequest) {
        let scope = self.desired_receiver.borrow().scope.clone();
        // Allow twice the slot's own limit, because requests that it has abandoned may still be running.
        let has_capacity = self.requests.len() < 2 * slot::MAX_CELL_REQUESTS;
        let is_old = self.attached.as_ref().is_some_and(|it| it.hello.level < slot::OLDEST_LEVEL);
        let error = match scope {
            Some(_) if is_old && file.is_some() => {
                "the program is older than release 0.5.0; run `squall upgrade`, or build it with this release's SDK"
            }
            Some(scope) if has_capacity => {
                let cells = self.context.cells.clone();
                self.requests.spawn(async move {
                    if let Some(file) = file {
                        return CellResponse { id, outcome: Some(cells.access_file(scope, file).await) };
                    }
                    let result = cells.access(scope, operation.unwrap_or_default()).await;
                    CellResponse { id, outcome: Some(result.map_or_else(Outcome::Error, Outcome::Result)) }
                });
                return;
            }
            Some(_) => "the slot has too many requests to the masters' store in flight",
            None => "the slot cannot use the masters' store until it has an assignment",
        };
        self.respond(CellResponse { id, outcome: Some(Outcome::Error(error.to_owned())) });
    }

    /// Sends a response unless the process has stopped reading. Half of the queue is reserved for orders.
    fn respond(&self, response: CellResponse) {
        if let Some(attached) = self.attached.as_ref().filter(|it| it.down.capacity() > SEND_QUEUE_CAPACITY / 2) {
            let _ = attached.down.try_send(ToSlot { kind: Some(to_slot::Kind::Cell(response)) });
        }
    }

    /// Forwards metrics, or drops them if the queue is full. They are cumulative, so the next report replaces them.
    fn forward_stats(&mut self, stats: v1::SlotStats) {
        let (number, incarnation) = (self.context.number.into(), self.incarnation.get());
        let slot = Some(v1::Slot { worker: String::new(), number });
        let cpu = self.cpu.sample(self.process.pid());
        let [cpu_ns, reader_cpu_ns] =
            [cpu.total, cpu.readers].map(|it| u64::try_from(it.as_nanos()).unwrap_or(u64::MAX));
        let _ = self.context.stats.try_send(v1::SlotStats { slot, incarnation, cpu_ns, reader_cpu_ns, ..stats });
    }

    fn greeted(&self) -> Event {
        Event::HandshakeCompleted { number: self.context.number, incarnation: self.incarnation }
    }

    fn beat(&self, beat: internal::Beat) -> Event {
        let beat = wire::beat(beat);
        if beat.activity == crate::core::Activity::Stopping {
            // Log the issues of a stopping slot, because they disappear from the cluster's status when it exits.
            for issue in &beat.issues {
                // Debug bundles include the daemon's log, so it must quote no rows. The slot's log has the details.
                let cause = squall_types::Message::of_issue(issue.code, &issue.cause).redacted();
                tracing::warn!(code = %issue.code, slot = self.context.number, "{cause}");
            }
        }
        Event::Beat { number: self.context.number, incarnation: self.incarnation, beat }
    }

    /// Handles the exit: reads the last messages, kills leftover processes and reports the exit status.
    async fn ended(mut self, how: String) {
        if let Some(Attached { up, .. }) = &mut self.attached {
            let (mut beats, mut last_stats) = (Vec::new(), None);
            let reading = async {
                while let Ok(Some(message)) = up.message().await {
                    match message.kind {
                        Some(from_slot::Kind::Beat(beat)) => beats.push(beat),
                        Some(from_slot::Kind::Stats(stats)) => last_stats = Some(stats),
                        Some(from_slot::Kind::Hello(_) | from_slot::Kind::Cell(_)) | None => {}
                    }
                }
            };
            let _ = tokio::time::timeout(FINAL_READ_TIMEOUT, reading).await;
            last_stats.into_iter().for_each(|stats| self.forward_stats(stats));
            for beat in beats {
                send_event(&self.context.events, self.beat(beat)).await;
            }
        }
        self.process.kill();
        strays::kill_all(self.context.folder.clone()).await;
        let stderr = process::last_lines(&self.context.folder, self.stderr);
        let how =
            if self.context.oom_kills() > self.oom_kills { format!("{how}: {}", Exit::OUT_OF_MEMORY) } else { how };
        let exit = Exit { how, stderr };
        send_event(
            &self.context.events,
            Event::Exited { number: self.context.number, incarnation: self.incarnation, exit },
        )
        .await;
    }
}
