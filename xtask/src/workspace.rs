//! Loads the workspace's cargo metadata and the text of its files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::error::Error;
use crate::shell::Cmd;

/// Added to every package selection, so that all selections share one build of the dependencies.
pub const SHARED_FEATURES: &str = "--package=xtask-features";

/// The parts of `cargo metadata --no-deps` that the tasks use.
#[derive(Debug, Deserialize)]
pub struct Metadata {
    /// The workspace's own packages.
    pub packages: Vec<Package>,
    /// The folder of the workspace.
    pub workspace_root: PathBuf,
    /// The build directory.
    pub target_directory: PathBuf,
}

/// A package of the workspace.
#[derive(Debug, Deserialize)]
pub struct Package {
    /// The name, such as `squall-types`.
    pub name: String,
    /// The package's version.
    #[serde(default)]
    pub version: String,
    /// The registries that the package may be published to, or `None` for any.
    pub publish: Option<Vec<String>>,
    /// The path of the package's Cargo.toml.
    pub manifest_path: PathBuf,
    /// The package's dependencies of all kinds.
    pub dependencies: Vec<Dependency>,
    /// The package's build targets.
    pub targets: Vec<Target>,
}

/// One dependency of a package.
#[derive(Debug, Deserialize)]
pub struct Dependency {
    /// The package's name.
    pub name: String,
    /// `None` for a normal one, else `dev` or `build`.
    pub kind: Option<String>,
    /// The folder, when it is a path dependency.
    pub path: Option<PathBuf>,
}

/// A build target of a package.
#[derive(Debug, Deserialize)]
pub struct Target {
    /// The target's name.
    pub name: String,
    /// The target's kinds, such as `lib`, `bin` or `example`.
    pub kind: Vec<String>,
    /// Whether cargo runs its doctests.
    #[serde(default)]
    pub doctest: bool,
}

impl Dependency {
    /// Returns `true` unless this is a dev-dependency.
    pub fn is_built_on(&self) -> bool {
        self.kind.as_deref() != Some("dev")
    }
}

impl Metadata {
    /// Runs `cargo metadata` without changing Cargo.lock.
    pub fn read() -> Result<Self, Error> {
        let cmd = Cmd::cargo(&["metadata", "--no-deps", "--locked", "--format-version", "1"]);
        serde_json::from_str(&cmd.output()?).map_err(|source| Error::Json { command: cmd.to_string(), source })
    }

    /// Finds a package by name. The prefix `squall-` is optional.
    pub fn package(&self, name: &str) -> Result<&Package, Error> {
        let short = |name: &str| name.trim_start_matches("squall-").to_owned();
        self.packages.iter().find(|it| short(&it.name) == short(name)).ok_or_else(|| {
            let known: Vec<_> = self.packages.iter().map(|it| short(&it.name)).collect();
            Error::NoCrate { name: name.to_owned(), known: known.join(", ") }
        })
    }

    /// The names of a package's examples.
    pub fn examples(&self, package: &str) -> Vec<&str> {
        let packages = self.packages.iter().filter(|it| it.name == package);
        let targets = packages.flat_map(|it| &it.targets);
        targets.filter(|it| it.kind.iter().any(|kind| kind == "example")).map(|it| it.name.as_str()).collect()
    }

    /// A package's folder within the workspace, with `/` between parts.
    pub fn folder(&self, package: &Package) -> String {
        let folder = package.manifest_path.parent().unwrap_or(&self.workspace_root);
        relative(&self.workspace_root, folder)
    }
}

/// The texts of the workspace's files, by their path within it.
pub type Files = BTreeMap<String, String>;

/// Names that hold none of the project's own files. In a git worktree, `.git` is a file.
const SKIPPED: [&str; 4] = ["target", ".git", "node_modules", "proptest-regressions"];

/// Reads every text file of the workspace, and leaves out what is not UTF-8.
pub fn read_files(root: &Path) -> Result<Files, Error> {
    let mut files = Files::new();
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        let fail = |source| Error::File { path: folder.clone(), source };
        for entry in fs::read_dir(&folder).map_err(fail)? {
            let entry = entry.map_err(fail)?;
            if SKIPPED.iter().any(|skipped| entry.file_name() == *skipped) {
                continue;
            }
            let kind = entry.file_type().map_err(fail)?;
            let path = entry.path();
            if kind.is_dir() {
                folders.push(path);
            } else if kind.is_file() {
                let bytes = fs::read(&path).map_err(|source| Error::File { path: path.clone(), source })?;
                files.extend(String::from_utf8(bytes).ok().map(|text| (relative(root, &path), text)));
            }
        }
    }
    Ok(files)
}

/// Creates an empty folder, replacing any that exists, and returns its path.
pub fn empty_folder(path: PathBuf) -> Result<PathBuf, Error> {
    let removed = if path.exists() { fs::remove_dir_all(&path) } else { Ok(()) };
    match removed.and_then(|()| fs::create_dir_all(&path)) {
        Ok(()) => Ok(path),
        Err(source) => Err(Error::File { path, source }),
    }
}

fn relative(root: &Path, path: &Path) -> String {
    let parts = path.strip_prefix(root).unwrap_or(path).components();
    parts.map(|part| part.as_os_str().to_string_lossy()).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = r#"{"packages":[{"name":"squall","manifest_path":"/w/crates/squall/Cargo.toml",
        "dependencies":[{"name":"tokio","kind":null,"path":null},{"name":"proptest","kind":"dev"}],
        "targets":[{"name":"squall","kind":["lib"]},{"name":"word-count","kind":["example"]}]}],
        "workspace_root":"/w","target_directory":"/w/target","version":1}"#;

    #[test]
    fn metadata_gives_examples_folders_and_dependency_kinds() {
        let metadata: Metadata = serde_json::from_str(SAMPLE).unwrap();
        assert_eq!(metadata.examples("squall"), ["word-count"]);
        assert_eq!(metadata.examples("squall-cli"), [""; 0]);
        let squall = &metadata.packages[0];
        assert_eq!(metadata.folder(squall), "crates/squall");
        assert_eq!(squall.dependencies.iter().map(Dependency::is_built_on).collect::<Vec<_>>(), [true, false]);
    }

    #[test]
    fn the_files_of_this_crate_are_found_by_their_path() {
        let files = read_files(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert!(files["src/workspace.rs"].contains("the_files_of_this_crate_are_found_by_their_path"));
    }
}
