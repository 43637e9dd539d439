//! The defaults that make a pipeline exactly once.

use std::path::Path;

use squall_pipeline::{Pipeline, Worker};
use squall_types::topology::Topology;

use crate::valid;

const REDIS: &str = "type = 'redis', server = 'localhost:6379', stream = 's', group = 'g'";
const NATS: &str = "type = 'nats', servers = 'localhost:4222', stream = 's', consumer = 'c'";
const MQTT: &str = "type = 'mqtt', broker = 'localhost:1883', topics = ['t'], client_id = 'c'";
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
