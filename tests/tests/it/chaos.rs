//! Half a minute of chaos from a fixed seed. `cargo xtask soak` runs longer, from a fresh seed.

use std::time::Duration;

use squall_tests::chaos::{Options, run};

#[tokio::test]
#[ignore = "needs root"]
async fn no_acked_message_is_missing_after_half_a_minute_of_faults() {
    let (time, patience) = (Duration::from_secs(30), Duration::from_secs(120));
    let report = run(Options { seed: 1, time, rate: 1_000, patience, full_rate: false }).await;
    println!("{report}");
    assert!(report.faults() > 0 && report.balance.is_some_and(|balance| balance.acked > 0), "{report}");
}
