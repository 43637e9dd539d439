//! Grades the doctor's measurements and suggests fixes. Does no I/O.

use std::time::Duration;

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grade {
    /// No problem.
    Green,
    /// The checked part works, but will cause problems.
    Amber,
    /// A daemon won't work well here, or not at all.
    Red,
}

/// A check and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The subject of the check.
    pub what: String,
    /// The result.
    pub grade: Grade,
    /// The measurement.
    pub found: String,
    /// The suggested fix, or empty if the check passed.
    pub next: String,
}

impl Finding {
    /// Creates a finding for a check that passed.
    pub fn green(what: impl Into<String>, found: impl Into<String>) -> Self {
        Self { what: what.into(), grade: Grade::Green, found: found.into(), next: String::new() }
    }

    /// Creates a finding for a problem.
    pub fn wrong(grade: Grade, what: impl Into<String>, found: impl Into<String>, next: impl Into<String>) -> Self {
        Self { what: what.into(), grade, found: found.into(), next: next.into() }
    }
}

/// Grades the open file limit. Each worker, client and slot needs a file descriptor.
pub fn open_files(most: Option<u64>) -> Finding {
    const WHAT: &str = "open files";
    const NEXT: &str = "raise the limit with LimitNOFILE=65536 in the systemd unit, or `ulimit -Hn 65536`";
    match most {
        None => Finding::green(WHAT, "no limit"),
        Some(most @ ..1_024) => Finding::wrong(Grade::Red, WHAT, format!("at most {most}"), NEXT),
        Some(most @ 1_024..16_384) => Finding::wrong(Grade::Amber, WHAT, format!("at most {most}"), NEXT),
        Some(most) => Finding::green(WHAT, format!("at most {most}")),
    }
}

/// Grades the latency of synced writes. The masters start an election after 0.4 s without a leader.
pub fn fsync(mut took: Vec<Duration>) -> Finding {
    const WHAT: &str = "fsync";
    took.sort_unstable();
    let at = |share: f64| took.get(((took.len() as f64 * share) as usize).min(took.len().saturating_sub(1)));
    let (Some(median), Some(slowest)) = (at(0.5), took.last()) else {
        return Finding::green(WHAT, "not measured");
    };
    let found = format!("median {:.1} ms, max {:.1} ms", median.as_secs_f64() * 1e3, slowest.as_secs_f64() * 1e3);
    let next = "give each master a dedicated disk, ideally an SSD with power-loss protection";
    match slowest.as_millis() {
        200.. => Finding::wrong(Grade::Red, WHAT, found, next),
        _ if median.as_millis() >= 20 => Finding::wrong(Grade::Amber, WHAT, found, next),
        _ => Finding::green(WHAT, found),
    }
}

/// Grades a disk's free space.
pub fn room(path: &str, free: u64, all: u64) -> Finding {
    const MIB: u64 = 1 << 20;
    let what = format!("free disk space for {path}");
    let found = format!("{} of {} free", crate::output::size(free), crate::output::size(all));
    let next = "free up space or move data_dir: on a full disk, masters stop and workers cannot download packages";
    if free < 512 * MIB {
        Finding::wrong(Grade::Red, what, found, next)
    } else if free < 4_096 * MIB || free < all / 50 {
        Finding::wrong(Grade::Amber, what, found, next)
    } else {
        Finding::green(what, found)
    }
}

/// Grades this machine's clock offset from a master, which is accurate to half the round-trip time.
pub fn clock(master: &str, offset_ms: i64, round_ms: u64) -> Finding {
    let what = format!("clock against {master}");
    let found = format!("{offset_ms:+} ms ± {} ms", round_ms / 2);
    let min_offset = offset_ms.unsigned_abs().saturating_sub(round_ms / 2);
    let next =
        "synchronise both clocks with NTP (chrony, systemd-timesyncd): certificates, tokens and events depend on them";
    match min_offset {
        30_000.. => Finding::wrong(Grade::Red, what, found, next),
        500.. => Finding::wrong(Grade::Amber, what, found, next),
        _ => Finding::green(what, found),
    }
}

/// Checks that a master runs the same release.
pub fn release(master: &str, theirs: &str, ours: &str) -> Finding {
    let what = format!("release of {master}");
    if theirs == ours {
        return Finding::green(what, theirs);
    }
    let theirs = if theirs.is_empty() { "before 0.1" } else { theirs };
    let next = "upgrade the daemons one at a time, masters first, to the same release";
    Finding::wrong(Grade::Amber, what, format!("{theirs}; this client is {ours}"), next)
}

/// Checks that an address can be bound.
pub fn port(setting: &str, address: &str, bound: Result<(), String>, answers: bool) -> Finding {
    let what = format!("{setting} {address}");
    match bound {
        Ok(()) => Finding::green(what, "free"),
        Err(_) if answers => {
            Finding::green(what, "in use and accepting connections (expected if the daemon is running)")
        }
        Err(error) => {
            let next = "find the process using the port (`ss -ltnp`), or configure another address";
            Finding::wrong(Grade::Red, what, error, next)
        }
    }
}

/// Grades a daemon's certificate. `wrong` holds the problem and its fix.
pub fn certificate(role: &str, wrong: Option<(String, String)>) -> Finding {
    let what = format!("{role}'s certificate");
    match wrong {
        None => Finding::green(what, "valid, or TLS is disabled"),
        Some((found, next)) => Finding::wrong(Grade::Red, what, found, next),
    }
}

/// Checks that cgroups can limit the slots' CPU and memory.
pub fn cgroups(controllers: Option<&str>) -> Finding {
    const WHAT: &str = "cgroup v2";
    match controllers {
        None => Finding::wrong(
            Grade::Amber,
            WHAT,
            "not available",
            "boot with systemd.unified_cgroup_hierarchy=1: slot memory and CPU limits require cgroup v2",
        ),
        Some(has) if !["cpu", "memory"].iter().all(|it| has.split_whitespace().any(|has| has == *it)) => {
            Finding::wrong(
                Grade::Amber,
                WHAT,
                format!("the cpu or memory controller is missing (available: {has})"),
                "set Delegate=cpu memory and DelegateSubgroup=daemon in the worker's systemd unit",
            )
        }
        Some(has) => Finding::green(WHAT, format!("available: {has}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_problems_have_a_suggested_fix() {
        let ms = Duration::from_millis;
        let looked = [
            (open_files(None), Grade::Green),
            (open_files(Some(1_023)), Grade::Red),
            (open_files(Some(1_024)), Grade::Amber),
            (open_files(Some(1 << 20)), Grade::Green),
            (fsync(vec![]), Grade::Green),
            (fsync(vec![ms(1), ms(2), ms(30)]), Grade::Green),
            (fsync(vec![ms(25), ms(25), ms(30)]), Grade::Amber),
            (fsync(vec![ms(1), ms(1), ms(400)]), Grade::Red),
            (room("/d", 100 << 20, 1 << 40), Grade::Red),
            (room("/d", 3 << 30, 10 << 30), Grade::Amber),
            (room("/d", 10 << 30, 1 << 40), Grade::Amber),
            (room("/d", 100 << 30, 1 << 40), Grade::Green),
            (clock("m", -400, 100), Grade::Green),
            (clock("m", 560, 100), Grade::Amber),
            (clock("m", i64::MIN, 0), Grade::Red),
            (clock("m", 31_000, 60_000), Grade::Amber),
            (release("m", "0.1.0", "0.1.0"), Grade::Green),
            (release("m", "", "0.1.0"), Grade::Amber),
            (port("listen", "a:1", Ok(()), false), Grade::Green),
            (port("listen", "a:1", Err("in use".to_owned()), true), Grade::Green),
            (port("listen", "a:1", Err("denied".to_owned()), false), Grade::Red),
            (certificate("master", None), Grade::Green),
            (certificate("master", Some(("expired".to_owned(), "renew it".to_owned()))), Grade::Red),
            (cgroups(None), Grade::Amber),
            (cgroups(Some("io pids")), Grade::Amber),
            (cgroups(Some("cpuset cpu io memory")), Grade::Green),
        ];
        for (finding, grade) in looked {
            assert_eq!(finding.grade, grade, "{finding:?}");
            assert_eq!(finding.next.is_empty(), grade == Grade::Green, "{finding:?}");
        }
    }
}
