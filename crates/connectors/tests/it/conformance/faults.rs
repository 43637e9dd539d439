//! The cases for input that grows or is copied, and for a target that refuses every row.

use super::{Jobs, Subject, lines};
use crate::job::Job;

/// A source's lag must keep growing while a rate limit keeps the source from being polled.
pub(super) fn lag_grows_under_back_pressure(subjects: &[&dyn Subject]) {
    let sources: Vec<_> = subjects.iter().copied().filter(|it| it.measures_lag()).collect();
    let mut jobs = Jobs::create(&sources, "growing_lag");
    jobs.each(|_, job| job.spec.rate = Some(0.01)).send(0..5_000).start();
    jobs.each(|_, job| job.wait_until("the first row", |job| job.metric("source.records") > Some(0)));
    jobs.each(|subject, job| {
        for round in 1..=2 {
            let before = job.metric("source.lag").unwrap_or(0);
            subject.send(job, &lines(round * 5_000..(round + 1) * 5_000, ""));
            job.wait_until("a higher lag", |job| job.metric("source.lag") > Some(before));
        }
    });
}

/// `replace` puts a new file or object with the given content in the place of the last one.
pub(super) fn longer_copy_is_not_read_again(subject: &dyn Subject, replace: impl Fn(&Job, &str)) {
    let mut jobs = Jobs::create(&[subject], "longer_copy");
    let grow = |count| {
        let replace = &replace;
        move |_: &dyn Subject, job: &mut Job| replace(job, &lines(0..count, ""))
    };
    jobs.each(|_, job| (job.spec.durable, job.spec.tasks) = (true, subject.tasks()));
    jobs.each(grow(100)).start().receive(0..100).each(grow(130)).receive(0..130).stop();
    jobs.each(grow(160)).start().receive(0..160).stop();
    jobs.each(|subject, job| assert_eq!(subject.received(job).len(), 160, "{}", job.log()));

    // A copy that arrives while the earlier version is partly read.
    let mut jobs = Jobs::create(&[subject], "longer_copy_of_partly_read");
    jobs.each(grow(1_000)).each(|_, job| job.interrupt()).each(grow(1_100)).start().receive(0..1_100).stop();
    jobs.each(|subject, job| assert_eq!(subject.received(job).len(), 1_100, "{}", job.log()));
}

/// A fault of the target holds rows and rejects none. `set_broken` makes a job's target refuse every row, or repairs it.
#[cfg(any(feature = "mysql", feature = "nats", feature = "postgres", feature = "redis"))]
pub(super) fn refusing_target_holds_rows(sinks: &[&dyn Subject], set_broken: impl Fn(&Job, bool)) {
    let mut jobs = Jobs::create(sinks, "refusing_target");
    jobs.send(0..1).start().receive(0..1).wait_for_acks(1);
    jobs.each(|_, job| set_broken(job, true)).send(1..20).wait_for_problem(&[]).assert_acked_at_most(1);
    jobs.each(|_, job| set_broken(job, false)).receive(0..20).wait_for_recovery().stop();
    jobs.each(|subject, job| {
        assert!(job.rejected().is_empty(), "{:?}", job.rejected());
        assert_eq!(subject.received(job).len(), 20, "a refusal repeated rows:\n{}", job.log());
    });
}
