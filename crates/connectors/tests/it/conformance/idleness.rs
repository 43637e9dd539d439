//! Helps to test that a source does not mistake records that it cannot read yet for silence.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::job::Job;

/// Gives a job event time from the field `at`, in seconds, and makes it idle soon.
pub fn timed(mut job: Job) -> Job {
    job.spec.source["fields"]["at"] = json!({ "type": "timestamp", "unit": "s" });
    (job.spec.event_time, job.spec.idle_after) = (Some("at".to_owned()), Some(Duration::from_millis(100)));
    job.spec.gated = true;
    job.open_gate();
    job
}

/// Waits for a record with the time 1, and asserts that the watermark then stays there for many times `idle_after`.
pub fn assert_not_idle(job: &Job) {
    job.wait_until("the first watermark", |job| job.watermark().is_some());
    let began = Instant::now();
    job.wait_until("time to pass", |_| began.elapsed().as_secs() >= 2);
    assert!(job.watermark() <= Some(1_000), "the source became idle:\n{}", job.log());
}
