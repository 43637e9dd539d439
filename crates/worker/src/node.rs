//! Starts a worker's listeners and background tasks, and shuts them down.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use squall_daemon::certs::{Client, DaemonCertificate, Identity, MaterialError, Peer, Server};
use squall_daemon::config::TlsFiles;
use squall_daemon::http::{self, Denied, Monitoring, Readiness};
use squall_daemon::s3::S3;
use squall_daemon::{Incoming, Machine, Network, Peers, Prober, accept_connections, chain};
use squall_proto::internal::bucket_probe_server::BucketProbeServer;
use squall_proto::internal::slot_live_server::SlotLiveServer;
use squall_proto::internal::slot_logs_server::SlotLogsServer;
use squall_proto::v1;
use squall_types::cluster::{UnixMillis, WorkerName};
use squall_types::codes;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::bucket_probe::ProbeService;
use crate::cells::Cells;
use crate::config::WorkerConfig;
use crate::core::Masters;
use crate::daemon::{Daemon, EVENT_QUEUE_CAPACITY, Parts};
use crate::drain::Drain;
use crate::error::WorkerError;
use crate::keys::Keys;
use crate::limits::{Cgroups, Limits, memory_limit};
use crate::link::{Link, WorkerStatus};
use crate::live::LiveRelay;
use crate::logs::{Logs, Ticket};
use crate::metrics::{Kind, Metrics};
use crate::neighbours::monitor_neighbours;
use crate::packages::Packages;
use crate::store::Store;
use crate::token::TokenFile;
use crate::usage::{Meter, proc_bytes};
use crate::user::SlotUser;
use crate::wire::Reach;

/// The capacity of the queue of slot metrics. They are cumulative, so dropping a report loses nothing.
const STATS_QUEUE_CAPACITY: usize = 256;
/// How long open requests may continue once the worker stops.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(200);

/// A worker's TLS configuration.
#[derive(Clone)]
pub struct Secured {
    server: Server,
    masters: Client,
    probes: Client,
    name: Option<WorkerName>,
    certificate: Option<DaemonCertificate>,
}

impl Secured {
    /// Returns a configuration without TLS.
    pub const fn plain() -> Self {
        Self {
            server: Server::plain(),
            masters: Client::plain(),
            probes: Client::plain(),
            name: None,
            certificate: None,
        }
    }

    /// Loads the configured certificate, or uses plain text if there is none.
    ///
    /// # Errors
    /// Fails if the files are unreadable or do not match, or if the certificate is not valid at `now`.
    pub fn of(config: &WorkerConfig, now: UnixMillis) -> Result<Self, WorkerError> {
        let Some(files) = config.tls_files() else { return Ok(Self::plain()) };
        let (advertised, warn_before) = (config.advertised(config.listen), config.tls.warn_before());
        Self::with(DaemonCertificate::load(&files, "worker", Some(advertised.host()), warn_before, now))
    }

    /// Loads the certificate of the master whose process hosts this worker.
    ///
    /// # Errors
    /// Fails if the files are unreadable or do not match, or if the certificate is not valid at `now`.
    pub fn of_master(files: &TlsFiles, now: UnixMillis) -> Result<Self, WorkerError> {
        // The warning period is zero, because the master in this process already warns of the expiry.
        Self::with(DaemonCertificate::load(files, "master", None, Duration::ZERO, now))
    }

    /// Returns the certificate, if TLS is used.
    pub fn certificate(&self) -> Option<DaemonCertificate> {
        self.certificate.clone()
    }

    fn with(loaded: Result<DaemonCertificate, MaterialError>) -> Result<Self, WorkerError> {
        let it = loaded.map_err(|error| WorkerError::Certificate(Arc::new(error)))?;
        let name = match it.identity() {
            Identity::Worker(name) => Some(name.clone()),
            Identity::Master(_) | Identity::User { .. } => None,
        };
        Ok(Self { server: it.server(), masters: it.client(), probes: it.probes(), name, certificate: Some(it) })
    }
}

/// A running worker.
pub struct Node {
    address: SocketAddr,
    monitoring: Option<SocketAddr>,
    name: WorkerName,
    drain: Drain,
    leave: CancellationToken,
    retire: CancellationToken,
    settled: CancellationToken,
    stop: CancellationToken,
    supervisor: JoinHandle<Result<(), WorkerError>>,
}

impl Node {
    /// Starts a worker, which connects to the masters and adopts running slots in the background.
    ///
    /// # Errors
    /// Fails if the worker cannot bind its addresses or use its data directory.
    pub async fn start(config: WorkerConfig, secured: Secured, s3: Arc<dyn S3>) -> Result<Self, WorkerError> {
        let user = slot_user(&config)?;
        let store = Arc::new(Store::open(&config.data_dir, user)?);
        let (limits, limits_error) = limits(&config);
        let (address, incoming) = listen(config.listen).await?;
        let name = secured.name.clone().filter(|_| config.name.is_none()).unwrap_or_else(|| config.name_at(address));
        let metrics = Metrics::new(env!("CARGO_PKG_VERSION"));
        let (readiness, is_ready) = watch::channel(Readiness::NotReady { reason: "the worker is starting".to_owned() });
        let [leave, drained, retire, settled, stop] = std::array::from_fn(|_| CancellationToken::new());
        let monitoring = bind(&config, &secured, &metrics, &is_ready).await?;
        let network: Arc<dyn Network> = Arc::new(Machine);
        let peers = Peers::new(network.clone(), secured.masters);
        let (status, status_receiver) = watch::channel(Arc::new(WorkerStatus::default()));
        let (link_events, link_receiver) = mpsc::channel(EVENT_QUEUE_CAPACITY);
        let (stats, stats_receiver) = mpsc::channel(STATS_QUEUE_CAPACITY);
        let (neighbours, neighbours_receiver) = watch::channel(Arc::default());
        let (last_seen, last_seen_receiver) = watch::channel(Arc::default());

        // A shutdown can begin before the event loop has adopted the running slots.
        let persisted = store.read_at_start()?;
        let (desired_slots, slots) = watch::channel(Arc::new(persisted.wanted));
        let drain = Drain { worker: name.clone(), readiness: is_ready, slots, timeout: config.drain_timeout };
        let prober = Prober::new(&network, secured.probes);
        let advertised = config.advertised(address);
        let masters = Masters::new(config.masters.iter().map(ToString::to_string).collect(), persisted.masters);
        let ticket = Ticket::default();
        let meter = Meter::new(store.clone(), status.subscribe(), metrics.clone());
        let token = TokenFile(config.token_file.clone());
        let link = Link {
            descriptions: Default::default(),
            name: name.clone(),
            masters,
            peers: peers.clone(),
            token: token.clone(),
            prober: prober.clone(),
            status: status_receiver,
            usage: meter.subscribe(),
            metrics: metrics.clone(),
            last_seen: last_seen_receiver,
            stats: stats_receiver,
            link_events,
            ticket: ticket.clone(),
            certificate: secured.certificate.clone(),
            drained: drained.clone(),
            retire: retire.clone(),
            settled: settled.clone(),
            was_connected: false,
        };
        let services = leader_services(&store, s3.clone(), ticket, secured.certificate.is_some());
        let parts = Parts {
            name: name.clone(),
            address: advertised.to_string(),
            reach: Reach { listen: config.listen.ip(), advertised: advertised.host().to_owned() },
            capacity: capacity(&config),
            clock: Arc::new(Machine),
            random: Arc::new(Machine),
            cells: Arc::new(Cells::new(name.clone(), peers.clone(), token.clone(), s3, store.cells())),
            packages: Packages::new(store.packages(), peers, name.clone(), token, user.is_some()),
            user,
            limits,
            limits_error,
            keys: Keys::of(store.keys(), secured.certificate.clone()),
            certificate: secured.certificate.clone(),
            store,
            metrics: metrics.clone(),
            readiness: readiness.clone(),
            status,
            neighbours,
            desired_slots,
            link_events: link_receiver,
            stats,
            leave: leave.clone(),
            drained,
            config,
        };
        let mut tasks = JoinSet::from_iter([watch_certificate(secured.certificate, metrics.clone(), stop.clone())]);
        tasks.spawn(serve_grpc(secured.server.clone(), incoming, services, metrics, stop.clone()));
        let monitored = monitoring.and_then(|bound| spawn_monitoring(&mut tasks, bound, secured.server, &stop));
        tasks.spawn(work(parts, link, meter, monitor_neighbours(prober, neighbours_receiver, last_seen), stop.clone()));
        let supervisor = tokio::spawn(supervise(tasks, stop.clone(), readiness));
        Ok(Self { address, monitoring: monitored, name, drain, leave, retire, settled, stop, supervisor })
    }

    /// Returns the address on which the worker answers liveness probes.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address that serves `/metrics`, if enabled.
    pub const fn monitoring(&self) -> Option<SocketAddr> {
        self.monitoring
    }

    /// Returns the worker's name.
    pub const fn name(&self) -> &WorkerName {
        &self.name
    }

    /// Watches the worker's readiness. The worker is ready while it is connected to a master.
    pub fn readiness(&self) -> watch::Receiver<Readiness> {
        self.drain.readiness.clone()
    }

    /// Waits until the worker has connected to a master or has failed.
    pub async fn ready(&self) {
        let decided = |readiness: &Readiness| !matches!(readiness, Readiness::NotReady { .. });
        // The channel closes when the worker stops.
        let _ = self.readiness().wait_for(decided).await;
    }

    /// Drains the worker: asks the leader to migrate its work and keyed state to other workers, as far as they have
    /// capacity. Returns within `drain_timeout`.
    pub async fn retire(&self) {
        self.retire.cancel();
        self.stop.run_until_cancelled(self.drain.clone().wait(self.settled.cancelled())).await;
    }

    /// Returns `true` if stopping the worker now would lose keyed state that has no checkpoints.
    pub fn has_unsaved_state(&self) -> bool {
        self.drain.unsaved().is_some()
    }

    /// Shuts down gracefully: drains the slots, notifies the masters and stops.
    ///
    /// # Errors
    /// Fails if the worker had already failed, or if the shutdown lost keyed state that has no checkpoints.
    pub async fn leave(self) -> Result<(), WorkerError> {
        let unsaved = self.drain.unsaved();

        self.leave.cancel();
        self.ended().await?;

        unsaved.map_or(Ok(()), |topologies| Err(WorkerError::NotMigrated(topologies)))
    }

    /// Waits until the worker stops on its own, which happens only if it fails.
    pub async fn over(&self) {
        self.stop.cancelled().await;
    }

    /// Waits until all of the worker's tasks have finished.
    ///
    /// # Errors
    /// Returns the error if the worker failed.
    pub async fn ended(self) -> Result<(), WorkerError> {
        let ended = self.supervisor.await;
        ended.unwrap_or_else(|error| Err(WorkerError::Part { part: "the supervisor", panicked: error.is_panic() }))
    }
}

/// Reloads the certificate and exports its expiry until the worker stops.
async fn watch_certificate(
    certificate: Option<DaemonCertificate>,
    metrics: Metrics,
    stop: CancellationToken,
) -> Result<(), WorkerError> {
    if let Some(certificate) = certificate {
        let watching = certificate.watch(Arc::new(Machine), move |expiry| {
            for (kind, seconds) in expiry.series() {
                metrics.certificate_expiry.get_or_create(&Kind { kind }).set(seconds);
            }
        });
        stop.run_until_cancelled(watching).await;
    }
    stop.cancelled().await;
    Ok(())
}

/// Runs the event loop, the link, the measurements and the neighbour probes until the worker shuts down.
async fn work(
    parts: Parts,
    link: Link,
    meter: Meter,
    probes: impl Future<Output = ()> + Send + 'static,
    stop: CancellationToken,
) -> Result<(), WorkerError> {
    let Some(daemon) = Daemon::begin(parts).await? else {
        stop.cancel();
        return Ok(());
    };
    let mut link = JoinSet::from_iter([link.run()]);
    let _probes = JoinSet::from_iter([probes]);
    let _meter = JoinSet::from_iter([meter.run()]);
    let done = daemon.run().await;
    // Let the link deliver its goodbye message.
    link.join_next().await;
    stop.cancel();
    done
}

/// Waits for all tasks. The first failure stops the others.
async fn supervise(
    mut tasks: JoinSet<Result<(), WorkerError>>,
    stop: CancellationToken,
    readiness: watch::Sender<Readiness>,
) -> Result<(), WorkerError> {
    let mut outcome = Ok(());
    while let Some(ended) = tasks.join_next().await {
        let failed = match ended {
            Ok(Ok(())) if stop.is_cancelled() => None,
            Ok(Err(error)) => Some(error),
            Ok(Ok(())) => Some(WorkerError::Part { part: "a worker task", panicked: false }),
            Err(error) => Some(WorkerError::Part { part: "a worker task", panicked: error.is_panic() }),
        };
        if let (Some(error), Ok(())) = (failed, &outcome) {
            tracing::error!(code = %error.code(), "{}; next: {}", chain(&error), error.next_step());
            readiness.send_replace(Readiness::Failed { reason: chain(&error) });
            outcome = Err(error);
        }
        stop.cancel();
    }
    outcome
}

/// Resolves the user that slots run as, if one is configured.
fn slot_user(config: &WorkerConfig) -> Result<Option<SlotUser>, WorkerError> {
    let user = config.slots.run_as.as_deref().map(SlotUser::find).transpose();
    let user = user.map_err(|error| WorkerError::InvalidUser(error.to_string()))?;
    if user.is_none() && config.tls_files().is_some() {
        tracing::warn!("slots run as the worker's user and can read its key; set `slots.run_as` to prevent this");
    }
    Ok(user)
}

/// The request size limit. Requests contain only a few names or URLs.
const MAX_REQUEST_BYTES: usize = 16 << 10;

/// Creates the services that only the leader may call.
fn leader_services(store: &Arc<Store>, s3: Arc<dyn S3>, ticket: Ticket, tls: bool) -> (Logs, LiveRelay, ProbeService) {
    let logs = Logs::new(store.clone(), ticket.clone(), tls);
    (logs, LiveRelay::new(store.clone(), ticket.clone(), tls), ProbeService { s3, ticket, tls })
}

/// Answers liveness probes, and serves logs, taps and views to the leader.
async fn serve_grpc(
    server: Server,
    incoming: Incoming,
    (logs, live, bucket): (Logs, LiveRelay, ProbeService),
    metrics: Metrics,
    stop: CancellationToken,
) -> Result<(), WorkerError> {
    let (health, service) = tonic_health::server::health_reporter();
    health.set_service_status("", tonic_health::ServingStatus::Serving).await;
    let served = squall_proto::Services::Only(&[
        squall_proto::internal::slot_logs_server::SERVICE_NAME,
        squall_proto::internal::slot_live_server::SERVICE_NAME,
        squall_proto::internal::bucket_probe_server::SERVICE_NAME,
    ]);
    let reflection = squall_proto::reflection(squall_proto::SLOT_DESCRIPTORS, served);
    let refused = metrics.refused.get_or_create(&Kind { kind: "api" }).clone();
    let incoming = accept_connections(server, incoming, move || {
        refused.inc();
    });
    let serving = tonic::transport::Server::builder()
        .add_service(service)
        .add_service(reflection.0)
        .add_service(reflection.1)
        .add_service(SlotLogsServer::new(logs).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(SlotLiveServer::new(live).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(BucketProbeServer::new(bucket).max_decoding_message_size(MAX_REQUEST_BYTES))
        .serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned());
    let late = async {
        stop.cancelled().await;
        tokio::time::sleep(SHUTDOWN_GRACE).await;
    };
    tokio::select! {
        served = serving => served.map_err(|_| WorkerError::Part { part: "the probe server", panicked: false }),
        () = late => Ok(()),
    }
}

/// Binds the worker's gRPC address.
async fn listen(address: SocketAddr) -> Result<(SocketAddr, Incoming), WorkerError> {
    Machine.bind(address).await.map_err(|source| WorkerError::Listen { address, source: Arc::new(source) })
}

async fn bind(
    config: &WorkerConfig,
    secured: &Secured,
    metrics: &Metrics,
    readiness: &watch::Receiver<Readiness>,
) -> Result<Option<(tokio::net::TcpListener, Monitoring)>, WorkerError> {
    let Some(address) = config.http.listen else { return Ok(None) };
    let listener = http::bind(address).await.map_err(|error| WorkerError::Monitoring(Arc::new(error)))?;
    let (text, tls) = (metrics.clone(), secured.certificate.is_some());
    let refused = metrics.refused.get_or_create(&Kind { kind: "monitoring" }).clone();
    let monitoring = Monitoring {
        metrics: Arc::new(move || text.text()),
        refused: Arc::new(move || {
            refused.inc();
        }),
        readiness: readiness.clone(),
        guard: Arc::new(move |_, peer| authorize(tls, peer)),
        app: None,
    };
    Ok(Some((listener, monitoring)))
}

/// Serves the monitoring endpoints until the worker stops, and returns their address.
fn spawn_monitoring(
    tasks: &mut JoinSet<Result<(), WorkerError>>,
    bound: (tokio::net::TcpListener, Monitoring),
    server: Server,
    stop: &CancellationToken,
) -> Option<SocketAddr> {
    let (listener, monitoring) = bound;
    let address = listener.local_addr().ok();

    tasks.spawn(http::serve(listener, server, monitoring, stop.clone().cancelled_owned()).map(Ok));
    address
}

/// Authorizes a monitoring request. Only masters know the tokens, so with TLS any certificate of the cluster is
/// accepted.
fn authorize(tls: bool, peer: &Peer) -> Result<(), Denied> {
    if !tls || matches!(peer.identity, Ok(Some(_))) {
        return Ok(());
    }
    let code = codes::NO_CREDENTIALS;
    let text = format!("{code}: this worker requires a client certificate\npass --cert and --key\n");
    Err(Denied { unknown: true, text })
}

/// Sets up the slots' cgroups, or returns the reason why the configured limits cannot be enforced.
fn limits(config: &WorkerConfig) -> (Option<Cgroups>, Option<String>) {
    let wanted = Limits { cpu_percent: config.slots.cpu_percent, memory: config.slots.memory };
    match Cgroups::open(wanted) {
        Ok(groups) => {
            if groups.is_some() {
                tracing::info!("enforcing slot CPU and memory limits with cgroups");
            }
            (groups, None)
        }
        Err(error) => {
            let why = chain(&error);
            tracing::warn!(code = %codes::LIMITS_NOT_KEPT, "cannot enforce slot CPU and memory limits: {why}");
            (None, Some(why))
        }
    }
}

/// Returns the resources that the worker offers for scheduling.
fn capacity(config: &WorkerConfig) -> v1::Resources {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let cpu_percent = config.capacity.cpu_percent.unwrap_or_else(|| u32::try_from(cores * 100).unwrap_or(u32::MAX));
    let memory_mib = config.capacity.memory.map_or_else(memory_mib, |size| size.get() >> 20);
    v1::Resources { cpu_percent, memory_mib }
}

/// Returns the machine's memory, capped by the cgroup limit. Uses a guess if the machine's memory is unknown.
fn memory_mib() -> u64 {
    const GUESS: u64 = 4_096;
    let machine = proc_bytes("/proc/meminfo".as_ref(), "MemTotal:").map_or(GUESS, |bytes| bytes >> 20);
    memory_limit().map_or(machine, |bytes| machine.min(bytes >> 20))
}
