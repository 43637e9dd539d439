//! `cargo xtask test`: the first test tier, which every change must pass.

use std::time::Duration;

use crate::error::Error;
use crate::shell::Cmd;
use crate::steps::Steps;
use crate::workspace::{Metadata, SHARED_FEATURES};
use crate::{tools, ui};

const SDK: &str = "squall";
const PROCESS_TESTS: &str = "squall-tests";
const CLI: &str = "squall-cli";
const DASHBOARD: &str = "squall-dashboard";
const RUNTIME: &str = "squall-runtime";
const ONNX_PACKAGES: [&str; 2] = ["squall-operators", "squall-pipeline"];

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
    /// Also run the other checks of `cargo xtask verify`, in parallel with the tests.
    #[arg(long)]
    checks: bool,
    /// More arguments for nextest, such as `--lib` or `--no-capture`.
    #[arg(last = true, value_name = "NEXTEST_ARGS")]
    extra: Vec<String>,
}

/// Runs the selected tests. Without a filter, also runs doctests, examples and browser tests.
///
/// Cluster tests mostly wait, so the browser tests, doctests and checks run in parallel with them.
pub fn run(options: &Options) -> Result<(), Error> {
    let metadata = Metadata::read()?;
    let package = options.name.as_deref().map(|name| metadata.package(name)).transpose()?;
    let includes = |name: &str| package.is_none_or(|package| package.name == name);
    let selection = package.map_or_else(|| "--workspace".to_owned(), |package| format!("--package={}", package.name));

    let mut steps = Steps::default();
    let mut ignored = None;
    if includes(PROCESS_TESTS) {
        tools::python()?;
        if tools::can_create_hosts()? {
            // Needing root is the only reason for `#[ignore]`.
            ignored = Some("--run-ignored=all");
        } else {
            steps.skip("root tests", tools::NEEDS_ROOT);
        }
    }
    let is_unfiltered = options.filter.is_none() && options.extra.is_empty();
    let (examples, browser) = (is_unfiltered && includes(SDK), is_unfiltered && includes(DASHBOARD));

    // Cargo and npm do one job at a time, so the foreground gets all that it needs before the background starts.
    let (mut tests, mut browser_tests) = (Vec::new(), None);
    let build = || {
        if includes(PROCESS_TESTS) || includes(CLI) || browser {
            build_programs()?;
        } else if examples {
            Cmd::cargo(&["build", "--locked", "--examples", "--package", SDK, SHARED_FEATURES]).run()?;
        }
        if browser {
            browser_tests = Some(ui::prepare_tests(&metadata)?);
        }
        if is_unfiltered {
            for (name, args) in suites(package.map(|package| package.name.as_str())) {
                tests.push((name, build_suite(&metadata, name, args)?));
            }
        } else {
            let filtered = tools::nextest()?.args([&selection, SHARED_FEATURES]);
            tests.push(("tests", filtered.args(&options.filter).args(&options.extra)));
        }
        Ok(())
    };
    if !steps.run("build", build) {
        return steps.finish();
    }

    let mut background = Vec::new();
    background.extend(browser_tests.map(|command| ("browser", command)));
    if is_unfiltered && package.is_none_or(|package| package.targets.iter().any(|target| target.doctest)) {
        let doctests = Cmd::cargo(&["test", "--doc", "--quiet", "--locked", &selection, SHARED_FEATURES]);
        background.push(("doctests", doctests.niced()));
    }
    // The checks come last, because they can use every core if the tests end first.
    if options.checks {
        background.push(("checks", Cmd::cargo(&["xtask", "verify", "--skip=tests"]).niced()));
    }
    steps.run_beside(background, |steps| {
        for (name, command) in tests {
            steps.run(name, || command.args(ignored).run());
        }
        if examples {
            steps.run("examples", || run_examples(&metadata));
        }
    });
    steps.finish()
}

/// Returns the names and cargo arguments of the builds that hold all tests of `package`, or of the workspace.
///
/// The packages with ONNX support get a build of their own. That runtime would double the size of the `squall` binary,
/// which every cluster test hashes, copies and starts.
///
/// The runtime's unit tests are built without optimisation, which would take longer than it saves.
fn suites(package: Option<&str>) -> Vec<(&'static str, Vec<String>)> {
    let select = |name: &str| format!("--package={name}");
    let with_onnx = |names: &[&str]| names.iter().copied().map(select).chain(["--features=onnx".to_owned()]).collect();
    let unoptimised = format!("--config=profile.dev.package.{RUNTIME}.opt-level=0");
    // Without `--tests`, cargo would also build the library with that setting.
    let runtime = vec![select(RUNTIME), "--tests".to_owned(), unoptimised];
    match package {
        Some(RUNTIME) => vec![("tests", runtime)],
        Some(name) if ONNX_PACKAGES.contains(&name) => vec![("tests", with_onnx(&[name]))],
        Some(name) => vec![("tests", vec![select(name)])],
        None => {
            let excluded = ONNX_PACKAGES.into_iter().chain([RUNTIME]).map(|name| format!("--exclude={name}"));
            let others = ["--workspace".to_owned()].into_iter().chain(excluded).collect();
            vec![("tests", others), ("operators", with_onnx(&ONNX_PACKAGES)), ("runtime", runtime)]
        }
    }
}

/// Builds tests, and returns a command that runs them without waiting for cargo's lock on the target folder.
fn build_suite(metadata: &Metadata, name: &str, args: Vec<String>) -> Result<Cmd, Error> {
    let nextest = tools::nextest_program()?;
    let list = nextest.clone().args(["list", "--locked", "--list-type=binaries-only", "--message-format=json"]);
    let binaries = list.args(args).arg(SHARED_FEATURES).output()?;
    let path = metadata.target_directory.join(format!("{name}-binaries.json"));
    std::fs::write(&path, binaries).map_err(|source| Error::File { path: path.clone(), source })?;
    Ok(nextest.args(["run", "--binaries-metadata"]).arg(path))
}

/// Builds the `squall` binary, the chaos driver and the example topologies that cluster tests run.
pub fn build_programs() -> Result<(), Error> {
    Cmd::cargo(&["build", "--locked", "--workspace", "--bin=squall", "--bin=squall-chaos", "--examples"]).run()
}

fn run_examples(metadata: &Metadata) -> Result<(), Error> {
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

    #[test]
    fn only_test_builds_can_inject_bugs() {
        let injects = |selection| features(selection).values().any(|features| features.contains("planted"));
        assert!(injects(SHARED_FEATURES));
        for product in ["--package=squall-cli", "--package=squall-benches", "--package=squall-runner"] {
            assert!(!injects(product), "{product}");
        }
    }
}
