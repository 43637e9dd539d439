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

use super::attach::{AttachError, Attached, DOWN, attach, attach_soon};
use super::process::{self, Adopted, Process, Start};
use super::{attachments, strays};
use crate::cells::{Cells, Scope};
use crate::core::{Event, Exit, Identity, NotStarted};
use crate::keys::Keys;
use crate::limits::Cgroups;
use crate::user::SlotUser;
use crate::wire;

/// How long to keep reading messages from a process that has exited.
const LAST_WORDS: Duration = Duration::from_millis(200);
/// How long a process found at startup may take to listen, or to exit once it is killed.
const PATIENCE: Duration = Duration::from_secs(3);

/// The first protocol level that supports slot certificates.
const CERTIFICATES: u32 = 2;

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
        if let Some(Err(error)) = self.limits.as_ref().map(|limits| limits.put(number, pid)) {
            tracing::warn!(code = %codes::LIMITS_NOT_KEPT, "slot {number} runs without limits: {}", chain(&error));
        }
    }

    /// Returns the slot's count of OOM kills.
    fn starved(&self) -> u64 {
        self.limits.as_ref().map_or(0, |limits| limits.starved(self.number))
    }
}

/// The desired state of a supervised process.
#[derive(Clone, Debug, Default, PartialEq)]
struct DesiredState {
    orders: Option<internal::Orders>,
    /// The cells that the process may access. Unset until it has orders.
    scope: Option<Scope>,
    /// The drain timeout, once the process has been asked to stop.
    stop: Option<Duration>,
    /// The number of kill requests.
    kills: u32,
    /// The number of contacts with a master to forward to the process.
    heard: u64,
}

/// A handle to a slot's supervisor task.
pub(crate) struct Handle(watch::Sender<DesiredState>);

impl Handle {
    /// Sets the process's orders, and the cells that it may access.
    pub(crate) fn order(&self, orders: internal::Orders, scope: Scope) {
        self.0.send_modify(|desired| (desired.orders, desired.scope) = (Some(orders), Some(scope)));
    }

    /// Asks the process to stop.
    pub(crate) fn stop(&self, drain: Duration) {
        self.0.send_modify(|desired| desired.stop = Some(drain));
    }

    /// Notifies the process of contact with a master.
    pub(crate) fn heard(&self) {
        self.0.send_modify(|desired| desired.heard += 1);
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
}

/// Starts a process in a slot and supervises it.
pub(crate) fn start(
    place: SlotContext,
    incarnation: SlotIncarnation,
    Launch { topology, program, attachments }: Launch,
) -> (Handle, impl Future<Output = ()>) {
    let (desired, wishes) = watch::channel(DesiredState::default());
    let work = async move {
        let SlotContext { number, folder, owner, user, environment, events, .. } = place.clone();
        crate::logs::make_room(&folder, place.logs);
        let stderr = std::fs::metadata(folder.join(slot::STDERR)).map_or(0, |it| it.len());
        let start = Start { program, folder, topology, owner, user, environment };
        let starved = place.starved();
        let started = attachments::link(&start.folder, &attachments).and_then(|()| Process::start(&start));
        let result = match &started {
            Ok(process) => {
                place.limit(process.pid());
                Ok(process.pid())
            }
            Err(error) => Err(refused(error)),
        };
        tell(&events, Event::Started { number, incarnation, result }).await;
        if let Ok(process) = started {
            let supervisor = Supervisor {
                starved,
                place,
                incarnation,
                process,
                attached: None,
                wishes,
                sent: DesiredState::default(),
                stderr,
                misfit: None,
                requests: JoinSet::new(),
            };
            supervisor.run().await;
        }
    };
    (Handle(desired), work)
}

/// Classifies an error from starting a process. A full disk does not count as a failure of the slot.
pub(crate) fn refused(error: &io::Error) -> NotStarted {
    let why = format!("cannot start the slot process: {error}");
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => NotStarted::NoRoom(why),
        _ => NotStarted::System(why),
    }
}

/// Adopts and supervises the process that an earlier daemon started in a slot, if there is one.
pub(crate) fn adopt(place: SlotContext) -> (Handle, impl Future<Output = ()>) {
    let (desired, wishes) = watch::channel(DesiredState::default());
    let work = async move {
        let found = find(&place).await;
        if found.is_none() {
            strays::kill_all(place.folder.clone()).await;
        }
        let who = found.as_ref().map(|(_, pid, identity)| (*pid, identity.clone()));
        tell(&place.events, Event::Found { number: place.number, found: who }).await;
        if let Some((attached, pid, identity)) = found {
            let (process, sent) = (Process::Adopted(Adopted::new(pid)), DesiredState::default());
            let incarnation = identity.incarnation;
            let stderr = std::fs::metadata(place.folder.join(slot::STDERR)).map_or(0, |it| it.len());
            let attached = Some(attached);
            // The limits may have changed since the process started.
            place.limit(pid);
            let starved = place.starved();
            Supervisor {
                starved,
                place,
                incarnation,
                process,
                attached,
                wishes,
                sent,
                stderr,
                misfit: None,
                requests: JoinSet::new(),
            }
            .run()
            .await;
        }
    };
    (Handle(desired), work)
}

/// Connects to the process in a slot's directory, if there is one. Kills a process that cannot identify itself.
async fn find(place: &SlotContext) -> Option<(Attached, u32, Identity)> {
    let until = Instant::now() + PATIENCE;
    loop {
        match attach(&place.folder).await {
            Ok((attached, pid)) => {
                let identity = attached.hello.identity.as_ref().and_then(|it| wire::identity(it).ok());
                match identity {
                    Some(identity) if is_secured(place, &attached.hello, &identity) => {
                        return Some((attached, pid, identity));
                    }
                    Some(_) | None => return end(place, pid).await,
                }
            }
            Err(AttachError::Silent { pid }) => return end(place, pid).await,
            Err(AttachError::Nobody(_)) if !process::is_taken(&place.folder) => return None,
            // The process has just started, or its socket was deleted.
            Err(AttachError::Nobody(_)) if Instant::now() < until => tokio::time::sleep(PATIENCE / 100).await,
            Err(AttachError::Nobody(_)) => {
                // A forked child may hold the lock of a slot that has died.
                strays::kill_all(place.folder.clone()).await;
                tokio::time::sleep(PATIENCE / 10).await;
                let holder = process::holder(&place.folder, place.user).filter(|_| process::is_taken(&place.folder));
                if let Some(pid) = holder {
                    return end(place, pid).await;
                }
            }
        }
    }
}

/// Returns `true` if the process presents the certificate that its peers expect. It may have started before the worker
/// used TLS.
fn is_secured(place: &SlotContext, hello: &internal::SlotHello, identity: &Identity) -> bool {
    Fingerprint::read(&hello.certificate) == place.keys.fingerprint(&place.worker, place.number, &identity.program)
}

/// Returns an error message if the worker requires TLS and the program's protocol level does not support it.
fn misfit(tls: bool, level: u32) -> Option<String> {
    let code = codes::SLOT_CERTIFICATE;
    (tls && level < CERTIFICATES).then(|| {
        format!("{code}: this worker requires TLS between slots, but the program's Squall release lacks it; rebuild the program")
    })
}

/// Kills a process that cannot be adopted, and waits until it has exited.
async fn end(place: &SlotContext, pid: u32) -> Option<(Attached, u32, Identity)> {
    tracing::warn!(pid, "killing a process in slot {} that did not identify itself", place.number);
    let mut process = Process::Adopted(Adopted::new(pid));
    loop {
        process.kill();
        // The process need not lead its group, for example if a script started it.
        strays::kill_all(place.folder.clone()).await;
        if tokio::time::timeout(PATIENCE, process.ended()).await.is_ok() {
            return None;
        }
    }
}

async fn tell(events: &mpsc::Sender<Event>, event: Event) {
    // If this daemon has stopped, the next one adopts the process.
    let _ = events.send(event).await;
}

struct Supervisor {
    /// The slot's count of OOM kills before this process was supervised.
    starved: u64,
    place: SlotContext,
    incarnation: SlotIncarnation,
    process: Process,
    attached: Option<Attached>,
    wishes: watch::Receiver<DesiredState>,
    /// The part of the desired state that was sent over the current stream.
    sent: DesiredState,
    /// The length of the stderr log when supervision began.
    stderr: u64,
    /// The reason why the program cannot run on this worker, if any.
    misfit: Option<String>,
    /// Cell requests in flight.
    requests: JoinSet<CellResponse>,
}

#[expect(clippy::large_enum_variant, reason = "only one exists at a time")]
enum SupervisorEvent {
    Ended(String),
    Wished,
    /// The handle was dropped, because the daemon is exiting.
    Alone,
    Attached(Box<Attached>),
    Message(Option<FromSlot>),
    Responded(CellResponse),
}

impl Supervisor {
    async fn run(mut self) {
        loop {
            match self.next().await {
                SupervisorEvent::Ended(how) => return self.ended(how).await,
                SupervisorEvent::Wished => self.carry_out(),
                SupervisorEvent::Alone => return,
                SupervisorEvent::Attached(attached) => {
                    self.misfit = misfit(self.place.keys.wanted(), attached.hello.level);
                    if self.misfit.is_some() {
                        self.process.kill();
                    }
                    self.attached = Some(*attached);
                    self.sent =
                        DesiredState { kills: self.sent.kills, heard: self.sent.heard, ..DesiredState::default() };
                    tell(&self.place.events, self.greeted()).await;
                    self.carry_out();
                }
                SupervisorEvent::Message(Some(FromSlot { kind: Some(from_slot::Kind::Beat(beat)) })) => {
                    tell(&self.place.events, self.beat(beat)).await;
                }
                SupervisorEvent::Message(Some(FromSlot { kind: Some(from_slot::Kind::Stats(stats)) })) => {
                    self.pass_on(stats);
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
        let (folder, pid) = (self.place.folder.clone(), self.process.pid());
        let heard = async {
            match &mut self.attached {
                Some(attached) => SupervisorEvent::Message(attached.up.message().await.ok().flatten()),
                None => SupervisorEvent::Attached(Box::new(attach_soon(folder, pid).await)),
            }
        };
        tokio::select! {
            biased;
            how = self.process.ended() => SupervisorEvent::Ended(how),
            changed = self.wishes.changed() => if changed.is_ok() { SupervisorEvent::Wished } else { SupervisorEvent::Alone },
            Some(Ok(response)) = self.requests.join_next() => SupervisorEvent::Responded(response),
            heard = heard => heard,
        }
    }

    /// Sends the process any changes to its desired state.
    fn carry_out(&mut self) {
        let desired = self.wishes.borrow_and_update().clone();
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
        let say = |kind| attached.down.try_send(ToSlot { kind: Some(kind) }).is_ok();
        if let Some(orders) = desired.orders.as_ref().filter(|_| desired.orders != self.sent.orders)
            && say(to_slot::Kind::Orders(orders.clone()))
        {
            self.sent.orders.clone_from(&desired.orders);
        }
        if desired.heard != self.sent.heard && say(to_slot::Kind::MastersHeard(internal::MastersHeard {})) {
            self.sent.heard = desired.heard;
        }
        if let Some(drain) = desired.stop.filter(|_| desired.stop != self.sent.stop) {
            let drain_ms = u64::try_from(drain.as_millis()).unwrap_or(u64::MAX);
            if say(to_slot::Kind::Stop(internal::Stop { drain_ms })) {
                self.sent.stop = desired.stop;
            }
        }
    }

    /// Starts a cell request in the background. The scope comes from the worker, never from the process.
    fn access_cell(&mut self, CellRequest { id, operation, file }: CellRequest) {
        let scope = self.wishes.borrow().scope.clone();
        // Requests that the slot has abandoned may still be running.
        let has_capacity = self.requests.len() < 2 * slot::MAX_CELL_REQUESTS;
        let error = match scope {
            Some(scope) if has_capacity => {
                let cells = self.place.cells.clone();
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
        if let Some(attached) = self.attached.as_ref().filter(|it| it.down.capacity() > DOWN / 2) {
            let _ = attached.down.try_send(ToSlot { kind: Some(to_slot::Kind::Cell(response)) });
        }
    }

    /// Forwards metrics, or drops them if the queue is full. They are cumulative, so the next report replaces them.
    fn pass_on(&self, stats: v1::SlotStats) {
        let (number, incarnation) = (self.place.number.into(), self.incarnation.get());
        let slot = Some(v1::Slot { worker: String::new(), number });
        let _ = self.place.stats.try_send(v1::SlotStats { slot, incarnation, ..stats });
    }

    fn greeted(&self) -> Event {
        Event::Greeted { number: self.place.number, incarnation: self.incarnation }
    }

    fn beat(&self, beat: internal::Beat) -> Event {
        let beat = wire::beat(beat);
        if beat.doing == crate::core::Activity::Stopping {
            // The slot's issues leave the cluster's status when it exits.
            for issue in &beat.issues {
                tracing::warn!(code = %issue.code, slot = self.place.number, "{}", issue.cause);
            }
        }
        Event::Beat { number: self.place.number, incarnation: self.incarnation, beat }
    }

    /// Handles the exit: reads the last messages, kills leftover processes and reports the exit status.
    async fn ended(mut self, how: String) {
        if let Some(Attached { up, .. }) = &mut self.attached {
            let (mut said, mut counted) = (Vec::new(), None);
            let reading = async {
                while let Ok(Some(message)) = up.message().await {
                    match message.kind {
                        Some(from_slot::Kind::Beat(beat)) => said.push(beat),
                        Some(from_slot::Kind::Stats(stats)) => counted = Some(stats),
                        Some(from_slot::Kind::Hello(_) | from_slot::Kind::Cell(_)) | None => {}
                    }
                }
            };
            let _ = tokio::time::timeout(LAST_WORDS, reading).await;
            counted.into_iter().for_each(|stats| self.pass_on(stats));
            for beat in said {
                tell(&self.place.events, self.beat(beat)).await;
            }
        }
        self.process.kill();
        strays::kill_all(self.place.folder.clone()).await;
        let stderr = process::last_lines(&self.place.folder, self.stderr);
        let how =
            if self.place.starved() > self.starved { format!("{how}: out of memory (slots.memory)") } else { how };
        let how = self.misfit.take().unwrap_or(how);
        let exit = Exit { how, stderr };
        tell(&self.place.events, Event::Exited { number: self.place.number, incarnation: self.incarnation, exit })
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_of_the_level_before_is_a_slot_but_not_where_slots_speak_tls() {
        assert_eq!(slot::LEVEL, 5);
        assert_eq!([misfit(false, 1), misfit(false, 2), misfit(true, 2), misfit(true, 3)], [None, None, None, None]);
        assert!(misfit(true, 1).is_some_and(|why| why.starts_with("SQ8012")));
    }
}
