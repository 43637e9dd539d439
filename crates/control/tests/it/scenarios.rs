//! Runs the placement scenarios in `tests/scenarios`.
//!
//! Each command is followed by its expected output, indented. `SQUALL_WRITE_GOLDEN=1` regenerates the output.

use std::fs;
use std::path::{Path, PathBuf};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios")
}

#[test]
fn each_scenario_matches_its_expected_output() {
    let mut scenarios: Vec<_> = fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path()).collect();
    scenarios.sort();
    assert!(scenarios.len() >= 12, "only {} scenarios", scenarios.len());
    let mut wrong = Vec::new();
    for scenario in scenarios {
        let expected = fs::read_to_string(&scenario).unwrap();
        let actual = crate::script::run(&expected).unwrap_or_else(|fault| panic!("{}: {fault}", scenario.display()));
        if crate::common::writes_golden() {
            fs::write(&scenario, actual).unwrap();
        } else if expected != actual {
            wrong.push(format!("{}:\n{actual}", scenario.display()));
        }
    }
    assert!(wrong.is_empty(), "set SQUALL_WRITE_GOLDEN=1 to update the scenarios\n{}", wrong.join("\n"));
}

#[test]
fn an_invalid_script_line_is_rejected() {
    for line in ["dance", "kill-worker nobody", "why nothing [1 1]", "add-worker", "submit a b", "add-worker w slots=x"]
    {
        assert!(crate::script::run(line).is_err(), "{line}");
    }
}
