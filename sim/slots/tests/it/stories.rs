//! Tests that the leader heals, fails a trial and scales. A run of many seeds plays the other stories too.

use std::process::Command;

#[test]
fn stories_lead_to_their_decisions() {
    let stories = [
        ("silent-server", "HealingFailed"),
        ("rejecting-update", "TrialFailed"),
        ("mistyped-edit", "TrialFailed"),
        ("surge", "Shrank"),
    ];

    for (story, decision) in stories {
        let mut command = Command::new(env!("CARGO_BIN_EXE_squall-sim-slots"));
        let output = command.args(["run", "1", "--trace", "--story", story]).output().unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && stdout.contains(&format!("{decision:?}")), "{story}:\n{stdout}");
    }
}
