//! A few minutes of chaos. `cargo xtask chaos` runs for longer, and from any seed.

use std::time::Duration;

use squall_tests::chaos::{Options, run};
use squall_tests::hosts::are_to_be_had;

/// How long faults go on.
const TIME: Duration = Duration::from_secs(300);
/// Whether one is made good isn't a matter of seconds on a machine that does other things too.
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test]
async fn nothing_acked_is_missing_after_minutes_of_kills_stops_cuts_moves_and_full_disks() {
    if !are_to_be_had("chaos") {
        return;
    }
    // Each day another schedule; the same all day, so that a failure can be looked at.
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("it is after 1970");
    let seed = since.as_secs() / (24 * 60 * 60);
    println!("cargo xtask chaos --seed {seed}");
    let report = run(Options { seed, time: TIME, rate: 1_000, patience: PATIENCE }).await;
    println!("{report}");
    assert!(report.faults() >= 10, "{report}");
}
