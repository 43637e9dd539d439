//! The cases for a source whose server can remove or replace its input.

use super::{Subject, lines};
use crate::job::Job;

/// The ways in which a source's input can disappear.
pub(super) struct Faults<'a> {
    /// Removes the oldest records of the named input, until this many are left of the 600 that it has received.
    pub expire: &'a dyn Fn(&str, u64),
    /// Deletes the named input, and creates an empty one in its place.
    pub replace: &'a dyn Fn(&str),
}

const NAME: &str = "lost_input";
const REPORT: &str = "SQ9012";

/// Asserts that a loss stops a job with `on_loss = "fail"` each time, and then starts the job with `"skip"`.
fn fail_then_skip(subject: &dyn Subject, job: &mut Job, cause: &str) {
    let before = subject.received(job);
    job.spec.source["on_loss"] = "fail".into();
    for _ in 0..2 {
        let error = job.run().unwrap_err();
        assert!(error.contains(cause) && error.contains("on_loss"), "{error}");
        assert_eq!(subject.received(job), before);
    }
    job.spec.source["on_loss"] = "skip".into();
    job.start();
}

pub(super) fn check(subject: &dyn Subject, faults: &Faults<'_>) {
    eprintln!("case: {NAME}");
    let (mut job, mut expected) = (subject.create(NAME), Vec::new());
    let mut receive = |job: &Job, ids: std::ops::Range<i64>| {
        expected.extend(ids);
        job.wait_until("all records", |job| subject.received(job).last() == expected.last());
        assert_eq!(subject.received(job), expected, "{}", job.log());
    };
    job.spec.durable = true;
    subject.send(&job, &lines(0..100, ""));
    job.start();
    receive(&job, 0..100);
    job.stop();

    subject.send(&job, &lines(100..600, ""));
    (faults.expire)(NAME, 100);
    fail_then_skip(subject, &mut job, "before");
    receive(&job, 500..600);
    job.stop();
    assert!(job.metric("source.lost") == Some(400) && job.log().contains(REPORT), "{}", job.log());

    // The new input is longer than the old one, so the saved position exists in it.
    (faults.replace)(NAME);
    subject.send(&job, &lines(1_000..1_700, ""));
    fail_then_skip(subject, &mut job, "deleted");
    receive(&job, 1_000..1_700);
    job.stop();
    assert!(job.log().contains(REPORT), "{}", job.log());

    subject.send(&job, &lines(1_700..1_701, ""));
    job.start();
    receive(&job, 1_700..1_701);
    assert!(!job.log().contains(REPORT), "a loss was reported again:\n{}", job.log());

    (faults.replace)(NAME);
    subject.send(&job, &lines(2_000..2_010, ""));
    receive(&job, 2_000..2_010);
    job.stop();
    assert!(job.log().contains(REPORT), "{}", job.log());
}
