//! Tests that the leader makes each of the decisions that depend on metrics.

use std::process::Command;

#[test]
fn each_story_leads_to_its_decisions() {
    let stories = [
        ("cut-from-server", "Healed"),
        ("cut-from-workers", "Healed"),
        ("dead-server", "HealingFailed"),
        ("second-sick-worker", "Healed"),
        ("good-update", "TrialPassed"),
        ("rejecting-update", "TrialFailed"),
        ("stalling-update", "TrialFailed"),
        ("surge", "Shrank"),
    ];

    for (story, decision) in stories {
        let mut command = Command::new(env!("CARGO_BIN_EXE_squall-sim-slots"));
        let output = command.args(["run", "1", "--trace", "--story", story]).output().unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && stdout.contains(&format!("{decision:?}")), "{story}:\n{stdout}");
    }
}
