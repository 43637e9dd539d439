//! A few faults from a fixed seed. `cargo xtask soak` runs longer, from a fresh seed.

use std::time::Duration;

use squall_tests::chaos::{Options, run};

#[tokio::test]
#[ignore = "needs root"]
async fn no_acked_message_is_missing_after_a_few_faults() {
    let time = Duration::from_secs(10);
    let patience = Duration::from_secs(120);
    let report = run(Options { seed: 1, time, rate: 1_000, patience, full_rate: false }).await;
    println!("{report}");
    assert!(report.faults() > 0 && report.balance.is_some_and(|balance| balance.acked > 0), "{report}");
}
