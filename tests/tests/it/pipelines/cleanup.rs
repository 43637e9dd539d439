//! Clean-up deletes any number of old checkpoint files, and status shows when it cannot.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

const PIPELINE: &str = r#"
name = "ticks"
checkpoints = { interval = "200ms" }
spout.rows = { type = "generator", rate = 10, fields.id.type = "sequence" }
sink.out = { type = "stdout", input = "rows" }
"#;

/// With names of 128 bytes, a listing of this many files exceeds 4 MiB.
const OLD_FILES: usize = 33_000;

/// Copies one of the pipeline's checkpoint files, if it has any. Returns that file's folder and lineage.
fn copy_checkpoint_file(cluster: &Whole, copy: &Path) -> Option<(PathBuf, String)> {
    let folders = cluster.member("master-1").data_dir.join("checkpoints");
    let folder = fs::read_dir(folders).ok()?.flatten().next()?.path();

    for file in fs::read_dir(&folder).ok()?.flatten() {
        if let Some((lineage, _)) = file.file_name().to_str()?.split_once('-') {
            fs::copy(file.path(), copy).ok()?;
            return Some((folder, lineage.to_owned()));
        }
    }
    None
}

fn await_status(cluster: &Whole, condition: &str, is_met: impl Fn(&Value) -> bool) -> Value {
    wait_for(condition, || {
        let status = cluster.json(&["status"])?;
        if is_met(&status) { Ok(status) } else { Err(status.to_string()) }
    })
}

fn cleanup_concerns(status: &Value) -> Vec<&Value> {
    status["concerns"].as_array().unwrap().iter().filter(|concern| concern["code"] == "SQ2949").collect()
}

#[test]
fn many_old_files_are_deleted_and_one_that_cannot_be_is_amber() {
    let cluster = Whole::start(1, 1);
    let file = cluster.folder().join("ticks.toml");
    fs::write(&file, PIPELINE).unwrap();
    cluster.json(&["submit", file.to_str().unwrap(), "--wait"]).unwrap();

    // The old files must be intact, or the master would delete them as damaged.
    let intact = cluster.folder().join("intact");
    let (folder, lineage) = wait_for("a checkpoint", || copy_checkpoint_file(&cluster, &intact).ok_or("there is none"));

    // Files of generation 0 are obsolete. Links are quicker to create than files.
    for number in 0..OLD_FILES {
        fs::hard_link(&intact, folder.join(format!("{lineage}-0-0-old-{number:0103}"))).unwrap();
    }

    // Not even root can delete a folder as if it were a file. Its name follows those of the old files.
    let stuck = folder.join(format!("{lineage}-0-0-stuck-0"));
    fs::create_dir(&stuck).unwrap();

    // A master reads its folder only once.
    cluster.kill("master-1");
    let _master = cluster.start_all_again(&["master-1".to_owned()]);

    let status = await_status(&cluster, "issues of the slot and the master", |status| {
        status["health"] == "amber" && cleanup_concerns(status).len() == 2
    });
    for concern in cleanup_concerns(&status) {
        assert!(concern["cause"].as_str().unwrap().contains("Is a directory"), "{concern}");
        assert!(concern["next_step"].as_str().unwrap().starts_with("check"), "{concern}");
    }

    let names = fs::read_dir(&folder).unwrap().flatten().map(|file| file.file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().contains("-old-")).count(), 0);

    fs::remove_dir(&stuck).unwrap();
    await_status(&cluster, "a green status", |status| status["health"] == "green");
}
