//! Measures the CPU, memory and disk space that the daemon and its slots use. Only Linux gives CPU and memory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use squall_proto::v1;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::limits::memory_limit;
use crate::link::WorkerStatus;
use crate::metrics::Metrics;
use crate::slots::cpu;
use crate::store::Store;

const INTERVAL: Duration = Duration::from_secs(5);
/// The most files that are counted in one folder. A topology can create any number.
const MAX_FILES: usize = 100_000;

/// The task that takes the measurements.
pub(crate) struct Meter {
    store: Arc<Store>,
    status: watch::Receiver<Arc<WorkerStatus>>,
    usage: watch::Sender<Option<v1::WorkerUsage>>,
    metrics: Metrics,
}

/// The CPU time of each process at a measurement.
type CpuTimes = BTreeMap<u32, Duration>;

impl Meter {
    pub(crate) fn new(store: Arc<Store>, status: watch::Receiver<Arc<WorkerStatus>>, metrics: Metrics) -> Self {
        Self { store, status, usage: watch::Sender::default(), metrics }
    }

    /// Watches the latest measurement.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<v1::WorkerUsage>> {
        self.usage.subscribe()
    }

    /// Measures until it is dropped.
    pub(crate) async fn run(self) {
        let mut times = CpuTimes::new();
        let mut measured_at = Instant::now();
        loop {
            let status = self.status.borrow().clone();
            let elapsed = std::mem::replace(&mut measured_at, Instant::now()).elapsed();
            let store = self.store.clone();
            let reports = status.hello.reports.clone();

            let measuring = tokio::task::spawn_blocking(move || measure(&store, &reports, &times, elapsed));
            let Ok((usage, new_times)) = measuring.await else { return };
            times = new_times;

            self.metrics.set_usage(&usage, &status.hello.reports);
            self.usage.send_replace(Some(usage));
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

fn measure(
    store: &Store,
    reports: &[v1::SlotReport],
    before: &CpuTimes,
    elapsed: Duration,
) -> (v1::WorkerUsage, CpuTimes) {
    let mut times = CpuTimes::new();
    let mut cpu_percent = |pid: u32, time: Duration| {
        times.insert(pid, time);
        before.get(&pid).map_or(0.0, |before| time.saturating_sub(*before).div_duration_f64(elapsed) * 100.0)
    };

    let daemon = std::process::id();
    let mut total_cpu = cpu_percent(daemon, cpu::without_children(daemon));
    let mut total = v1::Usage { cpu_percent: 0, memory_bytes: memory(daemon), disk_bytes: size(store.packages()) };

    let mut usage = v1::WorkerUsage::default();
    for report in reports.iter().filter(|report| report.pid != 0) {
        let Ok(number) = u16::try_from(report.number) else { continue };
        let time = cpu::of(report.pid);
        let percent = cpu_percent(report.pid, time.total);
        let slot = v1::Usage {
            cpu_percent: percent.round() as u32,
            memory_bytes: time.children.into_iter().chain([report.pid]).map(memory).sum(),
            disk_bytes: size(store.slot(number)),
        };

        total_cpu += percent;
        total.memory_bytes += slot.memory_bytes;
        total.disk_bytes += slot.disk_bytes;
        usage.slots.insert(report.number, slot);
    }
    total.cpu_percent = total_cpu.round() as u32;

    let in_cgroup = memory_limit().map(|limit| limit.saturating_sub(total.memory_bytes));
    let on_machine = proc_bytes(Path::new("/proc/meminfo"), "MemAvailable:");
    usage.memory_available_bytes = in_cgroup.into_iter().chain(on_machine).min().unwrap_or(0);
    if let Ok(disk) = rustix::fs::statvfs(store.packages()) {
        usage.disk_available_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        usage.disk_size_bytes = disk.f_blocks.saturating_mul(disk.f_frsize);
    }

    usage.write_error = store.write_error().unwrap_or_default();
    usage.total = Some(total);
    (usage, times)
}

/// Returns a process's proportional set size. A container may hide that for other users' processes, so the fallback is
/// the memory that the process does not share.
fn memory(pid: u32) -> u64 {
    let process = Path::new("/proc").join(pid.to_string());
    let proportional = proc_bytes(&process.join("smaps_rollup"), "Pss:");
    proportional.or_else(|| proc_bytes(&process.join("status"), "RssAnon:")).unwrap_or(0)
}

/// Reads a line such as `Pss:  812 kB` from a file in `/proc`.
pub(crate) fn proc_bytes(file: &Path, label: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(label))?;
    value.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1_024)
}

/// Returns the size of the files below a folder, without following links.
fn size(folder: PathBuf) -> u64 {
    let mut folders = vec![folder];
    let mut budget = MAX_FILES;
    let mut bytes = 0_u64;

    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten().take(budget) {
            budget -= 1;
            match entry.metadata() {
                Ok(found) if found.is_dir() => folders.push(entry.path()),
                Ok(found) if found.is_file() => bytes = bytes.saturating_add(found.len()),
                Ok(_) | Err(_) => {}
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_counts_nested_files_but_not_linked_ones() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("state")).unwrap();
        fs::write(folder.path().join("state/run"), [0; 100]).unwrap();
        fs::write(folder.path().join("log"), [0; 20]).unwrap();
        std::os::unix::fs::symlink(folder.path(), folder.path().join("loop")).unwrap();

        assert_eq!(size(folder.path().to_owned()), 120);
    }
}
