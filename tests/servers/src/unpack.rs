//! Unpacks archives, and the Debian packages whose installation would start a service.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::install::{apt, cache, lock, require_root, search_path};
use crate::process::run;

/// Unpacks a `.tar.gz` over the files in `folder`.
pub(crate) fn archive(path: &Path, folder: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"]).arg(path).current_dir(folder);

    run(&mut tar, b"").unwrap_or_else(|error| panic!("{error}"));
}

/// Finds a program on the `PATH`, or else unpacks `packages` into the cache until one has it.
pub(crate) fn program(name: &str, packages: &[&str]) -> PathBuf {
    let _lock = lock("unpack");
    let unpacked = cache().join("programs");
    let find = || search_path().into_iter().chain([unpacked.clone()]).map(|dir| dir.join(name)).find(|it| it.is_file());
    for package in packages {
        if let Some(path) = find() {
            return path;
        }
        require_root(package);
        unpack(package, &unpacked).unwrap_or_else(|error| panic!("this test needs `{name}`; install it: {error}"));
    }
    find().expect("the packages contain the program")
}

fn unpack(package: &str, into: &Path) -> Result<(), String> {
    let work = tempfile::tempdir_in(cache()).expect("create a download directory");
    apt(&["download", package], work.path())?;
    run(Command::new("sh").args(["-c", "dpkg-deb --extract ./*.deb files"]).current_dir(work.path()), b"")?;
    fs::create_dir_all(into).expect("create the cache directory");
    let folders = ["bin", "sbin"].map(|folder| work.path().join("files/usr").join(folder));
    for program in folders.iter().flat_map(fs::read_dir).flatten().flatten() {
        fs::rename(program.path(), into.join(program.file_name())).expect("move a program into the cache");
    }
    Ok(())
}
