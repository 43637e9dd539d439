//! The memory budget and the folder of a slot's stored state.

use std::fs::read_to_string;
use std::path::Path;
use std::sync::Arc;

use squall_component::checkpoint::Generation;
use squall_component::checkpoint::Participant;
use squall_component::checkpoint::format::Manifest;
use squall_component::program::{Program, ProgramExt as _, StartError, StartErrorExt as _};
use squall_state::{Pool, PoolOptions};
use squall_types::Code;
use squall_types::setting::Setting;
use squall_types::size::{self, InvalidSize};

use super::options::Options;
use crate::control::Control;

/// The topology setting with the memory budget of each process's stored state, such as `"512MiB"`.
pub const STATE_MEMORY_SETTING: &str = "squall.state.memory";
const STATE_MEMORY: Setting<u64> = Setting::custom(
    STATE_MEMORY_SETTING,
    |value| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        parse_state_memory(&text).map_err(|error| format!("is invalid: {error}"))
    },
    |bytes| format!("{bytes}B").into(),
);
const INVALID_MEMORY: Code = Code::new(2317);
/// Transparent huge pages are turned off if the budget is below this size.
#[cfg(target_os = "linux")]
const HUGE_PAGES_FROM_BYTES: u64 = 256 << 20;

/// Parses the value of [`STATE_MEMORY_SETTING`].
///
/// # Errors
/// Returns a message if the text is not a size with a unit.
#[doc(hidden)]
pub fn parse_state_memory(text: &str) -> Result<u64, String> {
    match size::parse_with_unit(text) {
        Ok(bytes @ 1..) => Ok(bytes),
        Err(InvalidSize::TooLarge(_)) => Ok(u64::MAX),
        _ => Err(format!("expected a size with a unit, such as \"512MiB\", found {text:?}")),
    }
}

/// Creates the pool of a slot's stored state, and deletes the local files that the restored checkpoint does not need.
/// A full disk is reported to `control`.
pub(super) fn pool(program: &Program, options: &Options, control: &Arc<Control>) -> Result<Arc<Pool>, StartError> {
    let memory = STATE_MEMORY
        .read(&program.topology().topology().config)
        .map_err(|error| StartError::of_topology(error.to_string(), Some(INVALID_MEMORY)))?
        .unwrap_or_else(|| default_memory(cgroup_limit(), machine_memory()));
    #[cfg(target_os = "linux")]
    if memory < HUGE_PAGES_FROM_BYTES {
        crate::huge_pages::disable();
    }
    let folder = program.store().and_then(|store| store.state_folder());
    let generation = program.participant().map(Participant::generation);
    let keep_as = folder.as_ref().and(generation).map(|_| getrandom::u64()).transpose();
    let pool = Pool::new(PoolOptions {
        memory: usize::try_from(memory).unwrap_or(usize::MAX),
        keep_as: keep_as.map_err(StartError::NoRandomness)?,
        folder: folder.unwrap_or_else(std::env::temp_dir),
        threads: !options.one_thread,
    });
    let control = Arc::downgrade(control);
    pool.on_full_disk(move |cause| control.upgrade().into_iter().for_each(|control| control.set_full_disk(cause)));
    let tasks = Vec::from_iter(generation.into_iter().flat_map(Generation::manifests).flat_map(Manifest::tasks));
    pool.sweep(|name| tasks.iter().any(|task| task.runs.may_have_local_file(name)));
    Ok(pool)
}

/// Returns the default budget: a quarter of the process's memory limit, or an eighth of the machine's memory if that is
/// less. The share of the machine is small because several slots may run on it.
fn default_memory(limit: Option<u64>, machine: Option<u64>) -> u64 {
    limit.map(|limit| limit / 4).into_iter().chain(machine.map(|memory| memory / 8)).min().unwrap_or(512 << 20)
}

/// Returns the lowest memory limit of this process's cgroup and its ancestors.
fn cgroup_limit() -> Option<u64> {
    let own = read_to_string("/proc/self/cgroup").ok()?;
    squall_types::cgroup::memory_limit(Path::new("/sys/fs/cgroup"), &own, &|file| read_to_string(file).ok())
}

fn machine_memory() -> Option<u64> {
    let info = read_to_string("/proc/meminfo").ok()?;
    let kibibytes = info.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.trim().strip_suffix(" kB")?;
    kibibytes.parse::<u64>().ok()?.checked_mul(1 << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_needs_a_unit_and_defaults_to_a_share_of_the_tighter_limit() {
        assert_eq!(parse_state_memory("512MiB"), Ok(512 << 20));
        assert!(["512", "0MiB", "", "much", "-1GiB"].iter().all(|text| parse_state_memory(text).is_err()));
        assert_eq!(default_memory(Some(1 << 30), Some(64 << 30)), 256 << 20);
        assert_eq!(default_memory(None, Some(8 << 30)), 1 << 30);
    }
}
