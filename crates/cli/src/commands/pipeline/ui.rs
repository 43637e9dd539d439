//! `--ui`: serves the dashboard and its query editor for the topologies that run in this process.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Once};

use futures_util::stream::BoxStream;
use parking_lot::{Mutex, MutexGuard};
use squall::{Cause, Monitor, Outcome, Program};
use squall_daemon::RunToken;
use squall_dashboard::{Backend, Dashboard, Grpc, LocalRun, Site};
use squall_host::LiveSlot;
use squall_pipeline::{ComponentOutline, Outline, Session};
use squall_proto::v1;
use tokio::runtime::Runtime;
use tonic::Status;

use super::editor::Editor;
use crate::client::{now, on_runtime};
use crate::commands::results::run_token;
use crate::error::{CliError, PipelineError};
use crate::output::write_stderr;
use crate::shutdown::Stop;

/// The port that is tried first if none is given.
const DEFAULT_PORT: u16 = 7480;

/// A running dashboard. Dropping it stops the server.
pub(super) struct Ui {
    run: Arc<Run>,
    editor: Arc<Editor>,
    address: SocketAddr,
    /// The secret that the query editor requires.
    token: String,
    announced: Once,
    _server: Runtime,
}

/// The latest topology, as the dashboard sees it.
#[derive(Default)]
struct Run {
    topology: Mutex<v1::Topology>,
    slot: LiveSlot,
    results: Mutex<Option<Grpc>>,
}

impl Run {
    fn lock(&self) -> MutexGuard<'_, v1::Topology> {
        self.topology.lock()
    }
}

impl Ui {
    /// Starts the server. It listens only on loopback, where the kernel tells this user from others.
    pub fn start(port: Option<u16>) -> Result<Self, CliError> {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let listener = match port {
            Some(port) => bind(port).map_err(|source| PipelineError::UiPort { port, source })?,
            None => bind(DEFAULT_PORT).or_else(|_| bind(0)).map_err(failed)?,
        };
        let address = listener.local_addr().map_err(failed)?;
        let mut secret = [0; 16];
        getrandom::fill(&mut secret).map_err(|error| failed(error.into()))?;
        let token = format!("{:032x}", u128::from_le_bytes(secret));
        let (run, editor) = (Arc::new(Run::default()), Arc::new(Editor::default()));
        let dashboard = Dashboard::new(Backend::Local(run.clone()), Site { port: address.port(), ..Site::default() });
        let server =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let listener = server.block_on(async { tokio::net::TcpListener::from_std(listener) }).map_err(failed)?;
        let (queries, required) = (editor.clone(), token.clone());
        server.spawn(async move {
            if let Err(error) = dashboard.serve(listener, queries, &required).await {
                write_stderr(&format!("warning: the dashboard stopped: {error}\n"));
            }
        });
        Ok(Self { run, editor, address, token, announced: Once::new(), _server: server })
    }

    /// Prints the URL of a page, unless one has been printed. The token is in the URL's fragment, which browsers never
    /// send to a server.
    pub fn announce(&self, page: &str) {
        let Self { address, token, .. } = self;
        self.announced.call_once(|| write_stderr(&format!("dashboard: http://{address}/#/{page}?token={token}\n")));
    }

    /// Sets the names that the editor's queries can read, and its first query.
    pub fn set_queries(&self, session: Session, query: &str) {
        self.editor.set(session, query);
    }

    /// Replaces the topology with the next version, and announces its page.
    pub fn set_topology(&self, program: &Program, guarantees: Vec<v1::SinkGuarantee>) {
        let mut topology = v1::Topology { guarantees, ..describe(program) };
        let mut current = self.run.lock();
        if let Some((summary, previous)) = topology.summary.as_mut().zip(current.summary.as_ref()) {
            summary.version = previous.version + 1;
        }
        *current = topology;
        drop(current);
        let has_views = squall_proto::live::view_components(program.topology()).next().is_some();
        let (name, page) = (&program.topology().topology().name, if has_views { "/views" } else { "" });
        self.announce(&format!("topologies/{name}{page}"));
    }

    /// Sets the service of the run's results.
    pub fn set_results(&self, service: Option<Grpc>) {
        *self.run.results.lock() = service;
    }

    /// Shows the slot that has started.
    pub fn show(&self, monitor: Monitor) {
        self.run.slot.set(monitor);
    }

    /// Marks the topology as finished if it has processed all its input, and otherwise as inactive.
    pub fn finish(&self, outcome: Option<&Outcome>) {
        let is_finished = outcome.is_some_and(|it| it.cause == Cause::Finished && it.is_success());
        let state = if is_finished { v1::TopologyState::Finished } else { v1::TopologyState::Inactive };
        self.run.lock().summary.iter_mut().for_each(|summary| summary.state = state.into());
    }

    /// Keeps the results of a finished run on display until Ctrl-C.
    pub fn linger(&self) -> Result<(), CliError> {
        on_runtime(async {
            let mut stop = Stop::new(false)?;
            write_stderr("the input has ended; the dashboard stays open until Ctrl-C\n");
            stop.requested().await;
            Ok(std::process::ExitCode::SUCCESS)
        })
        .map(drop)
    }
}

/// Returns the guarantee of each sink in a local run. Without a state folder, every sink is best effort.
pub(super) fn guarantees(outline: &Outline, has_state: bool) -> Vec<v1::SinkGuarantee> {
    let guarantee = |it: &ComponentOutline| {
        let stated = it.guarantee.as_ref()?;
        let (level, reasons) = match has_state {
            true => (stated.level, stated.reasons.clone()),
            false => {
                ("best effort", vec!["this run has no --state, so it saves no checkpoints or positions".to_owned()])
            }
        };
        Some(v1::SinkGuarantee { sink: it.name.clone(), level: level.to_owned(), reasons })
    };
    outline.components.iter().filter_map(guarantee).collect()
}

fn failed(source: io::Error) -> CliError {
    CliError::System { what: "start the dashboard", source }
}

fn describe(program: &Program) -> v1::Topology {
    let checked = program.topology();
    let executors = checked.components().iter().map(|component| component.parallelism).sum();
    let summary = v1::TopologySummary {
        name: checked.topology().name.to_string(),
        state: v1::TopologyState::Active.into(),
        version: 1,
        components: u32::try_from(checked.components().len()).unwrap_or(u32::MAX),
        executors,
        placed: executors,
        tasks: checked.task_count().into(),
        submitted_at_ms: now().get(),
        ..v1::TopologySummary::default()
    };
    v1::Topology { summary: Some(summary), description: checked.describe().to_string(), ..v1::Topology::default() }
}

impl LocalRun for Run {
    fn topology(&self) -> v1::Topology {
        self.lock().clone()
    }

    fn stats(&self) -> Option<v1::SlotStats> {
        self.slot.stats()
    }

    fn tap(&self, request: &v1::TapRequest) -> Result<BoxStream<'static, v1::TapBatch>, Status> {
        self.slot.open_tap(request)
    }

    fn views(&self, topology: &str) -> Result<BoxStream<'static, v1::ViewUpdate>, Status> {
        self.slot.open_views(topology)
    }

    fn results(&self) -> Option<Grpc> {
        self.results.lock().clone()
    }

    fn token(&self) -> RunToken {
        run_token()
    }
}
