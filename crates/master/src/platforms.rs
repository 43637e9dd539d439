//! Restricts a topology to the workers that can run its program, by expressing platforms as placement tags.

use std::collections::BTreeSet;

use squall_control::plan::Input;
use squall_control::{Line, State, Submit};
use squall_types::cluster::Platform;
use squall_types::codes;

use crate::api::fault::{Answer, Fault};

/// Prefixes the registration tag that stores a worker's own platform. The API does not show that tag.
const HOST_PREFIX: &str = "squall-host:";

/// Returns the registration tag for a worker's own platform.
pub(crate) fn host_tag(platform: &Platform) -> Line {
    Line::lossy(&format!("{HOST_PREFIX}{platform}"))
}

/// Parses a tag that [`host_tag`] returned.
pub(crate) fn host_of(tag: &str) -> Option<Platform> {
    tag.strip_prefix(HOST_PREFIX)?.parse().ok()
}

/// Returns `true` if a worker with these tags may run `program`. Earlier releases report no platform, and run any.
fn runs<'a>(mut tags: impl Iterator<Item = &'a str> + Clone, program: &Platform) -> bool {
    let host = tags.clone().find_map(host_of);
    host.is_none_or(|host| host.runs(program)) || tags.any(|tag| Platform::from_tag(tag).as_ref() == Some(program))
}

/// Tags each worker with the topologies' platforms that it can run.
pub(crate) fn tag_workers(input: &mut Input) {
    let required = input.topologies.values().filter_map(|it| it.components.first()).flat_map(|it| &it.tags);
    let required: BTreeSet<Platform> = required.filter_map(|tag| Platform::from_tag(tag)).collect();
    for worker in input.workers.values_mut() {
        for platform in &required {
            if runs(worker.tags.iter().map(String::as_str), platform) {
                worker.tags.insert(platform.tag());
            }
        }
    }
}

/// Checks a submission's platform. An update that no worker can run is refused, so the running version is kept.
pub(crate) fn check(state: &State, submit: &Submit) -> Answer<()> {
    let platform = Platform::of(&submit.description).map_err(|error| Fault::field("description", error))?;
    let is_update = submit.update && state.topology(&submit.name).is_some();
    let Some(platform) = platform.filter(|_| is_update) else { return Ok(()) };
    let workers = || state.workers().values().map(|worker| worker.registration.tags.iter().map(Line::as_str));
    if state.workers().is_empty() || workers().any(|tags| runs(tags, &platform)) {
        return Ok(());
    }
    let hosts: BTreeSet<String> = workers().flatten().filter_map(host_of).map(|host| host.to_string()).collect();
    let hosts = Vec::from_iter(hosts).join(", ");
    let cause = format!("the program is built for {platform}, but the workers run {hosts}");
    let next_step = "build the program for the workers' platform; for a topology file, pass --runtime";
    Err(Fault::new(tonic::Code::FailedPrecondition, codes::WRONG_PLATFORM, cause, next_step))
}
