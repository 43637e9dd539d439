//! Starts, supervises and stops a master's listeners and tasks.

mod gauges;
#[cfg(feature = "simulation")]
mod inspect;
mod lifecycle;
mod monitoring;
mod result_server;
mod run;
mod serve;
mod store;
mod upgrade;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use squall_types::cluster::{MasterName, RaftId};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use tonic_health::ServingStatus;

use crate::api::middleware::{Limits, Middleware, Security};
use crate::bootstrap::{FormationService, LocalMaster};
use crate::certs::{Client, DaemonCertificate, Server};
use crate::config::{MasterConfig, Workers};
use crate::core::{Core, Leader};
use crate::env::Env;
use crate::error::{NodeError, chain};
use crate::http::Readiness;
use crate::metrics::{Kind, Metrics};
use crate::stores::blobs::BlobStore;
use lifecycle::Lifecycle;
pub(crate) use lifecycle::blobs as open_packages;
pub use run::run;
use squall_control::leader::Settings;
use squall_daemon::{Peers, Prober};

/// The time that a master has to transfer leadership and stop its log.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A running master.
pub struct Node {
    address: SocketAddr,
    ports: Ports,
    name: MasterName,
    formed: Arc<OnceLock<Arc<Core>>>,
    readiness: watch::Receiver<Readiness>,
    stop: CancellationToken,
    supervisor: JoinHandle<Result<(), NodeError>>,
}

/// The addresses that the configuration can disable.
struct Ports {
    monitoring: Option<SocketAddr>,
    dashboard: Option<String>,
    postgres: Option<SocketAddr>,
}

/// A master's TLS configuration.
#[derive(Clone)]
pub struct Secured {
    server: Server,
    client: Client,
    probes: Client,
    certificate: Option<DaemonCertificate>,
}

impl Secured {
    /// Returns a configuration without TLS.
    pub const fn plain() -> Self {
        Self { server: Server::plain(), client: Client::plain(), probes: Client::plain(), certificate: None }
    }

    /// Returns the configuration for calls to other masters.
    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns the certificate, if TLS is used.
    pub fn certificate(&self) -> Option<DaemonCertificate> {
        self.certificate.clone()
    }
}

impl Node {
    /// Starts a master. It finds or forms its cluster in the background, and then serves calls.
    ///
    /// # Errors
    /// Fails if it cannot listen, if the data on its disk is invalid, or if its cluster is too old to upgrade.
    pub async fn start(config: MasterConfig, secured: Secured, env: Env) -> Result<Self, NodeError> {
        let listening = env.network.bind(config.listen).await;
        let (address, incoming) =
            listening.map_err(|source| NodeError::Listen { address: config.listen, source: Arc::new(source) })?;
        let blobs = lifecycle::blobs(&config, &env).await?;
        let (store, local) = open_log(&config, address, &blobs, &secured, &env).await?;
        let name = local.name.clone();
        let metrics = Metrics::new(env!("CARGO_PKG_VERSION"));
        let (readiness, is_ready) = watch::channel(Readiness::NotReady { reason: "still starting".to_owned() });
        let (offers, offered) = mpsc::channel(8);
        let formed = Arc::new(OnceLock::new());
        let stop = CancellationToken::new();
        let security = Security { tls: secured.certificate.is_some(), tokens: config.wants_tokens() };
        let server = secured.server.clone().checking_users(config.checks_users());
        let monitoring = monitoring::HttpServer {
            server: server.clone(),
            metrics: metrics.clone(),
            readiness: is_ready.clone(),
            formed: formed.clone(),
            tokens: security.tokens,
        };
        let message = usize::try_from(config.limits.message.get()).unwrap_or(usize::MAX);
        let limits = Limits { in_flight: config.limits.in_flight as usize, message };
        let middleware = Arc::new(Middleware::new(is_ready.clone(), security, limits, metrics.clone()));
        let mut monitoring = monitoring.bind(config.http.listen).await?;
        let dashboard = monitoring.as_mut().map(|bound| bound.add_dashboard(&config, security.tls, &middleware));
        let results = result_server::Launcher::bind(&config)?;
        let postgres = results.address();
        let supported = config.supported();
        let (health, health_service) = tonic_health::server::health_reporter();
        health.set_service_status("", ServingStatus::NotServing).await;
        let served = serve::GrpcServer {
            server,
            middleware: middleware.clone(),
            formation: FormationService { local: local.clone(), supported, offers, formed: formed.clone() },
            metrics: metrics.clone(),
            streams: config.limits.streams,
            message,
            stop: stop.clone(),
        };
        let mut tasks = JoinSet::new();
        if let Some(certificate) = secured.certificate.clone() {
            tasks.spawn(watch_certificate(certificate, env.clone(), metrics.clone(), stop.clone()));
        }
        let Workers { heartbeat, dead_after, .. } = config.workers;
        let lifecycle = Lifecycle {
            local,
            store,
            peers: Peers::new(env.network.clone(), secured.client),
            prober: Prober::new(&env.network, secured.probes.clone()),
            workers: Peers::new(env.network.clone(), secured.probes),
            env,
            blobs,
            certificate: secured.certificate,
            settings_role: config.tokens.settings_role(),
            authority: config.authority_files(),
            data_dir: config.data_dir.clone(),
            checkpoint_limits: (&config.limits).into(),
            keep_killed: config.keep_killed,
            metrics,
            supported,
            settings: Settings { heartbeat, dead_after, supported },
            middleware,
            results,
            formed: formed.clone(),
            readiness: readiness.clone(),
            offered,
            message,
            health,
            stop: stop.clone(),
        };
        tasks.spawn(served.run(incoming, health_service));
        tasks.spawn(lifecycle.run());
        let ports = Ports { monitoring: monitoring.as_ref().map(monitoring::Bound::address), dashboard, postgres };
        if let Some(monitoring) = monitoring {
            tasks.spawn(monitoring.run(stop.clone()));
        }
        let supervisor = tokio::spawn(supervise(tasks, stop.clone(), readiness));
        Ok(Self { address, ports, name, formed, readiness: is_ready, stop, supervisor })
    }

    /// Returns the gRPC address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the HTTP address, unless that port is disabled.
    pub fn monitoring(&self) -> Option<SocketAddr> {
        self.ports.monitoring
    }

    /// Returns the dashboard's URL, unless the HTTP port is disabled.
    pub fn dashboard(&self) -> Option<&str> {
        self.ports.dashboard.as_deref()
    }

    /// Returns the address that serves results over PostgreSQL's protocol, unless that port is disabled.
    pub fn postgres(&self) -> Option<SocketAddr> {
        self.ports.postgres
    }

    /// Returns the master's name.
    pub fn name(&self) -> &MasterName {
        &self.name
    }

    /// Returns a watch of the master's readiness.
    pub fn readiness(&self) -> watch::Receiver<Readiness> {
        self.readiness.clone()
    }

    /// Waits until the master has a cluster with a leader, or has failed.
    pub async fn ready(&self) {
        let decided = |readiness: &Readiness| !matches!(readiness, Readiness::NotReady { .. });
        // The channel closes when the master stops, which also ends the wait.
        let _ = self.readiness().wait_for(decided).await;
    }

    /// Returns `true` if this master is the leader.
    pub fn leads(&self) -> bool {
        self.formed.get().is_some_and(|core| *core.leader.borrow() == Leader::Here)
    }

    /// Stops the master at once, as a crash would, without transferring leadership.
    pub async fn kill(self) {
        self.supervisor.abort();
        if let Some(core) = self.formed.get() {
            core.log.clone().halt().await;
        }
        // The result only reports that the task was cancelled.
        let _ = self.supervisor.await;
    }

    /// Transfers leadership if this master has it, and stops within 2 s.
    ///
    /// # Errors
    /// Returns the master's error if it had already failed.
    pub async fn shutdown(self) -> Result<(), NodeError> {
        if let Some(core) = self.formed.get() {
            let handed_over = core.log.clone().shutdown();
            match tokio::time::timeout(SHUTDOWN_TIMEOUT, handed_over).await {
                Ok(Some(next)) => tracing::info!("transferred leadership to {}", name_of(core, next)),
                Ok(None) => {}
                Err(_) => tracing::warn!("timed out stopping the Raft log"),
            }
        }
        self.stop.cancel();
        self.ended().await
    }

    /// Waits until the master begins to stop, which it does by itself only if it fails.
    pub async fn over(&self) {
        self.stop.cancelled().await;
    }

    /// Waits until the master has stopped.
    ///
    /// # Errors
    /// Returns the master's error if it failed.
    pub async fn ended(self) -> Result<(), NodeError> {
        self.supervisor.await.unwrap_or_else(|error| Err(NodeError::part("the supervisor", Err(error))))
    }
}

/// Reloads the certificate and exports its expiry until the master stops.
async fn watch_certificate(
    certificate: DaemonCertificate,
    env: Env,
    metrics: Metrics,
    stop: CancellationToken,
) -> Result<(), NodeError> {
    let watching = certificate.watch(env.clock, move |expiry| {
        for (kind, seconds) in expiry.series() {
            metrics.certificate_expiry.get_or_create(&Kind { kind }).set(seconds);
        }
    });
    stop.run_until_cancelled(watching).await;
    Ok(())
}

fn name_of(core: &Core, master: RaftId) -> String {
    core.read().members().get(&master).map_or_else(|| master.to_string(), |it| it.membership.name.to_string())
}

/// Opens the Raft log, and checks that this release can take it over.
async fn open_log(
    config: &MasterConfig,
    address: SocketAddr,
    blobs: &BlobStore,
    secured: &Secured,
    env: &Env,
) -> Result<(store::Store, Arc<LocalMaster>), NodeError> {
    let (store, name) = store::Store::open(config, config.called(address), env)?;
    let local = own_identity(config, address, &name, store.id());

    if let Some(state) = store.state() {
        upgrade::check(&state, blobs, &local, &Peers::new(env.network.clone(), secured.client())).await?;
    }
    Ok((store, Arc::new(local)))
}

fn own_identity(config: &MasterConfig, address: SocketAddr, name: &MasterName, id: RaftId) -> LocalMaster {
    let advertised = config.advertised(address).to_string();
    let listed: Vec<_> = config.masters.iter().map(ToString::to_string).collect();
    let listed = if listed.is_empty() { vec![advertised.clone()] } else { listed };
    LocalMaster { id, name: name.clone(), listed, address: advertised }
}

/// Waits for all tasks. The first that ends stops the others, and the first failure is returned.
async fn supervise(
    mut tasks: JoinSet<Result<(), NodeError>>,
    stop: CancellationToken,
    readiness: watch::Sender<Readiness>,
) -> Result<(), NodeError> {
    let mut outcome = Ok(());
    while let Some(ended) = tasks.join_next().await {
        let failed = match ended {
            Ok(Ok(())) if stop.is_cancelled() => None,
            Ok(Err(error)) => Some(error),
            Ok(Ok(())) => Some(NodeError::part("a master task", Ok(()))),
            Err(error) => Some(NodeError::part("a master task", Err(error))),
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
