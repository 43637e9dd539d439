//! Chooses the binaries that compile and run a pipeline, and registers them.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_control::leader::platforms;
use squall_control::registry::{RegistryCommand, Runtime};
use squall_control::{Deployed, Line, Outcome, State};
use squall_types::cluster::{BlobId, Platform};
use squall_types::{Code, codes};

use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::core::{Core, ProposalMeta};
use crate::pipelines::compiler::{failed, own_binary};
use crate::stores::packages;

const OTHER_RELEASE: Code = Code::new(5041);

/// Describes the leader's own binary.
pub(super) async fn own() -> Answer<Runtime> {
    Ok(Runtime {
        package: squall_daemon::own_binary::package().await.map_err(failed)?.0,
        release: Line::lossy(env!("CARGO_PKG_VERSION")),
        platform: Line::lossy(&Platform::host().to_string()),
        is_trusted: true,
    })
}

/// Stores and registers the leader's own binary, unless that has been done.
pub(super) async fn store_own(core: &Arc<Core>) -> Answer<()> {
    let (id, size) = squall_daemon::own_binary::package().await.map_err(failed)?;
    let file = tokio::fs::File::open(own_binary()?).await.map_err(failed)?;
    packages::store(core, id, size, file).await?;

    let own = own().await?;
    if !core.read().runtimes().contains(&own) {
        core.decide(core.own(), RegistryCommand::RegisterRuntime(own).into()).await?;
    }
    Ok(())
}

/// Registers an operator's binary for another platform.
pub(super) async fn register(core: &Core, meta: ProposalMeta, package: BlobId) -> Answer<Outcome> {
    let start = packages::open(core, package).await?.next().await?.unwrap_or_default();
    let platform = Platform::detect(&start).ok_or_else(|| Fault::field("package", "the file is not a program"))?;
    if platform == Platform::host() {
        return Err(Fault::field("package", format!("the leader's own binary is the runtime for {platform}")));
    }

    let platform = Line::lossy(&platform.to_string());
    let runtime = Runtime { package, platform, is_trusted: false, ..own().await? };
    core.decide(meta, RegistryCommand::RegisterRuntime(runtime).into()).await
}

/// Returns the runtime of the leader's release that the most workers with these tags can run.
pub(super) fn newest(state: &State, own: &Runtime, tags: &BTreeSet<String>) -> Answer<Runtime> {
    let all = state.workers().values().map(|worker| &worker.registration.tags);
    let workers: Vec<_> =
        all.filter(|has| tags.is_empty() || has.iter().any(|it| tags.contains(it.as_str()))).collect();
    let able_workers = |runtime: &&Runtime| {
        let Ok(platform) = runtime.platform.as_str().parse() else { return 0 };
        workers.iter().filter(|tags| platforms::runs(tags.iter().map(Line::as_str), &platform)).count()
    };

    // Of equal candidates, the last one wins.
    let candidates = state.runtimes().iter().filter(|it| it.release == own.release).chain([own]);
    let best = candidates.max_by_key(able_workers).filter(|it| workers.is_empty() || able_workers(it) > 0);

    best.cloned().ok_or_else(|| {
        let cause = format!("no worker can run the leader's binary, which is built for {}", own.platform);
        let next_step =
            format!("register release {} for the workers' platform: squall runtimes add BINARY", own.release);
        Fault::new(tonic::Code::FailedPrecondition, codes::WRONG_PLATFORM, cause, next_step)
    })
}

/// Returns the runtime that a pipeline has, and the package that compiles edits of it on this machine.
///
/// Any user with the `operate` role can upload a package, so the compiler is always a binary that a leader has run.
pub(super) fn pinned(state: &State, own: &Runtime, topology: &Deployed) -> Answer<(Runtime, BlobId)> {
    let known = || [own].into_iter().chain(state.runtimes().iter().rev());
    let runtime = known().find(|it| Some(it.package) == topology.current().package);
    let compiler = runtime.and_then(|runtime| {
        let mut candidates = [runtime].into_iter().chain(known());
        candidates.find(|it| it.is_trusted && it.platform == own.platform && it.release == runtime.release)
    });

    runtime.cloned().zip(compiler.map(|it| it.package)).ok_or_else(|| {
        let release = convert::release(topology);
        let cause =
            format!("{} runs a binary of release {release}, with which the leader cannot compile", topology.name());
        let next_step =
            format!("add --upgrade to move it to release {}, or use `squall submit FILE --update`", own.release);
        Fault::new(tonic::Code::FailedPrecondition, OTHER_RELEASE, cause, next_step)
    })
}

/// Returns the error for a pipeline whose earlier binary cannot be read, as after a restore.
pub(super) fn lost(name: &squall_types::cluster::TopologyName, fault: &Fault) -> Fault {
    let cause = format!("cannot read the binary that {name} runs: {}", fault.failure().cause);
    let next_step = "add --upgrade, or store that binary again with `squall blobs put`";
    Fault::new(tonic::Code::FailedPrecondition, OTHER_RELEASE, cause, next_step)
}
