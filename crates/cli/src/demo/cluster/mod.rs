//! Runs the demo on a cluster: submits the topology, displays its metrics, then kills it.

mod folder;
mod incarnations;
mod metrics;
mod temporary;
mod watch;

use std::cell::Cell;
use std::io::{ErrorKind, stdout};
use std::process::ExitCode;
use std::time::Duration;

use squall_demo::{NAME, Posts, Settings, check_input, is_piped, trending};
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::topologies_client::TopologiesClient;

use self::temporary::TemporaryCluster;
use self::watch::Watch;
use super::args::Args;
use super::display::Display;
use crate::client::package::{Package, remove_chained_flags};
use crate::client::wait::{self, WaitArgs};
use crate::client::{self, Client, Session, upload};
use crate::error::{CliError, DemoError};
use crate::shutdown::Stop;

/// How long the executors may take to be placed.
const PLACED: Duration = Duration::from_secs(30);

/// Runs the demo on the configured cluster, or else on a temporary one.
pub fn run(args: &Args, called: client::Settings) -> Result<ExitCode, CliError> {
    let mut settings = args.settings()?;
    let elsewhere = called.named && args.masters.is_none() && args.workers.is_none();
    settings.posts = reachable(settings.posts, elsewhere)?;
    client::on_runtime(async {
        let mut stop = Stop::new(false)?;
        if elsewhere {
            return on(args, &settings, called, &mut stop).await;
        }
        let Some(own) = TemporaryCluster::start(args, &mut stop).await? else { return Ok(ended_early()) };
        let ended = on(args, &settings, own.settings(called), &mut stop).await;
        own.end().await;
        ended
    })
}

/// Prints the topology that [`run`] would submit.
pub fn describe(args: &Args) -> Result<ExitCode, CliError> {
    let mut settings = args.settings()?;
    settings.posts = reachable(settings.posts, true)?;
    crate::output::write(&(description(args, &settings)? + "\n"))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the description to submit. The demo's time limit counts from this call.
fn description(args: &Args, settings: &Settings) -> Result<String, CliError> {
    let shape = args.shape();
    let settings = settings.clone().ending(args.end());
    let program = trending(&settings, shape).build().map_err(DemoError::Topology)?;
    let mut description = squall::describe(&program, shape.parallelism as usize);
    remove_chained_flags(&mut description);
    Ok(description.to_string())
}

/// Returns the input with a path that a slot can open, possibly on another machine.
fn reachable(posts: Posts, elsewhere: bool) -> Result<Posts, DemoError> {
    let Posts::Read { path, speed } = posts else { return Ok(posts) };
    if is_piped(&path) {
        return Err(DemoError::Pipe { path });
    }
    // A name that is not UTF-8 cannot be sent to any cluster.
    if !elsewhere || path.to_str().is_none() {
        check_input(&path)?;
    }
    Ok(Posts::Read { path: std::path::absolute(&path).unwrap_or(path), speed })
}

/// Submits the demo topology, displays its results, and then kills it.
async fn on(args: &Args, settings: &Settings, called: client::Settings, stop: &mut Stop) -> Result<ExitCode, CliError> {
    let mut display = Display::new(stdout(), args.title());
    let mut session = Session { client: Client::new(&called)?, settings: called };
    let mut shown = display.start();
    // Whether this run may have submitted the topology. It must not kill one that existed before.
    let is_ours = Cell::new(false);
    let placed = tokio::select! {
        placed = place(args, settings, &mut session, &is_ours) => Some(placed),
        () = stop.requested() => None,
    };
    if !is_ours.get() {
        return placed.unwrap_or(Ok(())).map(|()| ended_early());
    }
    let watched = match placed {
        Some(Ok(())) => {
            let mut watch = Watch::new(&mut session, args);
            watch.run(&mut display, &mut shown, stop).await.map(|outcome| (outcome, watch.fatal))
        }
        Some(Err(error)) => Err(error),
        None => {
            let _ = kill(&mut session).await;
            return Ok(ended_early());
        }
    };
    let killed = kill(&mut session).await;
    let (outcome, fatal) = watched?;
    match shown.and_then(|()| display.end(&outcome, args.has_checkpoints())) {
        // The reader has closed stdout.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(ExitCode::SUCCESS),
        shown => shown.map_err(DemoError::Output)?,
    }
    killed?;
    Ok(super::local::ended(&outcome, fatal)?)
}

/// Reports that the demo was stopped before it had results.
fn ended_early() -> ExitCode {
    crate::output::write_stderr("stopped before any post was emitted\n");
    ExitCode::SUCCESS
}

/// Submits the topology, and waits until it runs.
async fn place(args: &Args, settings: &Settings, session: &mut Session, is_ours: &Cell<bool>) -> Result<(), CliError> {
    submit(args, settings, session, is_ours).await?;
    let wait = WaitArgs { wait: true, wait_timeout: Some(PLACED) };
    wait::placed(session, &wait, NAME, None).await
}

async fn submit(args: &Args, settings: &Settings, session: &mut Session, is_ours: &Cell<bool>) -> Result<(), CliError> {
    // This binary is also the topology's program.
    let package = Package::of(
        &std::env::current_exe()
            .map_err(|source| CliError::System { what: "locate the running executable", source })?,
    )?;
    upload::upload(session, &package).await?;
    // Created after the upload, so that the time limit does not include it.
    let description = description(args, settings)?;
    let workers = {
        let call = |link| async move { ClusterClient::new(link).workers(v1::WorkersRequest {}).await };
        session.client.ask(call).await?.workers
    };
    let alive = workers.iter().filter(|worker| worker.state() == v1::WorkerState::Alive).count();
    // One slot per worker keeps as many rows as possible off the network.
    let max_slots = u32::try_from(alive.max(1)).unwrap_or(u32::MAX);
    let header = v1::SubmitHeader {
        mutation: Client::mutation()?,
        description,
        package: package.id.to_string(),
        package_size: package.size,
        config: std::collections::HashMap::new(),
        options: Some(v1::SubmitOptions { max_slots, ..v1::SubmitOptions::default() }),
    };
    let call = |link| {
        let first = v1::SubmitRequest { part: Some(v1::submit_request::Part::Header(header.clone())) };
        async move { TopologiesClient::new(link).submit(tokio_stream::once(first)).await }
    };
    is_ours.set(true);
    let submitted = session.client.change(call).await;
    if let Err(CliError::Refused(_)) = &submitted {
        is_ours.set(false);
    }
    submitted.map(drop)
}

/// Kills the topology without a wait, because its results are already shown.
async fn kill(session: &mut Session) -> Result<(), CliError> {
    let request = v1::KillRequest { mutation: Client::mutation()?, name: NAME.to_owned(), wait_ms: Some(0) };
    let call = |link| {
        let request = request.clone();
        async move { TopologiesClient::new(link).kill(request).await }
    };
    session.client.change(call).await.map(drop)
}
