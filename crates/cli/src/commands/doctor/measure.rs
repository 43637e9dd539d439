//! Measures this machine's resource limits, disks and ports.

use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit};
use squall_daemon::config::HostPort;

use super::findings::{self, Finding, Grade};

/// The ports, directories and masters to check.
#[derive(Clone, Debug, Default)]
pub struct Targets {
    /// Setting names with their listen addresses.
    pub listens: Vec<(String, SocketAddr)>,
    /// Data directories.
    pub data_dirs: Vec<PathBuf>,
    /// The configured masters.
    pub masters: Vec<HostPort>,
    /// Whether this machine runs slots, whose resource limits must then be checked.
    pub has_slots: bool,
}

/// Runs all checks of this machine.
pub fn machine(places: &Targets) -> Vec<Finding> {
    let mut found = vec![findings::open_files(getrlimit(Resource::Nofile).maximum)];
    #[cfg(target_os = "linux")]
    if places.has_slots {
        let controllers = std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").ok();
        found.push(findings::cgroups(controllers.as_deref().map(str::trim)));
    }
    for path in &places.data_dirs {
        found.extend(disk(path));
    }
    for (setting, address) in &places.listens {
        let bound = TcpListener::bind(address).map(drop).map_err(|error| error.to_string());
        let answers = || TcpStream::connect_timeout(address, Duration::from_millis(500)).is_ok();
        let answers = bound.is_err() && answers();
        found.push(findings::port(setting, &address.to_string(), bound, answers));
    }
    found
}

/// Checks a folder's disk, or that of its nearest ancestor if it does not exist yet.
fn disk(path: &Path) -> Vec<Finding> {
    let shown = path.display().to_string();
    let Some(there) = path.ancestors().find(|it| it.is_dir()) else { return Vec::new() };
    let mut found = Vec::new();
    if let Ok(stat) = rustix::fs::statvfs(there) {
        found.push(findings::room(&shown, stat.f_bavail * stat.f_frsize, stat.f_blocks * stat.f_frsize));
    }
    match measure_sync(there) {
        Ok(took) => found.push(findings::fsync(took)),
        Err(error) => {
            let next = "run this command as the daemon's user, or give that user write access to the directory";
            let what = format!("writing to {}", there.display());
            found.push(Finding::wrong(Grade::Red, what, error.to_string(), next));
        }
    }
    found
}

/// Measures the latency of several small synced writes.
fn measure_sync(folder: &Path) -> io::Result<Vec<Duration>> {
    const TIMES: usize = 20;
    let mut file = tempfile::tempfile_in(folder)?;
    (0..TIMES)
        .map(|_| {
            let start = Instant::now();
            file.write_all(&[7; 4_096])?;
            file.sync_data()?;
            Ok(start.elapsed())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_folder_is_measured_in_its_parent_and_no_file_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let places = Targets {
            listens: vec![("listen".to_owned(), listener.local_addr().unwrap())],
            data_dirs: vec![dir.path().join("a/b")],
            ..Targets::default()
        };
        let found = machine(&places);
        let of = |what: &str| found.iter().find(|it| it.what.starts_with(what)).unwrap_or_else(|| panic!("{found:?}"));
        assert!(of("free disk space").found.contains(" free") && of("fsync").found.contains(" ms"));
        assert!(of("listen").found.contains("accepting connections"));
        assert!(found.iter().all(|it| it.what != "cgroup v2"), "nothing here is to have limits");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
