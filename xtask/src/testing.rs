//! `cargo xtask test`: the tests that every change must pass, in two tiers.

use std::time::Duration;

use crate::error::Error;
use crate::shell::Cmd;
use crate::steps::Steps;
use crate::suite::{LeftOut, Scope, Suite};
use crate::workspace::{Metadata, SHARED_FEATURES};
use crate::{tools, ui};

const SDK: &str = "squall";
const PROCESS_TESTS: &str = "squall-tests";
const CLI: &str = "squall-cli";
const DASHBOARD: &str = "squall-dashboard";

/// The nextest filter that selects the quick tier.
const QUICK_TESTS: &str = include_str!("../../.config/quick-tests.filter");

/// An example must exit within this time.
const EXAMPLE_LIMIT: Duration = Duration::from_secs(60);

/// A part of the tests.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Tier {
    /// In-process tests, the SQL oracle and a few cluster tests. They need no root.
    Quick,
    /// All other tests, with the doctests, examples and browser tests.
    Rest,
    /// Both tiers.
    All,
}

impl Tier {
    fn nextest_profile(self) -> &'static str {
        match self {
            Self::Quick => "quick",
            Self::Rest => "rest",
            Self::All => "default",
        }
    }

    fn nextest_filter(self) -> Option<String> {
        match self {
            Self::Quick => Some(format!("--filterset={QUICK_TESTS}")),
            Self::Rest => Some(format!("--filterset=not ({QUICK_TESTS})")),
            Self::All => None,
        }
    }
}

/// Selects the tests to run.
#[derive(clap::Args, Default)]
pub struct Options {
    /// Test only this crate, such as `engine`, `cli`, `sim` or `tests` (clusters of real processes).
    #[arg(value_name = "CRATE")]
    name: Option<String>,
    /// Run only the tests whose name contains this text.
    filter: Option<String>,
    /// The tests to run [default: `quick`, or `all` with CRATE or NEXTEST_ARGS].
    #[arg(long)]
    tier: Option<Tier>,
    /// Also run the other checks of `cargo xtask verify`, in parallel with the tests.
    #[arg(long)]
    checks: bool,
    /// More arguments for nextest, such as `--lib` or `--no-capture`.
    #[arg(last = true, value_name = "NEXTEST_ARGS")]
    extra: Vec<String>,
}

impl Options {
    /// Selects every test of the workspace.
    pub fn all() -> Self {
        Self { tier: Some(Tier::All), ..Self::default() }
    }

    fn tier(&self) -> Tier {
        let has_selection = self.name.is_some() || !self.extra.is_empty();
        self.tier.unwrap_or(if has_selection { Tier::All } else { Tier::Quick })
    }
}

/// Runs the selected tests.
///
/// Cluster tests mostly wait, so the doctests and checks run beside them at a lower priority.
pub fn run(options: &Options) -> Result<(), Error> {
    let metadata = Metadata::read()?;
    let package = options.name.as_deref().map(|name| metadata.package(name)).transpose()?;
    let includes = |name: &str| package.is_none_or(|package| package.name == name);
    let selection = package.map_or_else(|| "--workspace".to_owned(), |package| format!("--package={}", package.name));
    let tier = options.tier();
    let profile = tier.nextest_profile();
    let scope = match package {
        Some(package) => Scope::Package(&package.name),
        None if tier == Tier::Quick => Scope::Quick,
        None => Scope::Workspace,
    };

    let mut steps = Steps::default();
    let mut ignored = None;
    if tier != Tier::Quick && includes(PROCESS_TESTS) {
        tools::python()?;
        if tools::can_create_hosts()? {
            // Each tier leaves out the soak tests, and all other ignored tests need root.
            ignored = Some("--run-ignored=all");
        } else {
            steps.skip("root tests", tools::NEEDS_ROOT);
        }
    }

    let has_extras = tier != Tier::Quick && options.filter.is_none() && options.extra.is_empty();
    let examples = has_extras && includes(SDK);
    let browser = has_extras && includes(DASHBOARD);

    // Cargo and npm do one job at a time, so the foreground gets all that it needs before the background starts.
    let mut tests = None;
    let mut left_out = None;
    let mut browser_tests = None;
    steps.run("build", || {
        // The quick tier's one build includes the programs that its tests run.
        let builds_programs = matches!(scope, Scope::Quick) && options.extra.is_empty();
        if !builds_programs && (includes(PROCESS_TESTS) || includes(CLI) || browser) {
            build_programs()?;
        } else if examples {
            Cmd::cargo(&["build", "--locked", "--examples", "--package", SDK, SHARED_FEATURES]).run()?;
        }
        if browser {
            browser_tests = Some(ui::prepare_tests(&metadata)?);
        }

        if options.extra.is_empty() {
            let suite = Suite::build(&metadata, scope)?;
            left_out = (tier == Tier::Quick).then(|| suite.left_out(QUICK_TESTS)).transpose()?;
            tests = Some(suite.run(profile));
        } else {
            tests = Some(tools::nextest()?.args([&selection, SHARED_FEATURES, "--profile", profile]));
        }
        Ok(())
    });
    let Some(tests) = tests else { return steps.finish() };

    let mut background = Vec::new();
    if has_extras && package.is_none_or(|package| package.targets.iter().any(|target| target.doctest)) {
        let doctests = Cmd::cargo(&["test", "--doc", "--quiet", "--locked", &selection, SHARED_FEATURES]);
        background.push(("doctests", doctests.niced()));
    }
    // The checks come last, because they can use every core if the tests end first.
    if options.checks {
        background.push(("checks", Cmd::cargo(&["xtask", "verify", "--skip=tests"]).niced()));
    }
    steps.run_beside(background, |steps| {
        steps.run("tests", || {
            tests.args(tier.nextest_filter()).args(ignored).args(&options.filter).args(&options.extra).run()
        });
        // The browser has a session of its own, to which Linux can give half of the CPU. That would starve cluster tests.
        if let Some(browser_tests) = browser_tests {
            steps.run("browser", || browser_tests.run());
        }
        if examples {
            steps.run("examples", || run_examples(&metadata));
        }
    });

    println!("\nThe time of each test is in target/nextest/{profile}/junit.xml.");
    left_out.iter().for_each(print_left_out);
    steps.finish()
}

fn print_left_out(left_out: &LeftOut) {
    println!("\nThis tier left out the tests that are slow, or need root or more servers:");
    for (package, count) in &left_out.by_package {
        println!("  {count:4} in {package}");
    }
    println!(
        "  and the simulations, the tests of ONNX and of the benchmarks, the doctests, examples and browser tests"
    );
    println!(
        "Run them with `cargo xtask test --tier rest`, and {} soak tests with `cargo xtask soak`.",
        left_out.soaks
    );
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
