//! `cargo xtask dist`: packs the binary, the manual and the deployment files into a tarball, and the
//! binary and the Python package into a wheel.

use std::env::consts::{ARCH, OS};
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::shell::Cmd;
use crate::workspace::{Metadata, empty_folder};

/// The files and folders that ship with the binary.
const FILES: [&str; 7] = ["README.md", "CHANGELOG.md", "LICENSE", "config", "deploy", "docs", "proto"];

/// The paths of the files to release.
pub struct Packages {
    pub tarball: PathBuf,
    pub wheel: PathBuf,
}

/// Builds the binary, the tarball and the wheel.
pub fn build() -> Result<Packages, Error> {
    package(&binary()?)
}

/// Builds the binary to release, and returns its path.
pub fn binary() -> Result<PathBuf, Error> {
    let build = Cmd::cargo(&["build", "--profile=dist", "--locked", "--package=squall-cli", "--features=onnx"]);
    build.vendored_openssl().env("SQUALL_UI", "required").run()?;
    Ok(Metadata::read()?.target_directory.join("dist/squall"))
}

/// Builds the tarball and the wheel around an existing binary.
pub fn package(binary: &Path) -> Result<Packages, Error> {
    let metadata = Metadata::read()?;
    let version = &metadata.package("cli")?.version;
    let name = format!("squall-{version}-{ARCH}-{OS}");
    let out = metadata.target_directory.join("tarball");
    let staged = empty_folder(out.join(&name))?;
    // Only tracked files ship, because the scripts in `deploy` leave private keys in that folder.
    let tracked = out.join("tracked.tar");
    let archive = Cmd::at(Path::new("git"), &["archive", "--output"]).arg(&tracked).arg("HEAD").args(FILES);
    archive.within(metadata.workspace_root.clone()).run()?;
    Cmd::at(Path::new("tar"), &["-xf"]).arg(&tracked).within(staged.clone()).run()?;
    std::fs::copy(binary, staged.join("squall")).map_err(|source| Error::File { path: binary.into(), source })?;
    let tarball = out.join(format!("{name}.tar.gz"));
    Cmd::at(Path::new("tar"), &["-czf"]).arg(&tarball).arg(name).within(out.clone()).run()?;
    let pack = Cmd::at(Path::new("python3"), &["crates/subprocess/python/build_wheel.py"]);
    let wheel =
        pack.arg(staged.join("squall")).arg(version).arg(out).within(metadata.workspace_root.clone()).output()?;
    Ok(Packages { tarball, wheel: wheel.trim_end().into() })
}
