//! Kills the processes that a slot has left behind.
//!
//! Killing the slot's process group is not enough: a child may have left the group, and no one knows the group of a
//! slot that died while the daemon was down. All descendants inherit the variable that names the slot's directory,
//! so `/proc` finds them. Systems without `/proc` rely on the process group alone.

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal};
use squall_proto::slot;

/// Bounds the scans for children that were forked during the previous scan.
const MAX_SCANS: usize = 8;

/// Kills every process that was started in the slot directory `folder`. The slot must not have a current process.
pub(super) async fn kill_all(folder: PathBuf) {
    let kill = move || {
        for _ in 0..MAX_SCANS {
            let strays = find(&folder);
            if strays.is_empty() {
                return;
            }
            tracing::debug!(count = strays.len(), folder = %folder.display(), "killing a slot's leftover processes");
            // A process may have exited since the scan.
            strays.into_iter().for_each(|pid| _ = rustix::process::kill_process(pid, Signal::KILL));
        }
    };
    // The task is only cancelled when the daemon exits, and the next daemon scans again.
    let _ = tokio::task::spawn_blocking(kill).await;
}

fn find(folder: &Path) -> Vec<Pid> {
    let marker = [slot::VARIABLE.as_bytes(), b"=", folder.as_os_str().as_bytes()].concat();
    let stray = |entry: std::fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let environment = std::fs::read(entry.path().join("environ")).ok()?;
        environment.split(|byte| *byte == 0).any(|variable| variable == marker).then_some(pid)
    };
    let own = rustix::process::getpid();
    std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(stray).filter(|pid| *pid != own).collect()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[tokio::test]
    async fn kills_a_slots_processes_in_any_group_and_no_others() {
        let dir = tempfile::tempdir().unwrap();
        let [mut stray, mut neighbor] = ["1", "10"].map(|number| {
            let mut command = tokio::process::Command::new("sleep");
            command.arg("1000").env(slot::VARIABLE, dir.path().join(number));
            command.process_group(0).kill_on_drop(true).spawn().unwrap()
        });
        // The environment becomes readable a moment after `spawn` returns.
        while find(&dir.path().join("1")).is_empty() {
            tokio::task::yield_now().await;
        }
        kill_all(dir.path().join("1")).await;
        assert_eq!(stray.wait().await.unwrap().signal(), Some(9));
        assert_eq!(neighbor.try_wait().unwrap(), None);
    }
}
