//! `cargo xtask soak`: the runs that take too long for every change.

use crate::error::Error;
use crate::steps::Steps;
use crate::workspace::SHARED_FEATURES;
use crate::{bench, chaos, release, sim, tools, upgrade};

/// One part of the soak.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Step {
    /// Five minutes of faults on a real cluster, from a fresh seed.
    Chaos,
    /// Kills, partitions and silent faults under a topology whose output must be exactly once, and faults of the bucket.
    Checkpoints,
    /// Kills and silent faults while `postgres-cdc` follows pgbench.
    Cdc,
    /// Kills while the `changes` bolt feeds a webhook on a cluster, and an index of OpenSearch.
    Changes,
    /// Three hundred random edits and rebuilds on a cluster, and every wrong option and secret of every connector.
    Edits,
    /// Silent faults in a cluster with TLS, whose checkpoints and output are in S3.
    S3,
    /// Deaths at the other steps of migrations and upgrades, and further faults of networks and disks.
    Faults,
    /// Histories of five masters under faults, which must be linearizable.
    Histories,
    /// A tenfold step in load and a hot key on real processes, and silent faults while pipelines scale.
    Scaling,
    /// Kills, quotas and a truncated log of one Kafka broker, and silent faults with three brokers.
    Kafka,
    /// The tests of the MySQL connector, on MariaDB.
    Mariadb,
    /// More of Storm's examples, updates and drains of a jar, Trident, and a word count from Kafka under faults.
    Storm,
    /// Ten thousand random queries, compared with PostgreSQL, and others through columns and through rows.
    Queries,
    /// The listed expressions and random combinations of them, compared with Flink.
    Flink,
    /// The queries of TPC-H and TPC-DS, compared with DuckDB.
    Tpc,
    /// Fresh seeds of both simulations.
    Seeds,
    /// Injected bugs, which the simulations must detect.
    Bugs,
    /// A rolling upgrade from the latest release, and each release's savepoints on a cluster.
    Upgrade,
}

/// Runs cluster tests, including those that need root.
fn root_tests(filters: &[&str]) -> Result<(), Error> {
    crate::testing::build_programs()?;
    let tests = tools::soak_nextest()?.args(["--package=squall-tests", SHARED_FEATURES, "--test=it"]);
    tests.arg("--no-capture").args(filters).run()
}

/// Runs the soak tests of a package whose names contain `filter`.
pub fn soak_tests(package: &str, filter: &str) -> Result<(), Error> {
    let tests = tools::soak_nextest()?.args(["--package", package, SHARED_FEATURES, "--test=it"]);
    tests.args(["--no-capture", filter]).run()
}

fn cluster_tests(filter: &str) -> Result<(), Error> {
    crate::testing::build_programs()?;
    soak_tests("squall-tests", filter)
}

/// Runs the given steps, or all if none is given.
pub fn run(only: &[Step]) -> Result<(), Error> {
    let wanted = |step| only.is_empty() || only.contains(&step);
    let mut steps = Steps::default();
    if wanted(Step::Chaos) {
        if tools::can_create_hosts()? {
            steps.run("chaos", || chaos::run(&chaos::Options::SOAK));
        } else {
            steps.skip("chaos", tools::NEEDS_ROOT);
        }
    }
    let on_hosts = [
        (Step::Checkpoints, "checkpoints", &["pipelines::soak::checkpoints::"][..]),
        (Step::Cdc, "cdc", &["pipelines::cdc::soak::"]),
        (Step::S3, "s3", &["pipelines::soak::s3::"]),
        (Step::Kafka, "kafka on hosts", &["pipelines::soak::kafka::"]),
        (Step::Scaling, "scaling on hosts", &["pipelines::soak::scaling::"]),
        (Step::Faults, "faults", &["moves::soak::", "upgrades::soak::", "cables::soak::", "healing::soak::"]),
    ];
    for (_, name, filters) in on_hosts.into_iter().filter(|(step, ..)| wanted(*step)) {
        if tools::can_create_hosts()? {
            steps.run(name, || root_tests(filters));
        } else {
            steps.skip(name, tools::NEEDS_ROOT);
        }
    }
    if wanted(Step::Checkpoints) {
        steps.run("bucket", || cluster_tests("fleet::bucket::soak::"));
    }
    if wanted(Step::Changes) {
        steps.run("changes", || cluster_tests("pipelines::changes::soak::"));
    }
    if wanted(Step::Edits) {
        steps.run("edits", || cluster_tests("pipelines::edits::soak::"));
        steps.run("mistakes", || cluster_tests("pipelines::mistakes::soak::"));
    }
    if wanted(Step::Histories) {
        steps.run("histories", || cluster_tests("processes::histories::soak::"));
    }
    if wanted(Step::Scaling) {
        steps.run("scaling", || cluster_tests("workers::scaling::soak::"));
    }
    if wanted(Step::Kafka) {
        steps.run("kafka", || soak_tests("squall-connectors", "kafka::soak::"));
    }
    if wanted(Step::Mariadb) {
        steps.run("mariadb", || soak_tests("squall-connectors", "mysql::soak::"));
    }
    if wanted(Step::Storm) {
        steps.run("storm", || cluster_tests("storm::"));
    }
    if wanted(Step::Queries) {
        steps.run("queries", || {
            soak_tests("squall-operators", "random::soak::")?;
            soak_tests("squall-pipeline", "agreement::soak::")?;
            soak_tests("squall-pipeline", "precompute::soak::")
        });
    }
    if wanted(Step::Flink) {
        steps.run("flink", || soak_tests("squall-operators", "flink::soak::"));
    }
    if wanted(Step::Tpc) {
        steps.run("tpc", || bench::run(&bench::Options::TPC));
    }
    if wanted(Step::Seeds) {
        steps.run("fresh seeds", sim::run_fresh_seeds);
    }
    if wanted(Step::Bugs) {
        steps.run("injected bugs", || sim::select(tools::soak_nextest()?).arg("--cargo-profile=sim").run());
    }
    if wanted(Step::Upgrade) {
        steps.run("savepoints", || cluster_tests("pipelines::released::cluster::soak::"));
        steps.run("upgrade", || upgrade::run(release::LATEST));
    }
    steps.finish()
}
