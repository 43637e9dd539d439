//! The defaults that make a pipeline exactly once.

use std::collections::BTreeSet;
use std::path::Path;

use squall::Runner;
use squall_control::edit::{ChoiceKind, OpenChoices, PLAN, Plan};
use squall_pipeline::{Pipeline, Submitted, Worker, rebuild, recompile};
use squall_types::topology::Topology;

use crate::valid;

const REDIS: &str = "type = 'redis', server = 'localhost:6379', stream = 's', group = 'g'";
const NATS: &str = "type = 'nats', servers = 'localhost:4222', stream = 's', consumer = 'c'";
const MQTT: &str = "type = 'mqtt', broker = 'localhost:1883', topics = ['t'], client_id = 'c'";
const FILE: &str = "type = 'file', path = '/data/in.jsonl', follow = true";
const TO_KAFKA: &str = "type = 'kafka', brokers = 'localhost:9092', topic = 't'";
const TO_POSTGRES: &str = "type = 'postgres', url.env = 'SQUALL_SECRET_DB', table = 't'";
const TO_FILE: &str = "type = 'file', path = '/data/out.jsonl'";

fn text(top: &str, source: &str, sink: &str) -> String {
    format!("name = 't'\n{top}\nsource.s = {{ {source}, fields.n = 'int' }}\nsink.out = {{ {sink}, input = 's' }}")
}

fn guarantee(pipeline: &Pipeline) -> String {
    pipeline.outline().components.into_iter().find_map(|it| it.guarantee).unwrap().to_string()
}

fn deployed(pipeline: &Pipeline) -> Topology {
    let workers = [Worker { host: "a".to_owned(), cores: 4, tags: Vec::new() }];
    serde_json::from_value(pipeline.deploy(&workers, Path::new("/data"), 7).unwrap().description).unwrap()
}

#[test]
fn a_source_that_skips_repeats_has_one_task_unless_the_file_asks_for_more() {
    for (top, source, tasks, expected) in [
        ("checkpoints = {}", REDIS, 1, "exactly once"),
        ("checkpoints = {}", NATS, 1, "exactly once"),
        ("checkpoints = {}\nparallelism = 2", &format!("{NATS}, parallelism = 1"), 1, "exactly once"),
        ("checkpoints = {}\nparallelism = 2", NATS, 2, "two tasks of `s`"),
        ("checkpoints = {}", &format!("{REDIS}, parallelism = 3"), 3, "two tasks of `s`"),
        ("checkpoints.enabled = false", REDIS, 4, "at least once"),
        ("checkpoints = {}", MQTT, 1, "unacknowledged messages again"),
    ] {
        let pipeline = valid(&text(top, source, TO_FILE), &[]);

        assert_eq!(deployed(&pipeline).components[0].tasks, tasks, "{top} {source}");
        assert!(guarantee(&pipeline).contains(expected), "{}", guarantee(&pipeline));
    }
}

#[test]
fn a_pipeline_without_state_has_checkpoints_if_they_make_a_sink_exactly_once() {
    for (top, source, sink, expected) in [
        ("", FILE, TO_FILE, true),
        ("", REDIS, TO_KAFKA, true),
        ("", NATS, TO_POSTGRES, true),
        ("checkpoints.enabled = false", FILE, TO_KAFKA, false),
        ("", FILE, &format!("{TO_KAFKA}, exactly_once = false"), false),
        ("", FILE, "type = 'stdout'", false),
        ("", MQTT, TO_KAFKA, false),
    ] {
        let pipeline = valid(&text(top, source, sink), &[]);

        assert_eq!(deployed(&pipeline).checkpoints.is_some(), expected, "{top} {source} {sink}");
        assert_eq!(guarantee(&pipeline).starts_with("exactly once"), expected, "{}", guarantee(&pipeline));
    }
}

/// Compiles the next version of `old`, as a master does.
fn edited(old: &Topology, text: &str) -> Topology {
    let files = BTreeSet::new();
    let submitted = Submitted {
        text,
        params: &[],
        files: &files,
        base_folder: None,
        sql_revision: None,
        omits_results: false,
        keeps_arrival_filters: false,
        keeps_at_least_once: false,
        own_keys: &BTreeSet::new(),
        reset: &[],
        results: &squall_pipeline::OtherResults::default(),
    };

    let compiled = if plan(old).predates_default() {
        submitted.compile_with_old_default(&[], false, 0)
    } else {
        submitted.compile(&[], false, 0)
    };
    serde_json::from_value(compiled.unwrap().deployment.description).unwrap()
}

fn plan(topology: &Topology) -> Plan {
    PLAN.get(&topology.config).unwrap()
}

/// Returns the description that release 0.5 gave a pipeline without state.
fn released(sink: &str) -> Topology {
    let mut pipeline = valid(&text("", FILE, TO_KAFKA), &[]);
    pipeline.keep_old_default();
    let mut topology = deployed(&pipeline);

    let own = deployed(&valid(&text("", FILE, sink), &[]));
    topology.config.insert("squall.pipeline".to_owned(), own.config["squall.pipeline"].clone());
    PLAN.write(
        &mut topology.config,
        Plan { has_checkpoints: false, open_choices: OpenChoices::default(), ..plan(&own) },
    );
    topology
}

/// Returns whether a version has checkpoints, and whether it waits for its file to choose. A slot must agree.
#[track_caller]
fn mode(topology: &Topology) -> (bool, bool) {
    assert_eq!(rebuild(&topology.config).unwrap().unwrap().topology().checkpoints, topology.checkpoints);
    let is_open = plan(topology).open_choices.list.iter().any(|choice| choice.kind == ChoiceKind::Checkpoints);
    (topology.checkpoints.is_some(), is_open)
}

#[test]
fn a_deployed_pipeline_keeps_the_old_default_if_its_commits_need_rights() {
    for (sink, expected) in [(TO_KAFKA, (false, true)), (TO_POSTGRES, (false, true)), (TO_FILE, (true, false))] {
        let old = released(sink);
        let upgraded = serde_json::from_value(recompile(&old, &BTreeSet::new()).unwrap()).unwrap();
        assert_eq!(mode(&upgraded), expected, "{sink}");

        let once = edited(&old, &text("", FILE, sink));
        let twice = edited(&once, &text("parallelism = 2", FILE, sink));
        assert_eq!([mode(&once), mode(&twice)], [expected; 2], "{sink}");
    }
}

#[test]
fn a_choice_in_the_file_ends_the_old_default() {
    let old = released(TO_KAFKA);
    assert_eq!(mode(&edited(&old, &text("checkpoints = {}", FILE, TO_KAFKA))), (true, false));

    for chosen in [
        text("checkpoints.enabled = false", FILE, TO_KAFKA),
        text("", FILE, &format!("{TO_KAFKA}, exactly_once = false")),
    ] {
        let chosen = edited(&old, &chosen);
        assert_eq!(mode(&chosen), (false, false));
        assert_eq!(mode(&edited(&chosen, &text("", FILE, TO_KAFKA))), (true, false));
    }
}

#[test]
fn a_state_directory_keeps_the_old_default_if_its_commits_need_rights() {
    let resume = |folder: &Path, top: &str, sink: &str| {
        let mut pipeline = valid(&text(top, FILE, sink), &[]);
        pipeline.prepare_resume(Some(folder)).unwrap();

        let is_named = pipeline.outline().warnings.iter().any(|it| it.contains("has run without checkpoints"));
        (pipeline.has_checkpoints(), is_named)
    };

    let new = tempfile::tempdir().unwrap();
    assert_eq!(resume(new.path(), "", TO_KAFKA), (true, false));

    let old = tempfile::tempdir().unwrap();
    let sink = format!("type = 'file', path = {:?}", new.path().join("out.jsonl"));
    let input = new.path().join("in.jsonl");
    std::fs::write(&input, "{\"n\":1}\n").unwrap();
    let earlier = valid(&text("checkpoints.enabled = false", &format!("type = 'file', path = {input:?}"), &sink), &[]);
    let runner = Runner::new(earlier.local(1, true).unwrap().build().unwrap());
    assert!(runner.state_dir(old.path()).run().unwrap().is_success());

    assert_eq!(resume(old.path(), "", TO_KAFKA), (false, true));
    assert_eq!(resume(old.path(), "checkpoints.enabled = false", TO_KAFKA), (false, false));
    assert_eq!(resume(old.path(), "checkpoints = {}", TO_KAFKA), (true, false));
    assert_eq!(resume(old.path(), "", TO_FILE), (true, false));
}
