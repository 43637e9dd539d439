//! The cases for a topology with checkpoints, in which every record must arrive, and exactly once if the subject can.

use std::fs;
use std::path::Path;

use super::{Jobs, RECORDS, Server, Subject, lines};
use crate::job::Job;

pub(super) fn check(server: Option<&dyn Server>, subjects: &[&dyn Subject]) {
    killed_repeatedly(subjects);
    let sinks: Vec<_> =
        subjects.iter().copied().filter(|it| it.component() == "sink" && it.is_exactly_once()).collect();
    if let Some(server) = server.filter(|_| !sinks.is_empty()) {
        commit_repeated_and_marker_ahead(server, &sinks);
    }
}

impl Jobs<'_> {
    pub(super) fn with_checkpoints(&mut self) -> &mut Self {
        self.each(|_, job| (job.spec.durable, job.spec.checkpoints) = (true, true))
    }

    /// Asserts that the output has each of the first `count` ids once, and that one record was rejected. A subject that
    /// is not exactly once may repeat both.
    pub(super) fn assert_exactly_once(&mut self, count: i64) -> &mut Self {
        self.each(|subject, job| {
            let mut ids = subject.received(job);
            ids.sort_unstable();
            let mut rejected = job.rejected();
            if !subject.is_exactly_once() {
                ids.dedup();
                rejected.dedup();
            }
            assert!(ids.iter().copied().eq(0..count), "{} ids instead of {count}\n{}", ids.len(), job.log());
            assert_eq!(rejected.len(), 1, "{rejected:?}");
        })
    }
}

fn killed_repeatedly(subjects: &[&dyn Subject]) {
    let mut jobs = Jobs::create(subjects, "checkpoints_killed");
    jobs.with_checkpoints().each(|_, job| job.spec.rate = Some(500.0));
    jobs.each(|it, job| it.send(job, &[lines(0..50, ""), it.bad_record().0, lines(50..RECORDS, "")].concat()));
    for _ in 0..3 {
        jobs.start().each(|subject, job| {
            // On a very slow machine, an earlier run may have written everything.
            let is_done = |job: &Job| match subject.is_exactly_once() {
                true => job.metric("source.lag") == Some(0),
                false => subject.received(job).len() >= RECORDS as usize,
            };
            let has_committed = |job: &Job| job.metric("sink.written") > Some(0) || is_done(job);
            job.wait_until("a commit", |job| job.metric("source.records").is_some() && has_committed(job));
            job.kill();
        });
    }
    jobs.each(|_, job| job.spec.rate = None).start().receive(0..RECORDS);
    jobs.each(|_, job| job.wait_until("the rejected row", |job| !job.rejected().is_empty())).stop();
    jobs.assert_exactly_once(RECORDS);
}

/// Copies files in place, so that those that exist keep their inodes.
fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir_all(to).unwrap();
        fs::read_dir(from).unwrap().flatten().for_each(|entry| copy(&entry.path(), &to.join(entry.file_name())));
    } else {
        fs::copy(from, to).unwrap();
    }
}

fn restore_backup(job: &Job) {
    fs::remove_dir_all(job.path("state")).unwrap();
    copy(&job.path("state.old"), &job.path("state"));
    copy(&job.path("rejected.old"), &job.path("rejected.json"));
}

/// Saves a checkpoint whose commit is under way, and restores it after that commit and after a later one.
fn commit_repeated_and_marker_ahead(server: &dyn Server, sinks: &[&dyn Subject]) {
    let mut jobs = Jobs::create(sinks, "checkpoints_repeated");
    jobs.with_checkpoints().send(0..1).start().receive(0..1);
    jobs.each(|_, job| job.wait_until("the commit's answer", |job| job.metric("sink.written") == Some(1)));
    server.freeze();
    // One small write is one batch, so all of it is in one checkpoint.
    jobs.each(|it, job| it.send(job, &[lines(1..5, ""), it.refused_record(), lines(5..10, "")].concat()));
    jobs.wait_for_problem(&["has not answered"]).each(|_, job| {
        job.kill();
        copy(&job.path("state"), &job.path("state.old"));
        copy(&job.path("rejected.json"), &job.path("rejected.old"));
    });
    server.resume();
    for _ in 0..2 {
        jobs.each(|_, job| restore_backup(job)).start().receive(0..10);
        jobs.each(|_, job| job.wait_until("the rejected row", |job| !job.rejected().is_empty())).stop();
        jobs.assert_exactly_once(10);
    }

    jobs.send(10..20).start().receive(0..20).stop();
    jobs.each(|subject, job| {
        restore_backup(job);
        let error = job.run().unwrap_err();
        assert!(error.contains("SQ9011"), "{error}");
        assert_eq!(subject.received(job).len(), 20);
    });
}
