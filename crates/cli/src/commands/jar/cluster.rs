//! Passes a main class's requests to a cluster.

use std::process::ExitCode;

use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_storm::{Jar, Job, MainClass, Progress, Request, StormError, Summary};
use squall_types::cluster::JAVA_TAG;

use super::args::JarArgs;
use super::update;
use crate::client::package::Package;
use crate::client::submission::Submission;
use crate::client::{Client, Session, now};
use crate::commands::{submit, views};
use crate::error::{CliError, PipelineError};
use crate::output::topology_state;

/// Answers requests until the main class ends.
pub async fn serve(
    mut main: MainClass,
    jar: &Jar,
    args: &JarArgs,
    session: &mut Session,
) -> Result<ExitCode, CliError> {
    let mut has_asked = false;
    loop {
        let request = match main.poll()? {
            Progress::Asking(request) => request,
            Progress::Ended => break,
            Progress::Running => {
                tokio::time::sleep(MainClass::POLL_INTERVAL).await;
                continue;
            }
        };

        let mut topologies = Vec::new();
        match request {
            Request::Submit(job) => submit(&job, jar, args, session).await?,
            Request::Kill { name, wait_seconds } => kill(name, wait_seconds, session).await?,
            Request::List => topologies.extend(session.topologies().await?.into_iter().map(summary)),
            Request::Refuse { feature, next_step } => return Err(StormError::Unsupported { feature, next_step }.into()),
        }
        main.answer(&topologies)?;
        has_asked = true;
    }

    if !has_asked {
        views::warn(&["the main class submitted no topology".to_owned()]);
    }
    Ok(ExitCode::SUCCESS)
}

async fn submit(job: &Job, jar: &Jar, args: &JarArgs, session: &mut Session) -> Result<(), CliError> {
    let program = job.outline().build().map_err(PipelineError::Topology)?;
    views::warn(&job.warnings);
    views::warn(&jar.warnings);

    let call = |link| async move { ClusterClient::new(link).workers(v1::WorkersRequest {}).await };
    let workers = session.client.call_or_stale(call).await?.workers;
    if !workers.iter().any(|worker| worker.tags.iter().any(|tag| tag == JAVA_TAG)) {
        return Err(StormError::NoJdk("no worker had it when it started".to_owned()).into());
    }

    let runtime = args.runtime.clone().map_or_else(std::env::current_exe, Ok);
    let runtime = runtime.map_err(|source| CliError::System { what: "find this binary", source })?;
    let mut submission = Submission::new(program.topology().describe().to_string(), Some(Package::of(&runtime)?));
    for (name, path) in job.attachments(jar)? {
        submission.attach(&name, &path)?;
    }

    let options = v1::SubmitOptions {
        inactive: job.inactive,
        update: args.update,
        max_slots: job.workers(),
        // A carried-over rebalance could add tasks.
        reset_parallelism: args.update,
        ..Default::default()
    };
    let header = v1::SubmitHeader { options: Some(options), ..submission.header() };
    submission.upload(session).await?;

    let topology = program.topology().topology();
    let existing = session.topologies().await?.into_iter().find(|it| args.update && *it.name == *topology.name);
    let state = existing.map(|it| it.state());
    if state == Some(v1::TopologyState::Inactive) {
        // An interrupted update may have paused it.
        views::warn(&[format!("{0} is inactive, and stays so; run `squall activate {0}` to resume it", topology.name)]);
    }

    let answer = if state == Some(v1::TopologyState::Active) {
        update::replace(&topology.name, header.clone(), args.drain.unwrap_or(topology.message_timeout), session).await?
    } else {
        submit::send(header.clone(), session).await?
    };
    submit::conclude(header, answer, &args.wait, session).await.map(drop)
}

async fn kill(name: String, wait_seconds: Option<u32>, session: &mut Session) -> Result<(), CliError> {
    let wait_ms = wait_seconds.map(|seconds| u64::from(seconds) * 1_000);
    let request = &v1::KillRequest { mutation: Client::mutation()?, name, wait_ms };

    let call = |link| async move { TopologiesClient::new(link).kill(request.clone()).await };
    session.client.change(call).await.map(drop)
}

fn summary(topology: v1::TopologySummary) -> Summary {
    Summary {
        name: topology.name,
        status: topology_state(topology.state).to_uppercase(),
        tasks: topology.tasks,
        executors: topology.executors,
        workers: topology.workers,
        uptime_seconds: now().get().saturating_sub(topology.submitted_at_ms) / 1_000,
    }
}
