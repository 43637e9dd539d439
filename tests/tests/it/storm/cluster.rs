//! Tests Storm jars on clusters.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::process::Signal;
use squall_test_servers::{Kafka, Storm, wait_for};
use squall_tests::whole::{SlotProcess, Whole, signal};

use super::support::{Project, await_exit, await_output, files_in, jvms_of, metrics, quick_workers};

#[test]
fn the_output_equals_that_of_storms_local_cluster() {
    let project = Project::new();
    let json = files_in(&Storm::redis()).into_iter().find(|jar| jar.contains("/json-")).unwrap();
    let mut storm = Command::new("java");
    storm.args(["-XX:TieredStopAtLevel=1", "-Dstorm.local.sleeptime=0", "-Dstorm.jar=test.jar"]);
    storm.arg(format!("-Djava.io.tmpdir={}", project.path("").display()));
    storm.args(["-cp", &format!("{}/*:test.jar:{json}", Storm::server().display())]);
    project.succeed(storm.args(["org.apache.storm.LocalCluster", "Conformance", &project.out(), "shared"]));
    let mut expected = project.lines();
    assert!(expected.len() > 700, "{expected:?}");

    let main = ["test.jar", "Conformance", &project.out(), "--jars", &json, "-c", &quick_workers()];
    project.succeed(project.local(&main).arg("shared"));
    assert_eq!(project.lines(), expected);

    let cluster = Whole::start(1, 3);
    project.succeed(cluster.verb(&["jar", "-c", "topology.workers=3"]).args(main));
    expected.retain(|line| !line.starts_with("shared"));
    assert_eq!(project.lines(), expected);

    let faults = ["jar", "-c", "topology.workers=2", "-c", &quick_workers(), "test.jar", "Faults", "uncopyable"];
    project.succeed(&mut cluster.verb(&faults));
    await_output(&cluster, &["status"], &["SQ9053", "cannot serialize Samples$Batch for another JVM"]);
}

fn status_and_logs_show_errors_hung_calls_and_crashes(cluster: &Whole) {
    let project = Project::new();
    let main = ["-c", &format!("out={}", project.out()), "-c", &quick_workers(), "test.jar", "Faults"];

    project.succeed(cluster.verb(&["jar"]).args(main).arg("throw"));
    await_output(cluster, &["status"], &["no such customer at Faults.misbehave(Faults.java:"]);
    await_output(cluster, &["logs", "faults"], &["at squall.storm.BoltTask.execute"]);

    project.succeed(cluster.verb(&["jar", "--update", "-w", "0"]).args(main).arg("hang"));
    await_output(cluster, &["status"], &["SQ9054", "the database is slow", "a call has not returned for 4 s"]);
}

/// The expected lines, and that no message is lost, were recorded from Storm 2.8.3 with Nimbus and supervisors. It ran
/// `Listener` through the same steps: activate, rebalance with `-w 1 -e inbox=2`, 200 messages, and kill with `-w 0`.
/// Only `worker shutdown` comes from its source instead, because its worker was killed before it got that far. Its
/// `LocalCluster` cannot show this, because its workers are threads.
#[test]
fn a_jvm_that_loses_a_task_restarts_as_a_storm_worker_does() {
    const OPEN: &str = "open id=true port=true logs=true conf=true";
    const START: [&str; 2] = ["worker start 3", "store#4 prepare"];
    const STOP: [&str; 3] = ["store#4 unhook", "store#4 cleanup", "worker shutdown"];

    let project = Project::new();
    let cluster = Whole::start(1, 1);
    let inbox = project.path("inbox");
    fs::create_dir(&inbox).unwrap();
    fs::create_dir(project.path("conf")).unwrap();
    fs::write(project.path("conf/site.properties"), "").unwrap();

    let mut submit = cluster.verb(&["jar", "--wait", "-c", &format!("out={}", project.out()), "-c", &quick_workers()]);
    submit.args(["-c", r#"topology.auto.task.hooks=["Listener$TaskHook"]"#, "test.jar", "Listener"]).arg(&inbox);
    project.succeed(submit.env("STORM_CONF_DIR", project.path("conf")));
    project.await_lines(START[0], 1);
    assert_eq!(project.lines(), [START[0]], "a task has opened before the activation");

    cluster.json(&["activate", "listener"]).unwrap();
    project.await_lines(OPEN, 2);
    project.await_lines("prepare", 1);

    cluster.json(&["rebalance", "listener", "-w", "1", "-e", "inbox=2", "--wait"]).unwrap();
    project.await_lines(OPEN, 4);
    for number in 0..200 {
        fs::write(inbox.join(number.to_string()), "").unwrap();
    }
    project.await_messages(200);

    // The bolt sleeps for 20 ms, and is far from saturated.
    wait_for("the execute latency", || {
        fs::write(inbox.join("more"), "").unwrap();
        let store = metrics(&cluster, "listener", "store")?;
        if store["execute_ns"]["p50"].as_u64() > Some(18_000_000) { Ok(()) } else { Err(store.to_string()) }
    });

    // Storm's collector passes a tuple on whether or not its spout is active.
    cluster.json(&["deactivate", "listener", "--wait"]).unwrap();
    fs::write(inbox.join("urgent"), "").unwrap();
    project.await_lines("got urgent", 1);

    assert!(cluster.json(&["rebalance", "listener", "-e", "inbox=3"]).unwrap_err().contains("setNumTasks"));
    assert!(cluster.json(&["autoscale", "listener", "inbox=1..2"]).unwrap_err().contains("cannot scale automatically"));

    cluster.json(&["kill", "listener", "-w", "0", "--wait"]).unwrap();
    let text = fs::read_to_string(project.out()).unwrap();
    let calls: Vec<_> = text.lines().filter(|line| !line.contains(" got ") && !line.ends_with(OPEN)).collect();
    assert_eq!(calls, [&START[..], &STOP, &START, &STOP].concat());
}

fn an_update_and_a_kill_fail_no_tuple(cluster: &Whole) {
    let project = Project::new();
    let main =
        ["--update", "--wait", "-c", &format!("out={}", project.out()), "-c", &quick_workers(), "test.jar", "Steady"];

    let (code, output) = project.run(cluster.verb(&["jar"]).args(main).args(["broken", "-c", "unprepared=1"]));
    assert!(code == 4 && output.contains("cannot prepare"), "{code}: {output}");

    for version in ["first", "second"] {
        project.succeed(cluster.verb(&["jar"]).args(main).arg(version));
        wait_for(version, || project.lines().into_iter().find(|line| line.ends_with(version)).ok_or("no batch"));
    }

    let jvm = jvms_of(cluster.slots("steady").unwrap().first().unwrap().pid)[0];
    cluster.json(&["kill", "steady", "--wait"]).unwrap();
    await_exit(jvm);
    assert!(project.lines().iter().all(|line| !line.contains("failed")), "{:?}", project.lines());
}

/// Waits until the counts cover every word of the first `lines` lines.
fn await_counts(kafka: &Kafka, lines: usize) {
    wait_for("a count for every word", || {
        let keys = kafka.kcat(&["-C", "-t", "counts", "-e", "-f", "%k\n", "-X", "fetch.wait.max.ms=5"], "");
        let keys: BTreeSet<_> = keys.lines().collect();
        let mut words = (0..lines).flat_map(|line| [1, 2, 3].map(|position| format!("{line}:{position}")));
        words.find(|key| !keys.contains(key.as_str())).map_or(Ok(()), |key| Err(format!("{key} of {lines} is missing")))
    });
}

/// Returns a slot that runs, and its JVM.
fn running_slot(cluster: &Whole, index: usize) -> (SlotProcess, i32) {
    wait_for("a slot with a JVM", || {
        let slot = cluster.slots("words")?.into_iter().nth(index).ok_or("too few slots")?;
        match jvms_of(slot.pid)[..] {
            [jvm] => Ok((slot, jvm)),
            ref jvms => Err(format!("{slot:?} has {jvms:?}")),
        }
    })
}

mod soak {
    use super::*;

    /// The other tests of clusters and of Kafka cover these steps one by one.
    #[test]
    #[ignore = "soak"]
    fn a_kafka_word_count_loses_no_row_through_faults_and_changes() {
        let project = Project::new();
        let kafka = &Kafka::start();
        kafka.create_topic("lines", 3);
        kafka.create_topic("counts", 1);

        let cluster = Whole::start(1, 3);
        let jars = files_in(&Storm::kafka_client()).join(",");
        let timeout = "topology.worker.timeout.secs=6";
        let main = ["test.jar", "KafkaWords", &kafka.brokers(), "--jars", &jars, "-c", &quick_workers(), "-c", timeout];
        project.succeed(cluster.verb(&["jar", "--wait"]).args(main));

        let sent = &AtomicUsize::new(0);
        std::thread::scope(|scope| {
            let (_producing, stopped) = mpsc::sync_channel::<()>(0);
            scope.spawn(move || {
                while stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
                    let first = sent.load(Ordering::SeqCst);
                    let lines: Vec<_> =
                        (first..first + 20).map(|n| format!("{n} a{} b{} c\n", n % 7, n % 31)).collect();
                    kafka.kcat(&["-P", "-t", "lines", "-p", &(first % 3).to_string()], lines.concat());
                    sent.store(first + lines.len(), Ordering::SeqCst);
                }
            });
            let catch_up = || await_counts(kafka, sent.load(Ordering::SeqCst) + 60);
            catch_up();
            await_output(&cluster, &["tap", "words", "split", "-n", "2"], &[r#""word":""#]);

            for (index, fault) in [Signal::KILL, Signal::STOP].into_iter().enumerate() {
                let (_, jvm) = running_slot(&cluster, index);
                signal(jvm, fault);
                await_exit(jvm);
                catch_up();
            }

            let (slot, jvm) = running_slot(&cluster, 2);
            cluster.kill_node(&slot.worker.clone(), &[slot]);
            await_exit(jvm);
            catch_up();

            cluster
                .json(&["rebalance", "words", "-w", "1", "-n", "2", "-e", "count=6", "-e", "lines=2", "--wait"])
                .unwrap();
            catch_up();

            project.succeed(cluster.verb(&["jar", "--update", "--wait"]).args(main));
            catch_up();
        });
        await_counts(kafka, sent.load(Ordering::SeqCst));

        let (_, jvm) = running_slot(&cluster, 0);
        cluster.json(&["kill", "words", "-w", "1"]).unwrap();
        await_exit(jvm);
    }

    /// The cases share a cluster, which then has the binary and Storm's jars.
    #[test]
    #[ignore = "soak"]
    fn updates_fail_no_tuple_and_faults_are_shown() {
        let cluster = Whole::start(1, 1);
        an_update_and_a_kill_fail_no_tuple(&cluster);
        status_and_logs_show_errors_hung_calls_and_crashes(&cluster);
    }

    #[test]
    #[ignore = "soak"]
    fn a_drain_delivers_an_untracked_tuple_or_reports_it() {
        let project = Project::new();
        let cluster = Whole::start(1, 2);
        let mut submit =
            cluster.verb(&["jar", "--wait", "-c", &format!("out={}", project.out()), "-c", &quick_workers()]);
        project.succeed(submit.args(["test.jar", "Untracked"]).arg(project.path("emitted")));
        project.await_lines("object", 1);

        let workers = cluster.json(&["workers"]).unwrap();
        let busy = workers["workers"].as_array().unwrap().iter().find(|it| it["executors"].as_u64() > Some(0)).unwrap();
        cluster.json(&["drain", busy["name"].as_str().unwrap(), "--wait"]).unwrap();
        project.await_lines("text", 100);

        let status = || String::from_utf8_lossy(&cluster.squall(&["status"]).stdout).into_owned();
        let is_reported = wait_for("the objects, or red status", || {
            let objects = project.lines().iter().filter(|line| line.ends_with("object")).count();
            let status = status();
            let is_reported =
                status.starts_with("red") && status.contains("SQ8049") && status.contains("untracked tuples");
            if objects == 100 || is_reported { Ok(is_reported) } else { Err(format!("{objects} objects; {status}")) }
        });

        // Further losses can still be on their way to the masters.
        if is_reported {
            wait_for("the acceptance", || {
                cluster.json(&["accept-loss", "untracked"])?;
                if status().starts_with("red") { Err(status()) } else { Ok(()) }
            });
        }
    }
}
