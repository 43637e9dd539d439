//! Drop folders with more files than can have positions of their own.

use std::fs;
use std::ops::Range;
use std::path::Path;

use serde_json::json;

use crate::job::{Job, id_lines, ids};

/// Long names use up the room for positions sooner: about 1,500 files have their own.
fn name(id: i64) -> String {
    format!("in/{}{id}", "x".repeat(240))
}

fn folder(follow: bool, checkpoints: bool) -> Job {
    let mut job = Job::reading(json!({ "type": "file", "path": "in/", "follow": follow, "fields": { "id": "int" } }));
    (job.spec.durable, job.spec.checkpoints) = (true, checkpoints);
    fs::create_dir(job.path("in")).unwrap();
    job
}

fn deliver(job: &Job, ids: Range<i64>, name: fn(i64) -> String) {
    ids.for_each(|id| fs::write(job.path(&name(id)), id_lines([id])).unwrap());
}

/// Waits for the rows, without parsing them each time. Only the time without a new row is limited.
fn wait_for_rows(job: &Job, count: i64) {
    let output = || fs::read(job.path("out.json")).unwrap_or_default();
    loop {
        let before = output();
        if memchr::memchr_iter(b'\n', &before).count() >= count as usize {
            return;
        }
        job.wait_until("more rows", |job| {
            job.path("out.json").metadata().is_ok_and(|it| it.len() != before.len() as u64)
        });
    }
}

fn largest_file(path: &Path) -> u64 {
    let sizes = fs::read_dir(path).into_iter().flatten().map(|entry| largest_file(&entry.unwrap().path()));
    sizes.max().unwrap_or_else(|| path.metadata().unwrap().len())
}

/// Asserts that each id was read once, and that no stored position or checkpoint has outgrown its limit.
fn assert_complete(job: &Job, count: i64) {
    let mut found = ids(&job.rows());
    found.sort_unstable();
    assert!(found.iter().copied().eq(0..count), "{} rows instead of {count}\n{}", found.len(), job.log());
    assert!(largest_file(&job.path("state")) <= 1 << 20);
    assert_eq!(job.metric("source.lost"), Some(0), "{}", job.log());
}

#[test]
fn a_followed_folder_outgrows_its_own_positions_and_reads_each_file_once() {
    let mut job = folder(true, true);
    deliver(&job, 0..100, name);
    job.start();
    wait_for_rows(&job, 100);
    deliver(&job, 100..2_600, name);
    wait_for_rows(&job, 1_300);
    job.start();
    wait_for_rows(&job, 2_600);

    // Files that have been read may grow or disappear, whether or not the position still names them.
    job.stop();
    (50..1_000).for_each(|id| fs::remove_file(job.path(&name(id))).unwrap());
    deliver(&job, 2_600..2_700, name);
    job.start();
    wait_for_rows(&job, 2_700);
    for (id, added) in [(0, 2_700), (2_699, 2_701)] {
        fs::write(job.path("longer"), id_lines([id, added])).unwrap();
        fs::rename(job.path("longer"), job.path(&name(id))).unwrap();
    }
    wait_for_rows(&job, 2_702);
    job.stop();
    assert_complete(&job, 2_702);
}

#[test]
fn repeated_bounded_runs_read_only_the_new_files() {
    let mut job = folder(false, false);
    for ids in [0..2_400, 2_400..2_500, 2_500..2_500] {
        deliver(&job, ids.clone(), name);
        job.spec.tasks = Some(1 + ids.start as u32 % 7);
        job.run().unwrap();
        assert_complete(&job, ids.end);
    }
}

#[test]
fn long_paths_fit_whether_or_not_their_files_are_deleted() {
    let long: fn(i64) -> String = |id| format!("in/{}{id}", format!("{}/", "x".repeat(240)).repeat(4));
    let longest: fn(i64) -> String = |id| format!("in/{}{id}", format!("{}/", "x".repeat(240)).repeat(16));
    for (name, step, deletes) in [(long, 500, false), (long, 500, true), (longest, 150, true)] {
        let mut job = folder(false, false);
        job.spec.source["path"] = "in/**/*".into();
        fs::create_dir_all(job.path(&name(0)).parent().unwrap()).unwrap();

        for round in 0..3 {
            let ids = round * step..(round + 1) * step;
            deliver(&job, ids.clone(), name);
            job.run().unwrap();
            assert_complete(&job, ids.end);
            ids.filter(|_| deletes).for_each(|id| fs::remove_file(job.path(&name(id))).unwrap());
        }
    }
}

/// Returns a bounded job with event time, whose 1,400 files have positions of more than 1 MiB.
fn timed(checkpoints: bool) -> Job {
    let mut job = folder(false, checkpoints);
    job.spec.source["fields"]["at"] = json!({ "type": "timestamp", "path": "id", "unit": "s" });
    job.spec.event_time = Some("at".to_owned());
    let deep = |id| format!("in/{0}/{0}/{0}/{id:04}", "x".repeat(250));
    job.spec.source["path"] = "in/*/*/*/*".into();
    fs::create_dir_all(job.path(&deep(0)).parent().unwrap()).unwrap();
    deliver(&job, 0..1_400, deep);
    job
}

#[test]
fn a_bounded_run_with_event_time_keeps_a_position_for_each_file() {
    let mut job = timed(true);
    for _ in 0..2 {
        job.run().unwrap();
        assert_eq!(ids(&job.rows()), Vec::from_iter(0..1_400));
    }
}

#[test]
fn a_bounded_run_with_event_time_and_no_checkpoints_uses_queues() {
    let mut job = timed(false);
    for is_first in [true, false] {
        job.run().unwrap();
        assert_eq!(job.metric("source.records"), Some(if is_first { 1_400 } else { 0 }), "{}", job.log());
        assert_eq!(job.log().contains("enable checkpoints"), is_first, "{}", job.log());
    }
    // Files that arrive within one tick of the clock have no order, so some rows may be late.
    assert_eq!(job.metric("source.lost"), Some(0));
}

mod soak {
    use std::time::{Duration, Instant};

    use super::*;

    /// An unoptimized build can take a minute to list a million files, and then pauses four times as long. That is
    /// more than `Job::wait_until` allows.
    const STALL_LIMIT: Duration = Duration::from_secs(600);

    fn wait_through_listings(job: &Job, count: i64) {
        let mut rows = 0;
        let mut changed_at = Instant::now();

        while rows < count as usize {
            assert!(changed_at.elapsed() < STALL_LIMIT, "stalled at {rows} of {count} rows\n{}", job.log());
            std::thread::sleep(Duration::from_millis(250));

            let output = fs::read(job.path("out.json")).unwrap_or_default();
            let found = memchr::memchr_iter(b'\n', &output).count();
            if found != rows {
                rows = found;
                changed_at = Instant::now();
            }
        }
    }

    /// `SQUALL_SOAK_FILES` changes the number of files.
    #[test]
    #[ignore = "soak"]
    fn a_drop_folder_takes_a_million_files() {
        let total = std::env::var("SQUALL_SOAK_FILES").map_or(1_000_000, |count| count.parse().unwrap());
        let (mut job, step) = (folder(true, true), total / 20);
        for round in 0..20 {
            if round % 5 == 0 {
                job.start();
            }
            deliver(&job, round * step..(round + 1) * step, |id| format!("in/{id}.jsonl"));
            wait_through_listings(&job, (round + 1) * step);
        }
        job.stop();
        assert_complete(&job, 20 * step);
    }
}
