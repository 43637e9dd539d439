//! Large output for a shared path does not pass through the masters.

use std::fs;

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

const ROWS: usize = 8;
const FILE: &str = r#"name = "t"
checkpoints = {}
spout.rows = { type = "file", path = "FOLDER/in.jsonl", shared = true, follow = true, rate = 2, fields = { n = "int", text = "text" } }
sink.out = { type = "file", input = "rows", path = "FOLDER/out.jsonl", shared = true }
"#;

#[test]
fn another_worker_continues_from_staged_output_and_leaves_none_behind() {
    let cluster = Whole::start(1, 2);
    let folder = cluster.folder();
    let input: String = (0..ROWS).map(|n| format!("{{\"n\":{n},\"text\":\"{}\"}}\n", "x".repeat(1 << 20))).collect();
    fs::write(folder.join("in.jsonl"), &input).unwrap();

    let file = folder.join("t.toml");
    let text = FILE.replace("FOLDER", folder.to_str().unwrap());
    fs::write(&file, text).unwrap();
    cluster.json(&["apply", file.to_str().unwrap()]).unwrap();

    let output = || fs::read_to_string(folder.join("out.jsonl")).unwrap_or_default();
    wait_for("a commit", || if output().is_empty() { Err("no output") } else { Ok(()) });
    let slots = Vec::from_iter(cluster.slots("t").unwrap());
    cluster.kill_node(&slots[0].worker, &slots);

    wait_for("all rows, and no staged file", || {
        let staged = fs::read_dir(folder.join(".squall/staged")).unwrap().count();
        if staged == 0 && output() == input { Ok(()) } else { Err(format!("{staged} files, {} bytes", output().len())) }
    });
}
