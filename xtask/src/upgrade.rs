//! `cargo xtask upgrade`: tests a rolling upgrade from an earlier commit to this tree.

use crate::error::Error;
use crate::release::Release;
use crate::shell::Cmd;
use crate::workspace::{Metadata, SHARED_FEATURES};
use crate::{testing, tools};

/// The file that declares the newest feature level.
const LEVEL_FILE: &str = "crates/control/src/level.rs";

/// Builds `squall` and the oracle topology at commit `from`, and runs the upgrade tests with them.
pub fn run(from: &str) -> Result<(), Error> {
    let Release { folder, tree } = Release::unpack(&Metadata::read()?, from)?;
    let source = std::fs::read_to_string(tree.join(LEVEL_FILE)).ok();
    let level = source.as_deref().and_then(feature_level).ok_or_else(|| Error::NoCommit(from.to_owned()))?;

    let build = Cmd::cargo(&["build", "--locked", "--workspace", "--bin=squall", "--example=oracle", "--target-dir"]);
    // This compiler may be newer than the release, and have lints that its code does not pass.
    let build = build.arg(&folder).arg(r#"--config=build.rustflags=["--cap-lints=allow"]"#);
    build.env("CARGO_PROFILE_DEV_DEBUG", "false").within(tree).run()?;

    testing::build_programs()?;
    tools::nextest()?
        .args(["--package=squall-tests", SHARED_FEATURES, "upgrade::", "with_an_older_sdk"])
        .env("SQUALL_BINARY_OF_BEFORE", folder.join("debug/squall"))
        .env("SQUALL_PROGRAM_OF_BEFORE", folder.join("debug/examples/oracle"))
        .env("SQUALL_LEVEL_OF_BEFORE", level.to_string())
        .run()
}

fn feature_level(source: &str) -> Option<u64> {
    source.split("NEWEST: FeatureLevel = FeatureLevel::new(").nth(1)?.split(')').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn levels_are_read_from_the_source() {
        assert_eq!(feature_level("pub const NEWEST: FeatureLevel = FeatureLevel::new(12);\n"), Some(12));
        assert_eq!(feature_level("pub const OLDEST: FeatureLevel = FeatureLevel::new(1);\n"), None);
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(LEVEL_FILE);
        assert!(feature_level(&std::fs::read_to_string(file).unwrap()) > Some(1));
    }
}
