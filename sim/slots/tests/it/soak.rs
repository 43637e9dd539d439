//! Tests that the invariants detect each injected bug.

use std::process::Command;

#[test]
#[ignore = "soak"]
fn every_injected_bug_is_detected() {
    let output = Command::new(env!("CARGO_BIN_EXE_squall-sim-slots")).arg("hunt").output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{stdout}");
    assert_eq!(stdout.matches(": found by seed ").count(), 10, "{stdout}");
}
