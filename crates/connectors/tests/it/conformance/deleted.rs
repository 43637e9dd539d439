//! The case for a source whose input is files, which can be deleted one by one.

use super::{Subject, lines};
use crate::job::Job;

/// Deletes a file while the source is stopped in the middle of it. `delete` removes the input that was sent first.
pub(super) fn check(subject: &dyn Subject, delete: impl Fn(&Job)) {
    eprintln!("case: deleted_input");
    let mut job = subject.create("deleted_input");
    subject.send(&job, &lines(0..4_000, ""));
    job.interrupt();
    delete(&job);
    subject.send(&job, &lines(5_000..5_010, ""));

    // A checkpoint makes the loss an error by default.
    job.start();
    job.wait_until("the error", |job| job.problem("source").is_some() && job.log().contains("on_loss"));
    assert_eq!(job.metric("source.lost").unwrap_or(0), 0);

    job.spec.source["on_loss"] = "skip".into();
    job.start();
    job.wait_until("the new input", |job| {
        subject.received(job).contains(&5_009) && job.metric("source.lost") == Some(1)
    });
    job.stop();
    assert!(job.log().contains("SQ9012"), "{}", job.log());

    job.spec.source["on_loss"] = "fail".into();
    subject.send(&job, &lines(5_010..5_011, ""));
    job.start();
    job.wait_until("the next record", |job| subject.received(job).contains(&5_010));
    job.stop();
    assert!(job.problem("source").is_none() && job.metric("source.lost") == Some(0), "{}", job.log());
    let new: Vec<_> = subject.received(&job).into_iter().filter(|id| *id >= 5_000).collect();
    assert_eq!(new, Vec::from_iter(5_000..5_011));
}
