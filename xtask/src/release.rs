//! The source trees of released commits.

use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::shell::Cmd;
use crate::workspace::{Metadata, empty_folder};

/// The commits of all releases, oldest first.
pub const RELEASES: [&str; 5] = ["3c33707", "aa83f8c9", "859b3438", "e14c1b8b", "197a9aba"];

/// The commit of the latest release.
pub const LATEST: &str = RELEASES[RELEASES.len() - 1];

/// A commit that is unpacked in the target folder.
pub struct Release {
    /// The folder for everything that is built from this commit.
    pub folder: PathBuf,
    /// The commit's files.
    pub tree: PathBuf,
}

impl Release {
    /// Unpacks a commit.
    pub fn unpack(metadata: &Metadata, commit: &str) -> Result<Self, Error> {
        let git = |args: &[&str]| Cmd::at(Path::new("git"), args).within(metadata.workspace_root.clone());
        let hash = git(&["rev-parse", "--verify", commit]).output().map_err(|_| Error::NoCommit(commit.to_owned()))?;

        // One folder per commit: `git archive` dates files by their commit, and cargo would not rebuild for older files.
        let folder = metadata.target_directory.join("upgrade").join(hash.trim());
        let tree = empty_folder(folder.join("tree"))?;
        let archive = folder.join("tree.tar");

        git(&["archive", commit, "--output"]).arg(&archive).run()?;
        Cmd::at(Path::new("tar"), &["-xf"]).arg(archive).within(tree.clone()).run()?;
        Ok(Self { folder, tree })
    }
}
