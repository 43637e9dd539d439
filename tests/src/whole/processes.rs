//! Signals, kills and waits for the processes of a test.

use std::process::Child;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open};

use super::SOON;

/// Waits until a process that was killed has ended.
pub(super) fn ends(pid: i32) {
    let pid = Pid::from_raw(pid).expect("pids aren't 0");
    // The process is already gone.
    let Ok(process) = pidfd_open(pid, PidfdFlags::empty()) else { return };
    let limit = Timespec::try_from(SOON).expect("it is short");
    let ended = poll(&mut [PollFd::new(&process, PollFlags::IN)], Some(&limit)).expect("it can be waited for");
    assert_eq!(ended, 1, "process {pid:?} was killed, and runs on");
}

/// Extra processes that a test has started. Dropping this value kills them.
#[derive(Debug)]
pub struct Started(pub(super) Vec<Child>);

impl Started {
    /// Returns the exit codes, once all the processes have exited by themselves.
    pub fn exit_codes(&mut self) -> Option<Vec<i32>> {
        self.0.iter_mut().map(|child| child.try_wait().ok()??.code()).collect()
    }

    /// Returns `true` if all the processes have exited with status 0.
    pub fn have_succeeded(&mut self) -> bool {
        self.0.iter_mut().all(|child| matches!(child.try_wait(), Ok(Some(status)) if status.success()))
    }
}

impl From<Child> for Started {
    fn from(child: Child) -> Self {
        Self(vec![child])
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Kills a process and its group, if they still exist.
pub fn kill(pid: i32) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ = rustix::process::kill_process_group(pid, Signal::KILL);
        let _ = rustix::process::kill_process(pid, Signal::KILL);
    }
}

/// Signals a process, if it still exists.
pub fn signal(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ = rustix::process::kill_process(pid, signal);
    }
}
