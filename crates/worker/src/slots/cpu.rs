//! Measures the CPU time of a slot's process. It is zero on systems without `/proc`.

use std::fs;
use std::path::Path;
use std::time::Duration;

/// The unit of the times in `/proc`, which is the same on all of Linux's common architectures.
const TICK: Duration = Duration::from_millis(10);
/// The depth to which child processes are followed, such as a launcher and its Python interpreter.
const MAX_DEPTH: usize = 3;
/// The name prefixes of the threads that read or decode a source's input.
const READERS: [&str; 9] = [
    "squall-decode",
    "squall-file",
    "squall-read",
    "squall-stdin",
    "squall-ingest",
    "squall-http",
    "squall-subscr",
    "kafka-reader",
    "broker-reader",
];

/// The CPU time of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CpuTime {
    /// The time of all threads and children, including those that have ended.
    pub total: Duration,
    /// The time of the running reader and decoding threads.
    pub readers: Duration,
    /// The running child processes, and theirs.
    pub children: Vec<u32>,
}

/// Reads a process's CPU time. The kernel generates these files in memory, so this does not wait for a disk.
pub(crate) fn of(pid: u32) -> CpuTime {
    measure(Path::new("/proc"), &pid.to_string(), 0)
}

/// Reads the CPU time of a process's own threads.
pub(crate) fn without_children(pid: u32) -> Duration {
    stat(&Path::new("/proc").join(pid.to_string())).map_or_default(|(_, own, _)| own)
}

/// Measures one process repeatedly. While it is idle, most calls read one file instead of two for each thread.
#[derive(Default)]
pub(super) struct Sampler {
    last: CpuTime,
    own: Duration,
    skips_left: u32,
}

impl Sampler {
    /// A new child process is noticed after at most this many calls.
    const MAX_SKIPS: u32 = 10;

    pub(super) fn sample(&mut self, pid: u32) -> &CpuTime {
        let own = without_children(pid);
        let used = own.saturating_sub(std::mem::replace(&mut self.own, own));

        if self.skips_left > 0 && used <= TICK && self.last.children.is_empty() {
            self.skips_left -= 1;
            self.last.total += used;
        } else {
            self.skips_left = Self::MAX_SKIPS;
            self.last = of(pid);
        }
        &self.last
    }
}

fn measure(proc: &Path, pid: &str, depth: usize) -> CpuTime {
    let process = proc.join(pid);
    let total = stat(&process).map_or_default(|(_, own, reaped)| own + reaped);
    let mut time = CpuTime { total, ..CpuTime::default() };
    for thread in fs::read_dir(process.join("task")).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let reader = stat(&thread).filter(|(name, ..)| READERS.iter().any(|start| name.starts_with(start)));
        time.readers += reader.map_or_default(|(_, own, _)| own);
        if depth < MAX_DEPTH {
            let children = fs::read_to_string(thread.join("children")).unwrap_or_default();
            for child in children.split_whitespace() {
                let of_child = measure(proc, child, depth + 1);
                time.total += of_child.total;
                time.children.extend(child.parse::<u32>().into_iter().chain(of_child.children));
            }
        }
    }
    time
}

/// Returns the name of a process or thread, its own time, and the time of the children that it has waited for.
fn stat(folder: &Path) -> Option<(String, Duration, Duration)> {
    let bytes = fs::read(folder.join("stat")).ok()?;
    // A name may contain spaces and parentheses, and may be cut in the middle of a character.
    let text = String::from_utf8_lossy(&bytes);
    let (name, fields) = text.split_once('(')?.1.rsplit_once(')')?;
    let mut times = fields.split_whitespace().skip(11).map(|ticks| ticks.parse().ok().map(|ticks: u32| TICK * ticks));
    let mut user_and_system = || Some(times.next()?? + times.next()??);
    Some((name.to_owned(), user_and_system()?, user_and_system()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_includes_children_and_readers_are_found_by_name() {
        let proc = tempfile::tempdir().unwrap();
        let write = |path: &str, name: &str, times: &str| {
            fs::create_dir_all(proc.path().join(path)).unwrap();
            fs::write(proc.path().join(path).join("stat"), format!("7 ({name}) S 1 7 7 0 -1 0 9 0 0 0 {times} 20 0"))
                .unwrap();
        };
        write("7", "a) (b", "100 20 3 4");
        write("7/task/7", "squall-core-0", "40 10 3 4");
        write("7/task/8", "squall-decode", "60 10 3 4");
        write("9", "python3", "50 0 0 0");
        fs::write(proc.path().join("7/task/7/children"), "9 10 ").unwrap();
        let time = measure(proc.path(), "7", 0);
        assert_eq!((time.total, time.readers), (TICK * 177, TICK * 70));
        assert_eq!(time.children, [9, 10]);
        assert_eq!(measure(proc.path(), "10", 0), CpuTime::default(), "it has exited");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_running_process_has_a_name_and_times() {
        let (name, ..) = stat(Path::new("/proc/self")).unwrap();
        assert_eq!(name, fs::read_to_string("/proc/self/comm").unwrap().trim_end());
    }
}
