//! Tests `squall jar --local`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use rustix::process::Signal;
use squall_test_servers::{Storm, storm_libraries, wait_for};
use squall_tests::whole::signal;

use super::support::{Project, await_exit, compile, jvms_of};

const WITNESS: &str = r#"topology.auto.task.hooks=["Witness"]"#;

fn starter(project: &Project, line: &str) -> std::process::Command {
    let mut command = project.local(&["--jars", "test.jar", "-c", WITNESS]);
    command.arg(Storm::starter()).args(line.split(' '));
    command
}

#[test]
fn the_host_and_the_benchmark_compile_without_a_warning() {
    let classes = tempfile::tempdir().unwrap();
    compile("../crates/storm/java", classes.path());
    compile("../benches/storm", classes.path());
    assert!(classes.path().join("squall/storm/Host.class").is_file());
}

/// Runs each of Storm's examples until tuples have reached all its bolts.
fn run_examples(lines: &[&str]) {
    let project = Project::new();
    for line in lines {
        project.run_until(&mut starter(&project, line), " end");
    }
}

/// These examples cover plain bolts, ticks, windows in event time, and stateful windows.
#[test]
fn tuples_reach_every_bolt_of_storms_examples() {
    run_examples(&[
        "org.apache.storm.starter.ExclamationTopology t",
        "org.apache.storm.starter.RollingTopWords t remote",
        "org.apache.storm.starter.SlidingTupleTsTopology t",
        "storm.starter.StatefulWindowingTopology t",
    ]);
}

#[test]
fn storms_examples_with_shell_components_run() {
    let project = Project::new();
    fs::write(project.path("python"), "#!/bin/sh\nexec python3 \"$@\"\n").unwrap();
    fs::set_permissions(project.path("python"), fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", project.path("").display(), std::env::var("PATH").unwrap());

    for class in ["WordCountTopology", "WordCountTopologyNode"] {
        let line = format!("org.apache.storm.starter.{class} t -c topology.max.task.parallelism=2");
        project.run_until(starter(&project, &line).env("PATH", &path), " end");
    }
}

#[test]
fn back_pressure_does_not_stop_a_shell_bolts_heartbeats() {
    let project = Project::new();
    project.run_until(project.local(&["test.jar", "Pressure"]).env("PYTHONPATH", storm_libraries()), "complete");
}

#[test]
fn a_flux_file_runs_until_ctrl_c() {
    let project = Project::new();
    let file = "
name: flux
spouts: [{id: numbers, className: Parts$Numbers, constructorArgs: [10]}]
bolts: [{id: count, className: org.apache.storm.testing.TestGlobalCount}]
streams: [{from: numbers, to: count, grouping: {type: SHUFFLE}}]";
    fs::write(project.path("flux.yaml"), file).unwrap();

    let mut command = project.local(&["test.jar", "org.apache.storm.flux.Flux", "--remote", "flux.yaml", "--jars"]);
    let mut process = project.run_until(command.arg(Storm::flux()), " end");
    process.signal(Signal::INT).unwrap();

    let status = wait_for("the end", || process.ended().unwrap().ok_or("it runs"));
    assert!(status.success() && process.said(5).contains("10 acked"), "{}", process.said(40));
}

#[test]
fn a_tuple_times_out_unless_it_is_extended_or_untracked() {
    let project = Project::new();
    let options = "topology.worker.childopts=-Dgreeting=heap%HEAP-MEM%";
    let process = project.run_until(&mut project.local(&["test.jar", "Faults", "forget", "-c", options]), "failed 0");
    assert!(
        process.said(40).contains("needs the JVM option -Dgreeting, so it gets its own JVM"),
        "{}",
        process.said(40)
    );
    drop(process);
    assert!(project.lines()[0].ends_with(" heap768"), "{:?}", project.lines());

    project.run_until(&mut project.local(&["test.jar", "Faults", "extend"]), " end");
    project
        .run_until(&mut project.local(&["test.jar", "Faults", "forget", "-c", "topology.acker.executors=0"]), " end");
}

#[test]
fn a_topology_outlives_a_main_class_that_exits() {
    let project = Project::new();
    let process = project.run_until(&mut project.local(&["test.jar", "Faults", "forget", "0"]), "failed 0");
    assert!(process.said(40).contains("faults starts again in its own JVM"), "{}", process.said(40));
}

#[test]
fn a_frozen_jvm_does_not_outlive_a_killed_squall() {
    let project = Project::new();
    let process = project.run_until(&mut project.local(&["test.jar", "Faults", "forget"]), "null");
    let jvm = jvms_of(process.pid().cast_signed())[0];

    signal(jvm, Signal::STOP);
    process.kill().unwrap();
    await_exit(jvm);
}

#[test]
fn an_exception_ends_the_run_with_its_stack_trace() {
    let project = Project::new();
    let faults = |fault| project.local(&["test.jar", "Faults", fault, "-c", "lifecycle=1"]);

    let cause =
        "error[SQ9053]: the JVM ended with exit status: 1: faulty[2] threw java.lang.IllegalStateException: no such";
    project.fail(&mut faults("throw"), &[cause, "\n at Parts$", "an unrelated last line"]);
    assert!(project.lines().contains(&"faulty#2 cleanup".to_owned()), "{:?}", project.lines());

    project.fail(faults("leak").env("STORM_JAR_JVM_OPTS", "-Xmx48m"), &["raise the heap"]);
    project.fail(
        &mut faults("exit"),
        &["faulty[2] called System.exit at Faults.misbehave", "the shutdown hooks did not finish"],
    );
    project.fail(
        faults("throw").args(["-c", "topology.worker.childopts=-javaagent:lost.jar"]),
        &["did not start", "missing : lost.jar"],
    );
}

#[test]
fn missing_features_are_refused_by_name() {
    let project = Project::new();
    for (line, feature) in [
        ("trident.TridentMinMaxOfDevicesTopology t", "Trident without ZooKeeper"),
        ("trident.TridentWordCount t", "DRPC"),
        ("BasicDRPCTopology t", "DRPC"),
        ("ExclamationTopology", "LocalCluster"),
        (r#"ExclamationTopology t -c topology.blobstore.map={"k":{}}"#, "Storm's blob store"),
        ("ExclamationTopology t --artifacts a:b:1", "--artifacts"),
    ] {
        let expected = format!("error[SQ9051]: Squall does not support {feature}\nnext: ");
        project.fail(&mut starter(&project, &format!("org.apache.storm.starter.{line}")), &[&expected]);
    }
}

#[test]
fn missing_tools_and_files_are_explained() {
    let project = Project::new();
    let faults = || project.local(&["test.jar", "Faults", "throw"]);

    project.fail(faults().env("JAVA_HOME", "none"), &["error[SQ9050]", "apt-get install"]);
    project.fail(faults().env("STORM_HOME", "none"), &["error[SQ9050]", "mvn "]);
    fs::write(project.path("notes.jar"), "This is not an archive.").unwrap();
    project.fail(faults().args(["--jars", "notes.jar"]), &["error[SQ9052]", "not a complete ZIP"]);
    project.fail(&mut project.local(&["test.jar", "Fault"]), &["error[SQ9052]", "no class Fault with a main method"]);
}

mod soak {
    /// The unit tests of admission control cover this on a simulated clock.
    #[test]
    #[ignore = "soak"]
    fn a_bolt_that_never_acks_does_not_stop_its_spout() {
        let project = super::Project::new();
        project.run_until(&mut project.local(&["test.jar", "Unacked"]), " ms");

        let lines = project.lines();
        let longest_wait = lines.iter().find_map(|line| line.strip_suffix(" ms")?.split_once(' ')).unwrap().1;
        assert!(longest_wait.parse::<u32>().unwrap() < 3_000, "{longest_wait} ms, with a timeout of 6 s");
    }

    #[test]
    #[ignore = "soak"]
    fn tuples_reach_every_bolt_of_storms_other_examples() {
        super::run_examples(&[
            "org.apache.storm.starter.FastWordCountTopology t",
            "org.apache.storm.starter.InOrderDeliveryTest t",
            "org.apache.storm.starter.MultipleLoggerTopology t",
            "org.apache.storm.starter.SkewedRollingTopWords t remote",
            "org.apache.storm.starter.SlidingWindowTopology t",
            "storm.starter.StatefulTopology t",
        ]);
    }
}
