//! Finds and copies the files of the releases. The cluster tests include this module too.

use std::fs;
use std::path::{Path, PathBuf};

pub fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

pub fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

pub fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|it| it == extension)
}

pub fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir_all(to).unwrap();
        entries(from).iter().for_each(|path| copy(path, &to.join(name(path))));
    } else {
        fs::copy(from, to).unwrap();
    }
}

/// Copies the input, the topologies, the scripts and the models of a case to `folder`, and creates an empty `out/`.
pub fn copy_case(case: &Path, folder: &Path) {
    copy(&case.with_file_name("input"), &folder.join("input"));

    for path in entries(case) {
        if ["toml", "sql", "py", "model"].iter().any(|extension| has_extension(&path, extension)) {
            copy(&path, &folder.join(name(&path)));
        }
    }

    // The release counted the day for which this case was stopped. Its groups now expire only in running time.
    if name(case) == "wall_clock" {
        let path = folder.join("topology.toml");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, text.replace("ttl = \"1h\"", "ttl = \"1ms\"")).unwrap();
    }

    fs::create_dir(folder.join("out")).unwrap();
}
