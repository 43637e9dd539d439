//! Finds the Java with which slots run Storm jars.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use squall_types::cluster::JAVA_TAG;

const OLDEST_VERSION: u32 = 17;
/// The masters take 64 tags, one of which is the worker's platform.
const MAX_TAGS: usize = 63;

/// The installation in `JAVA_HOME`, or else that of `java` on the `PATH`. It is `None` if that is too old.
pub(crate) static HOME: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let named = std::env::var_os("JAVA_HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
    let home = named.or_else(home_on_path)?.canonicalize().ok()?;

    (version(&std::fs::read_to_string(home.join("release")).ok()?)? >= OLDEST_VERSION).then_some(home)
});

/// Returns the configured tags, and the tag for Java if this machine has it.
pub(crate) fn tags(configured: &[String]) -> Vec<String> {
    let mut tags = configured.to_vec();
    if HOME.is_some() && tags.len() < MAX_TAGS && !tags.iter().any(|tag| tag == JAVA_TAG) {
        tags.push(JAVA_TAG.to_owned());
    }
    tags
}

fn home_on_path() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let java = std::env::split_paths(&path).find_map(|folder| folder.join("java").canonicalize().ok())?;
    java.ancestors().nth(2).map(Path::to_owned)
}

/// Returns the first number of the version in an installation's `release` file.
fn version(release: &str) -> Option<u32> {
    let version = release.lines().find_map(|line| line.strip_prefix("JAVA_VERSION=\""))?;
    version.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_comes_from_the_release_file() {
        assert_eq!(version("JAVA_VERSION_DATE=\"2025-04-15\"\nJAVA_VERSION=\"17.0.15\"\n"), Some(17));
        assert_eq!(version("JAVA_VERSION=\"25\""), Some(25));
        assert_eq!(version("JAVA_VERSION=\"1.8.0_452\""), Some(1));
        assert_eq!(version("OS_NAME=\"Linux\""), None);
    }
}
