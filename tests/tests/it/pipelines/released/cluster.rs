//! Submits the savepoints to a cluster.

use std::fs;
use std::path::Path;

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

use super::files::{copy_case, entries, has_extension};
use super::released;
use super::rows::{Files, compare, read_expected, read_output};

/// The cases that were interrupted exactly halfway through their input, and that do not depend on the date.
const CASES: [(&str, &str); 10] = [
    ("aggregates", "savepoint"),
    ("joins", "killed/savepoint"),
    ("keys", "savepoint"),
    ("operators", "killed/savepoint"),
    ("over", "savepoint"),
    ("python", "savepoint"),
    ("spilled", "killed/savepoint"),
    ("unbounded_joins", "savepoint"),
    ("updating", "killed/savepoint"),
    ("windows", "savepoint"),
];

/// Removes the rows that the savepoints cover.
///
/// Their positions belong to relative paths. A cluster has absolute paths, so it reads each file from its start.
fn drop_first_half(input: &Path) {
    let json = entries(input).into_iter().filter(|path| has_extension(path, "jsonl"));

    for path in json.chain(entries(&input.join("replies"))) {
        let text = fs::read_to_string(&path).unwrap();
        let mut lines: Vec<_> = text.split_inclusive('\n').collect();
        let header = usize::from(has_extension(&path, "csv"));

        lines.drain(header..lines.len() / 2);
        fs::write(path, lines.concat()).unwrap();
    }
}

fn submit(cluster: &Whole, folder: &Path, savepoint: &Path) {
    let topology = folder.join("topology.toml");
    let mut text = fs::read_to_string(&topology).unwrap();
    for option in ["path = \"", "script = \""] {
        text = text.replace(option, &format!("{option}{}/", folder.display()));
    }
    fs::write(&topology, text).unwrap();

    cluster.json(&["submit", topology.to_str().unwrap(), "--from", savepoint.to_str().unwrap(), "--wait"]).unwrap();
}

mod soak {
    use super::*;

    /// The tests of `squall-pipeline` resume the same savepoints in local runs.
    #[test]
    #[ignore = "soak"]
    fn savepoints_resume_on_a_cluster() {
        let cluster = Whole::start(1, 2);

        for (name, savepoint) in CASES {
            let case = released(name);
            let folder = cluster.folder().join(name);
            copy_case(&case, &folder);
            drop_first_half(&folder.join("input"));

            submit(&cluster, &folder, &case.join(savepoint));

            let expected = read_expected(&case, savepoint);
            let check_output = || compare(&read_output(&folder.join("out"), Files::Finished), &expected);
            wait_for(&format!("the output of {name}"), check_output);

            // Stopping the topology finishes any file with further rows.
            cluster.json(&["kill", name, "--wait"]).unwrap();
            assert_eq!(check_output(), Ok(()), "{name}");
        }
    }
}
