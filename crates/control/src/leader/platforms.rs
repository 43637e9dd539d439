//! Restricts a topology to the workers that can run its program, by expressing platforms as placement tags.

use std::collections::BTreeSet;

use squall_types::cluster::Platform;

use crate::Line;
use crate::plan::Input;

/// Prefixes the registration tag that stores a worker's own platform. The API does not show that tag.
const HOST_PREFIX: &str = "squall-host:";

/// Returns the registration tag for a worker's own platform.
pub fn host_tag(platform: &Platform) -> Line {
    Line::lossy(&format!("{HOST_PREFIX}{platform}"))
}

/// Parses a tag that [`host_tag`] returned.
pub fn host_of(tag: &str) -> Option<Platform> {
    tag.strip_prefix(HOST_PREFIX)?.parse().ok()
}

/// Returns `true` if a worker with these tags may run `program`. Workers of earlier releases report no platform, and
/// may run any program.
pub fn runs<'a>(mut tags: impl Iterator<Item = &'a str> + Clone, program: &Platform) -> bool {
    let host = tags.clone().find_map(host_of);
    host.is_none_or(|host| host.runs(program)) || tags.any(|tag| Platform::from_tag(tag).as_ref() == Some(program))
}

/// Tags each worker with the topologies' platforms that it can run.
pub(super) fn tag_workers(input: &mut Input) {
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
