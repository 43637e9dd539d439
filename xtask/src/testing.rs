//! `cargo xtask test`: the first test tier, which every change must pass.

use std::time::Duration;

use crate::error::Error;
use crate::shell::Cmd;
use crate::steps::Steps;
use crate::workspace::{Metadata, SHARED_FEATURES};
use crate::{sim, tools, ui};

const SDK: &str = "squall";
const PROCESS_TESTS: &str = "squall-tests";
const CLI: &str = "squall-cli";
const DASHBOARD: &str = "squall-dashboard";

/// An example must exit within this time.
const EXAMPLE_LIMIT: Duration = Duration::from_secs(60);

/// Selects the tests to run.
#[derive(clap::Args, Default)]
pub struct Options {
    /// Test only this crate, such as `engine`, `cli`, `sim` or `tests` (clusters of real processes).
    #[arg(value_name = "CRATE")]
    name: Option<String>,
    /// Run only the tests whose name contains this text.
    filter: Option<String>,
    /// More arguments for nextest, such as `--lib` or `--no-capture`.
    #[arg(last = true, value_name = "NEXTEST_ARGS")]
    extra: Vec<String>,
}

/// Runs the selected tests. Without a filter, also runs doctests, examples and browser tests.
pub fn run(options: &Options) -> Result<(), Error> {
    let metadata = Metadata::read()?;
    let package = options.name.as_deref().map(|name| metadata.package(name)).transpose()?;
    let includes = |name: &str| package.is_none_or(|package| package.name == name);
    let selection = package.map_or_else(|| "--workspace".to_owned(), |package| format!("--package={}", package.name));
    let nextest = tools::nextest()?.args(&options.filter).args(&options.extra);

    let mut steps = Steps::default();
    let mut tests = nextest.clone().args([&selection, SHARED_FEATURES]);
    if package.is_some_and(|package| sim::PACKAGES.contains(&package.name.as_str())) {
        tests = tests.arg(sim::FEATURE);
    }
    if includes(PROCESS_TESTS) {
        tools::python()?;
        if tools::can_create_hosts()? {
            // Needing root is the only reason for `#[ignore]`.
            tests = tests.arg("--run-ignored=all");
        } else {
            steps.skip("root tests", tools::NEEDS_ROOT);
        }
    }
    if (includes(PROCESS_TESTS) || includes(CLI)) && !steps.run("programs", build_programs) {
        return steps.finish();
    }
    steps.run("tests", || tests.run());
    if options.filter.is_none() && options.extra.is_empty() {
        if package.is_none_or(|package| package.targets.iter().any(|target| target.doctest)) {
            let doctests = Cmd::cargo(&["test", "--doc", "--quiet", "--locked", &selection, SHARED_FEATURES]);
            steps.run("doctests", || doctests.run());
        }
        if includes(SDK) {
            steps.run("examples", || run_examples(&metadata));
        }
        if includes(DASHBOARD) {
            steps.run("browser", || build_programs().and_then(|()| ui::test(&metadata)));
        }
    }
    if package.is_none() {
        // A separate cargo call keeps the injected bugs out of the programs tested above.
        steps.run("simulations", || sim::select(nextest).run());
    }
    steps.finish()
}

/// Builds the `squall` binary, the chaos driver and the example topologies that cluster tests run.
pub fn build_programs() -> Result<(), Error> {
    Cmd::cargo(&["build", "--locked", "--workspace", "--bin=squall", "--bin=squall-chaos", "--examples"]).run()
}

fn run_examples(metadata: &Metadata) -> Result<(), Error> {
    Cmd::cargo(&["build", "--quiet", "--locked", "--examples", "--package", SDK, SHARED_FEATURES]).run()?;
    metadata.examples(SDK).into_iter().try_for_each(|name| {
        println!("\nexample {name}");
        Cmd::at(&metadata.target_directory.join("debug/examples").join(name), &[]).run_within(EXAMPLE_LIMIT)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn features(selection: &str) -> BTreeMap<String, BTreeSet<String>> {
        let tree = Cmd::cargo(&["tree", "--locked", "--prefix=none", "--format={p}|{f}", selection]).output().unwrap();
        let mut features = BTreeMap::<_, BTreeSet<_>>::new();
        for (package, list) in tree.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once('|')) {
            features.entry(package.to_owned()).or_default().extend(list.split_terminator(',').map(str::to_owned));
        }
        features
    }

    #[test]
    fn testing_one_crate_uses_the_same_dependency_features_as_testing_all() {
        let (all, shared) = (features("--workspace"), features(SHARED_FEATURES));
        assert!(shared.keys().any(|package| package.starts_with("tokio ")));
        for (package, features) in shared {
            assert_eq!(features, all[&package], "enable the missing features of {package} in xtask/features");
        }
    }
}
