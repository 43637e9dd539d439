//! Writes the rows that a killed run has staged for a sink without transactions.

use std::fs;

use super::{case_of, resume_command};

#[test]
fn staged_alerts_are_written_and_then_resolved() {
    let case = case_of("0.5.0", "deferred");
    let folder = tempfile::tempdir().unwrap();

    let output = resume_command(&case, "state", folder.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let printed = String::from_utf8(output.stdout).unwrap();
    let expected = fs::read_to_string(case.join("printed.jsonl")).unwrap();

    // Only the rows of one key have an order.
    for key in [r#""k":0"#, r#""k":1"#] {
        let rows = |text: &str| Vec::from_iter(text.lines().filter(|line| line.contains(key)).map(str::to_owned));
        assert_eq!(rows(&printed), rows(&expected));
    }
}
