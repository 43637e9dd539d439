//! Starts the master's result server once it is needed, and starts it again whenever it ends or hangs.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use squall_proto::internal::result_feed_client::ResultFeedClient;
use squall_proto::internal::result_feed_server::ResultFeedServer;
use squall_proto::internal::{ConditionsRequest, PipelineCondition};
use squall_proto::v1::ListResultsRequest;
use squall_proto::v1::results_client::ResultsClient;
use squall_types::codes;
use tokio::net::{TcpStream, UnixListener};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::UnixListenerStream;

use crate::api::services::conditions;
use crate::api::services::result_feed::FeedService;
use crate::config::{LogFormat, LogLevel, MasterConfig};
use crate::core::{Core, Leader};
use crate::error::NodeError;
use crate::health::issues::amber;
use crate::pipelines::compiler::own_binary;
use crate::results::{ARGUMENT, ChildSettings, FEED_SOCKET, SERVER_SOCKET, declared_results};

/// The shortest time between two searches for a result.
const SEARCH_EVERY: Duration = Duration::from_millis(200);
/// The interval at which the server's memory is measured, and the leader is asked for the pipelines' health.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A server that has run for this long has recovered from its predecessor's failure.
const RECOVERED_AFTER: Duration = Duration::from_secs(30);
/// The pause before the next start, after a server that has not recovered.
const RESTART_PAUSE: Duration = Duration::from_secs(2);
/// The time for a server to answer a call. It exceeds the time for which a server without a quorum holds one back.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// A server is replaced after it has missed this many calls in a row. A pause of the whole machine costs only one.
const MAX_MISSED_CALLS: u32 = 3;
/// The bytes of each stream from the server that this process buffers for a slow client.
const STREAM_WINDOW: u32 = 64 << 10;
/// The longest folder in which the paths of sockets fit.
const MAX_SOCKET_FOLDER_BYTES: usize = 88;

/// The part of a server that exists from the master's start.
pub(super) struct Launcher {
    /// The master owns the port, so that it stays open between two servers and needs none before the first client.
    listener: Option<TcpListener>,
    settings: ChildSettings,
    pub requires_tokens: bool,
}

impl Launcher {
    pub fn bind(config: &MasterConfig) -> Result<Self, NodeError> {
        let results = &config.results;
        let bind = |address| {
            TcpListener::bind(address).map_err(|source| NodeError::ResultsPort { address, source: Arc::new(source) })
        };
        let listener = results.listen.map(bind).transpose()?;

        let folder = config.data_dir.join("results");
        let settings = ChildSettings {
            sockets: folder.clone(),
            folder,
            has_listener: listener.is_some(),
            checks_users: config.checks_users(),
            tls: config.tls_files().map(|files| [files.cert, files.key, files.ca]),
            logs_json: config.log.format == LogFormat::Json,
            logs_debug: matches!(config.log.level, LogLevel::Debug | LogLevel::Trace),
            memory: results.memory.get(),
            disk: results.disk.get(),
            query_time: results.query_time,
            query_rows: results.query_rows,
            queries: results.queries,
        };
        Ok(Self { listener, settings, requires_tokens: config.wants_tokens() })
    }

    pub fn address(&self) -> Option<SocketAddr> {
        self.listener.as_ref()?.local_addr().ok()
    }

    /// Runs until it is dropped, which kills the server.
    pub async fn run(self, core: Arc<Core>) {
        self.needed(&core).await;
        tokio::join!(self.keep_running(&core), follow_conditions(&core));
    }

    /// Waits until a pipeline has a result, or a client connects or asks for the rows of a source.
    async fn needed(&self, core: &Core) {
        let has_result = async {
            let mut applied = core.shared.applied();
            while core.read().topologies().values().all(|topology| declared_results(topology).is_empty()) {
                sleep(SEARCH_EVERY).await;
                if applied.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };

        let port = self.listener.as_ref().and_then(|listener| watch_port(listener).ok());
        tokio::select! {
            biased;
            () = has_result => {}
            () = core.results.wanted.notified() => {}
            Some(_) = OptionFuture::from(port.as_ref().map(TcpStream::readable)) => {}
        }
    }

    async fn keep_running(&self, core: &Arc<Core>) {
        loop {
            let started = Instant::now();
            let cause = self.run_once(core).await.unwrap_or_else(|error| format!("it cannot start: {error}"));
            core.results.channel.send_replace(None);
            core.results.set_issues(Vec::new());

            let cause = format!("the result server has ended: {cause}");
            let next_step = "it starts again by itself; if this repeats, read the master's log";
            let issue = amber(format!("master {}", core.local.name), codes::RESULT_SERVER_FAILED, cause, next_step);

            let previous = core.results.failure.lock().replace(issue.clone());
            if previous.as_ref() != Some(&issue) {
                tracing::warn!(code = %issue.code, "{}; next: {next_step}", issue.cause);
            }
            if previous.is_some() && started.elapsed() < RECOVERED_AFTER {
                sleep(RESTART_PAUSE).await;
            }
        }
    }

    /// Runs one server, and returns the reason why it has ended.
    async fn run_once(&self, core: &Arc<Core>) -> io::Result<String> {
        let folder = std::path::absolute(&self.settings.folder)?;
        // The folder is missing at the first start.
        let _ = tokio::fs::remove_dir_all(&folder).await;
        tokio::fs::DirBuilder::new().mode(0o700).create(&folder).await?;

        let is_short = folder.as_os_str().len() <= MAX_SOCKET_FOLDER_BYTES;
        let temporary = if is_short { None } else { Some(private_folder()?) };
        let sockets = temporary.as_ref().map_or(folder.as_path(), tempfile::TempDir::path).to_owned();

        let incoming = UnixListenerStream::new(UnixListener::bind(sockets.join(FEED_SOCKET))?);
        let own_server = Some(squall_daemon::unix_channel(sockets.join(SERVER_SOCKET), STREAM_WINDOW));
        let feed = FeedService { core: Arc::clone(core), requires_tokens: self.requires_tokens, own_server };
        let feed = tonic::transport::Server::builder()
            .max_frame_size(squall_proto::FRAME_BYTES)
            .serve_with_incoming(ResultFeedServer::new(feed), incoming);

        let mut child = self.spawn(folder, &sockets)?;
        let pid = child.id().unwrap_or_default();
        let started = Instant::now();
        let exceeds_memory = async {
            while squall_daemon::private_memory(pid).is_none_or(|bytes| bytes <= self.settings.memory) {
                sleep(CHECK_EVERY).await;
                if started.elapsed() >= RECOVERED_AFTER {
                    *core.results.failure.lock() = None;
                }
            }
        };

        tokio::select! {
            status = child.wait() => Ok(status?.to_string()),
            () = exceeds_memory => Ok(format!("it needed more than `results.memory`, which is {} MiB", self.settings.memory >> 20)),
            () = stops_answering(sockets.join(SERVER_SOCKET)) => Ok("it did not answer".to_owned()),
            served = feed => Err(served.map_or_else(io::Error::other, |()| io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn spawn(&self, folder: PathBuf, sockets: &Path) -> io::Result<tokio::process::Child> {
        let settings = ChildSettings { folder, sockets: sockets.to_owned(), ..self.settings.clone() };
        let program = own_binary().map_err(|fault| io::Error::other(fault.failure().cause.clone()))?;
        let stdin = match &self.listener {
            Some(listener) => OwnedFd::from(listener.try_clone()?).into(),
            None => Stdio::null(),
        };

        let mut command = tokio::process::Command::new(program);
        command.arg0("squall").arg(ARGUMENT).arg(serde_json::to_string(&settings)?).env_clear();
        // The limit applies to resident memory, so the allocator must not keep the buffers of a large download.
        command.env("MIMALLOC_PURGE_DELAY", "0");
        // In its own group, the server does not get the Ctrl-C that is meant for the master.
        command.stdin(stdin).stdout(Stdio::null()).process_group(0).kill_on_drop(true).spawn()
    }
}

/// Waits until a server that still exists no longer answers. An error counts as an answer.
async fn stops_answering(socket: PathBuf) {
    let mut server = ResultsClient::new(squall_daemon::unix_channel(socket, STREAM_WINDOW));
    let mut missed = 0;

    while missed < MAX_MISSED_CALLS {
        if timeout(ANSWER_WITHIN, server.list(ListResultsRequest::default())).await.is_ok() {
            missed = 0;
            sleep(CHECK_EVERY).await;
        } else {
            missed += 1;
        }
    }
}

/// Returns a socket that becomes readable when a client connects. Unlike a listener, it leaves the client waiting.
fn watch_port(listener: &TcpListener) -> io::Result<TcpStream> {
    listener.set_nonblocking(true)?;
    TcpStream::from_std(OwnedFd::from(listener.try_clone()?).into())
}

fn private_folder() -> io::Result<tempfile::TempDir> {
    use std::os::unix::fs::PermissionsExt as _;
    tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o700)).tempdir()
}

async fn follow_conditions(core: &Core) {
    loop {
        let current = timeout(2 * CHECK_EVERY, ask_leader(core)).await.ok().flatten().unwrap_or_default();
        core.results.conditions.send_if_modified(|known| std::mem::replace(known, current.clone()) != current);
        sleep(CHECK_EVERY).await;
    }
}

/// Asks the leader for the condition of each topology, and passes on the server's reports of damage.
async fn ask_leader(core: &Core) -> Option<HashMap<String, PipelineCondition>> {
    let leader = core.leader.borrow().clone();
    let Leader::Remote { address, .. } = leader else { return conditions::judge(core).await.ok() };

    let request = ConditionsRequest { damaged: core.suspects.take() };
    let response = ResultFeedClient::new(core.peers.channel(&address)).conditions(request).await.ok()?;
    Some(response.into_inner().conditions)
}
