//! Implements `--wait` by polling until a change takes effect.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_types::topology::Topology;
use squall_types::topology::settings::STORM_JAR;
use squall_types::{codes, duration};
use tokio::time::Instant;

use super::ids::now;
use super::session::Session;
use crate::error::CliError;
use crate::output::topology_state;
use crate::output::write_stderr;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);
/// For this long after a submission, `--wait` does not give up because of failing processes, whose reports may predate
/// the change.
const EARLY: Duration = Duration::from_secs(2);

/// The flags that make a command wait for its effect.
#[derive(Clone, Debug, clap::Args)]
pub struct WaitArgs {
    /// Wait until the change takes effect: executors running, topology removed or worker empty
    #[arg(long)]
    pub wait: bool,
    /// Timeout for --wait [default: 2m; for `kill`, counted from the topology's stop deadline]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, requires = "wait")]
    pub wait_timeout: Option<Duration>,
}

impl WaitArgs {
    /// Returns the flags of a command that always waits.
    pub const fn of(timeout: Duration) -> Self {
        Self { wait: true, wait_timeout: Some(timeout) }
    }

    /// Returns the timeout of `--wait` for an operation whose expected duration is `lasting`.
    pub fn patience(&self, lasting: Duration) -> Duration {
        self.wait_timeout.unwrap_or(DEFAULT_TIMEOUT + lasting)
    }
}

/// Polls `check` until it returns no unmet condition. On a timeout, the last unmet condition becomes the error.
pub async fn until<F: Future<Output = Result<Option<Unmet>, CliError>>>(
    patience: Duration,
    mut check: impl FnMut() -> F,
) -> Result<(), CliError> {
    let start = Instant::now();
    while let Some(Unmet { what, next, achievable }) = check().await? {
        if !achievable || start.elapsed() >= patience {
            let what = if achievable { format!("{what}, after {}", duration::format(patience)) } else { what };
            return Err(CliError::NotYet { what, next });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// A condition that is not met yet.
pub struct Unmet {
    /// A description of the current state.
    pub what: String,
    /// The suggested fix.
    pub next: String,
    /// Whether the condition can still be met.
    pub achievable: bool,
}

/// Waits until all of a topology's executors are placed and running, and it has the wanted state, if any.
pub async fn placed(
    session: &mut Session,
    args: &WaitArgs,
    name: &str,
    state: Option<v1::TopologyState>,
) -> Result<(), CliError> {
    let began = Instant::now();
    wait_for_conditions(session, args, name, |topology| {
        // The masters may briefly still list the processes of an earlier topology with this name.
        let is_early = began.elapsed() < EARLY;
        let down =
            || not_up(name, topology).map(|missing| Unmet { achievable: missing.achievable || is_early, ..missing });
        not_placed(name, topology.summary.as_ref(), state).or_else(down)
    })
    .await
}

/// Waits until a topology runs `version`, its sources and sinks have opened, and any rebuild has finished. Fails if it
/// needs an operator.
pub async fn working(session: &mut Session, args: &WaitArgs, name: &str, version: u64) -> Result<(), CliError> {
    replayed(session, args, name, version).await?;

    let began = Instant::now();
    let rebuilt = AtomicU64::new(0);
    let unproven = Mutex::new(Vec::new());
    wait_for_conditions(session, args, name, |topology| {
        // A rollback ends a rebuild with a further version, which would otherwise look like a success.
        let current = topology.summary.as_ref().map_or(0, |summary| summary.version);
        let is_rebuilding = topology.rebuilding && current >= version;
        let before = rebuilt.swap(if is_rebuilding { current } else { 0 }, Ordering::Relaxed);
        if before > 0 && before != current {
            let what = format!("version {current} of {name} has replaced version {before} during its rebuild");
            let next = format!("run `squall events --about 'topology {name}'` for details");
            return Some(Unmet { what, next, achievable: false });
        }

        // Until then, the reports may be those of earlier processes.
        let is_early = began.elapsed() < EARLY || !topology.unapplied.is_empty();
        let failure = || not_working(name, topology).map(|it| Unmet { achievable: it.achievable || is_early, ..it });

        unproven.lock().clone_from(&topology.unproven);
        not_upgraded(name, topology, version).or_else(failure)
    })
    .await?;

    for component in unproven.lock().iter() {
        eprintln!(
            "warning: {component} of {name} is unproven, because it has had no row; the change is undone if its first \
             row is refused during standby"
        );
    }
    Ok(())
}

fn not_working(name: &str, topology: &v1::Topology) -> Option<Unmet> {
    // A red issue of checkpoints, SQ29xx, also needs an operator.
    let is_fatal = |code: &str| code == codes::COMPONENT_FAILED.to_string() || code.starts_with("SQ29");
    if let Some(it) = topology.concerns.iter().find(|it| it.health() == v1::Health::Red && is_fatal(&it.code)) {
        let what = format!("{name} is deployed, but does not work: {}: {}", it.code, it.cause);
        return Some(Unmet { what, next: it.next_step.clone(), achievable: false });
    }

    // A program opens its spouts and bolts before its slot runs, but connectors and Java open in the background.
    let is_pipeline = topology.summary.as_ref().is_some_and(|summary| !summary.release.is_empty());
    let is_jar =
        || serde_json::from_str::<Topology>(&topology.description).is_ok_and(|it| STORM_JAR.is_set(&it.config));
    let opening = topology.opening.first().filter(|_| is_pipeline || is_jar()).map(|first| Unmet {
        what: format!("{first} of {name} is still opening"),
        next: format!("check `squall logs {name}`"),
        achievable: true,
    });
    let rebuilding = topology.rebuilding.then(|| Unmet {
        what: format!("{name} is still rebuilding"),
        next: format!("the rebuild continues; follow it with `squall status`, or end it with `squall rollback {name}`"),
        achievable: true,
    });
    not_up(name, topology).or(opening).or(rebuilding)
}

/// Waits until the previous version runs again and the new one is gone.
pub async fn for_rollback(session: &mut Session, args: &WaitArgs, name: &str) -> Result<(), CliError> {
    wait_for_conditions(session, args, name, |topology| {
        let runs = topology.summary.as_ref().map_or(0, |summary| summary.version);
        let ending = topology.beside.as_ref().map(|beside| Unmet {
            what: format!("{name} is still rolling back: {}", stage(beside, runs)),
            next: format!("run `squall describe {name}` to see progress"),
            achievable: true,
        });
        ending.or_else(|| not_placed(name, topology.summary.as_ref(), None)).or_else(|| not_up(name, topology))
    })
    .await
}

/// With `--wait`, waits until a topology has no unmet condition.
async fn wait_for_conditions(
    session: &mut Session,
    args: &WaitArgs,
    name: &str,
    missing: impl Fn(&v1::Topology) -> Option<Unmet>,
) -> Result<(), CliError> {
    if !args.wait {
        return Ok(());
    }
    let cell = tokio::sync::Mutex::new(session);
    until(args.patience(Duration::ZERO), || async {
        Ok(match check(&mut **cell.lock().await, name).await? {
            Lookup::Stale => Some(stale(name)),
            Lookup::Gone => not_placed(name, None, None),
            // A restored topology has nothing to wait for until it is activated.
            Lookup::Exists(topology) if is_restored(&topology) => None,
            Lookup::Exists(topology) => missing(&topology).or_else(|| not_applied(name, &topology)),
        })
    })
    .await
}

fn is_restored(topology: &v1::Topology) -> bool {
    topology.summary.as_ref().is_some_and(|it| it.state() == v1::TopologyState::Restored)
}

/// Describes a slot that does not follow the topology's latest change yet.
fn not_applied(name: &str, topology: &v1::Topology) -> Option<Unmet> {
    let what = format!("the change to {name} has not reached {}", topology.unapplied.first()?);
    Some(Unmet { what, next: "run `squall status` to check the workers".to_owned(), achievable: true })
}

fn not_placed(name: &str, summary: Option<&v1::TopologySummary>, state: Option<v1::TopologyState>) -> Option<Unmet> {
    let who = || format!("run `squall events --about 'topology {name}'` to see who killed it");
    let Some(it) = summary else {
        return Some(Unmet { what: format!("{name} no longer exists"), next: who(), achievable: false });
    };
    if it.state() == v1::TopologyState::Killed {
        return Some(Unmet { what: format!("{name} has been killed"), next: who(), achievable: false });
    }
    let is_placed = state.is_none_or(|state| it.state() == state) && it.placed == it.executors;
    if is_placed || it.state() == v1::TopologyState::Finished {
        return None;
    }
    let is = topology_state(it.state);
    let wanted = state.filter(|state| *state != it.state());
    let wanted = wanted.map_or_else(String::new, |state| format!(", not {}", topology_state(state.into())));
    let what = format!("{name} is {is}{wanted}, with {} of {} executors placed", it.placed, it.executors);
    Some(Unmet { what, next: format!("run `squall why {name}` to see what blocks placement"), achievable: true })
}

/// Waits until a topology runs `version`, if one is given, with all executors in place and no migration in progress.
pub async fn settled(session: &mut Session, args: &WaitArgs, name: &str, version: u64) -> Result<(), CliError> {
    wait_for_conditions(session, args, name, |topology| {
        not_upgraded(name, topology, version).or_else(|| not_settled(name, topology)).or_else(|| not_up(name, topology))
    })
    .await
}

fn not_settled(name: &str, topology: &v1::Topology) -> Option<Unmet> {
    let runs = topology.summary.as_ref().map_or(0, |summary| summary.version);
    let what = match &topology.beside {
        Some(beside) => format!("{name} runs version {runs}: {}", stage(beside, runs)),
        None if topology.moving => format!("executors of {name} are still migrating"),
        None => return None,
    };
    Some(Unmet { what, next: format!("run `squall describe {name}` to see progress"), achievable: true })
}

/// Describes a process that has not started or keeps failing. A topology without a program has no processes.
fn not_up(name: &str, topology: &v1::Topology) -> Option<Unmet> {
    /// This many consecutive failures count as a crash loop.
    const LOOP: u32 = 3;
    let is_down = |slot: &&v1::SlotStatus| slot.state() != v1::SlotState::Running;
    let down = || topology.slots.iter().filter(is_down).filter(|_| !topology.package.is_empty());
    let worst = down().max_by_key(|slot| slot.failures)?;
    let (count, all) = (down().count(), topology.slots.len());
    let detail = if worst.text.is_empty() { String::new() } else { format!(": {}", worst.text.replace('\n', " | ")) };
    let what = format!("{name} is placed, but {count} of its {all} processes are not running{detail}");
    let next = format!("check `squall logs {name}` and `squall why {name}`");
    Some(Unmet { what, next, achievable: worst.failures < LOOP })
}

/// Waits until an upgrade has switched to `version`.
pub async fn upgraded(session: &mut Session, args: &WaitArgs, name: &str, version: u64) -> Result<(), CliError> {
    replayed(session, args, name, version).await?;
    wait_for_conditions(session, args, name, |topology| not_upgraded(name, topology, version)).await
}

/// With `--wait`, shows the progress of `version` while it rebuilds beside the running one. A history can be long, so the
/// timeout counts only the time in which the rebuild comes no closer to its end.
pub async fn replayed(session: &mut Session, args: &WaitArgs, name: &str, version: u64) -> Result<(), CliError> {
    let mut read = 0;
    let mut advanced_at = Instant::now();
    let mut shown_at = Instant::now();

    while args.wait
        && let Lookup::Exists(topology) = check(session, name).await?
        && let Some(progress) = topology.beside.filter(|it| it.version == version).and_then(|it| it.shadow)
    {
        if std::mem::replace(&mut read, progress.read) != progress.read && !progress.cannot_catch_up {
            advanced_at = Instant::now();
        }

        let what = format!("version {version} of {name} is rebuilding: {progress}");
        if advanced_at.elapsed() >= args.patience(Duration::ZERO) {
            let next = format!(
                "the rebuild continues; follow it with `squall status`, or end it with `squall rollback {name}`"
            );
            return Err(CliError::NotYet { what, next });
        }
        if shown_at.elapsed() >= PROGRESS_INTERVAL {
            shown_at = Instant::now();
            write_stderr(&format!("{what}\n"));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn not_upgraded(name: &str, topology: &v1::Topology, version: u64) -> Option<Unmet> {
    let summary = topology.summary.as_ref();
    let is = summary.map_or(0, |summary| summary.version);
    match &topology.beside {
        Some(beside) if is >= version && beside.on_trial => {
            let what = format!("version {is} of {name} is running, but has not shown yet that it processes rows");
            let next = format!("run `squall top {name}` to check it, or `squall rollback {name}` to cancel");
            Some(Unmet { what, next, achievable: true })
        }
        Some(beside) if beside.version == version && beside.stage() == v1::beside::Stage::Return => {
            let what = format!("the upgrade of {name} to version {version} is being rolled back");
            Some(Unmet { what, next: format!("run `squall describe {name}` to see the reason"), achievable: true })
        }
        // The switch happens only once the new processes run.
        _ if is >= version => not_placed(name, summary, None),
        Some(beside) if beside.version == version => {
            let what = format!("{name} still runs version {is}: {}", stage(beside, is));
            let next = format!("run `squall describe {name}` to see progress, or `squall rollback {name}` to cancel");
            Some(Unmet { what, next, achievable: true })
        }
        Some(_) | None => {
            let undone = codes::UPGRADE_UNDONE.to_string();
            let why = topology.concerns.iter().rfind(|concern| concern.code == undone);
            let what = why.map_or_else(
                || format!("the upgrade of {name} to version {version} was rolled back or replaced: version {is} is still running"),
                |concern| concern.cause.clone(),
            );
            Some(Unmet {
                what,
                next: format!(
                    "run `squall events --about 'topology {name}'` for details, and `squall logs {name}` for errors"
                ),
                achievable: false,
            })
        }
    }
}

/// Describes the stage of an upgrade.
pub fn stage(beside: &v1::Beside, runs: u64) -> String {
    use v1::beside::Stage;
    let version = beside.version;
    match beside.stage() {
        Stage::Prepare if let Some(progress) = &beside.shadow => format!("version {version} is rebuilding: {progress}"),
        Stage::Prepare => format!("version {version} is starting alongside the current version"),
        Stage::Drain => format!("draining in-flight rows before switching to version {version}"),
        Stage::Hand => format!("transferring keyed state to version {version}"),
        Stage::Wait => format!("version {version} is on standby in case version {runs} fails"),
        Stage::Return => format!("stopping version {version} before version {runs} resumes"),
        Stage::Unspecified => format!("version {version} is on standby"),
    }
}

/// Waits until a topology is removed and its processes have exited.
pub async fn gone(session: &mut Session, args: &WaitArgs, name: &str) -> Result<(), CliError> {
    if !args.wait {
        return Ok(());
    }
    let stops_at = match check(session, name).await? {
        Lookup::Exists(topology) => topology.stops_at_ms,
        Lookup::Gone | Lookup::Stale => 0,
    };
    let lasting = Duration::from_millis(stops_at.saturating_sub(now().get()));
    let cell = tokio::sync::Mutex::new(session);
    until(args.patience(lasting), || async {
        let next = format!(
            "run `squall describe {name}` to see when it stops, or `squall kill {name} --after 0s` to stop it now"
        );
        let mut session = cell.lock().await;
        Ok(match check(&mut session, name).await? {
            Lookup::Stale => Some(stale(name)),
            Lookup::Gone => not_exited(&mut session, name).await?,
            Lookup::Exists(_) => Some(Unmet { what: format!("{name} is still stopping"), next, achievable: true }),
        })
    })
    .await
}

/// Returns the topologies whose processes have yet to exit on a worker. A dead worker has no processes.
pub fn stopping_on(worker: &v1::Worker) -> &[String] {
    if matches!(worker.state(), v1::WorkerState::Dead | v1::WorkerState::Left) { &[] } else { &worker.stopping }
}

/// Describes a worker that may still run a process of a removed topology.
async fn not_exited(session: &mut Session, name: &str) -> Result<Option<Unmet>, CliError> {
    let call = |link| async move { ClusterClient::new(link).workers(v1::WorkersRequest {}).await };
    let answer = session.client.ask(call).await?;
    if answer.stale {
        return Ok(Some(stale(name)));
    }
    // A new leader knows nothing about a worker until it reports.
    let may_run =
        |it: &&v1::Worker| it.state() == v1::WorkerState::Unspecified || stopping_on(it).iter().any(|it| it == name);
    Ok(answer.workers.iter().find(may_run).map(|worker| Unmet {
        what: format!("{name} is removed, but {} has not confirmed that its processes have exited", worker.name),
        next: "run `squall status` to check the worker; it stops the processes when it reconnects".to_owned(),
        achievable: true,
    }))
}

/// The result of looking up a topology.
enum Lookup {
    Exists(Box<v1::Topology>),
    Gone,
    /// The masters have no quorum, so the state is unknown.
    Stale,
}

fn stale(name: &str) -> Unmet {
    let what = format!("the state of {name} is unknown because the masters have no quorum");
    Unmet { what, next: "run `squall status` for recovery steps".to_owned(), achievable: true }
}

async fn check(session: &mut Session, name: &str) -> Result<Lookup, CliError> {
    let call = |link| {
        let request = v1::GetTopologyRequest { name: name.to_owned() };
        async move { TopologiesClient::new(link).get(request).await }
    };
    match session.client.ask(call).await {
        Ok(topology) if topology.stale => Ok(Lookup::Stale),
        Ok(topology) if topology.summary.is_none() => Ok(Lookup::Gone),
        Ok(topology) => Ok(Lookup::Exists(Box::new(topology))),
        Err(CliError::Refused(failure)) if failure.code == codes::UNKNOWN_TOPOLOGY => Ok(Lookup::Gone),
        Err(error) => Err(error),
    }
}
