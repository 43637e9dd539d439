//! The edits that depend on the facts of built-in connectors.

use serde_json::Value;
use squall_connectors::facts::OptionRole;
use squall_control::edit::{Choices, Plan, review};
use squall_pipeline::option_schemas;

use super::{LOG, Version};

pub const FILE: &str = "type = 'file'\npath = '/in.jsonl'";
pub const HTTP: &str = "type = 'http'\nlisten = '127.0.0.1:8080'";
pub const MQTT: &str = "type = 'mqtt'\nbroker = 'a:1883'\nclient_id = 'c'\ntopics = ['sales']";

/// Returns [`LOG`] with these options for its source.
pub fn reading(source: &str) -> String {
    LOG.replace("type = \"kafka\"\nbrokers = \"a:9092\"\ntopic = \"sales\"", source)
}

/// Returns a pipeline's plan as release 0.4 would store it again, without the fields that it does not know.
pub fn released(text: &str) -> Plan {
    let mut json = serde_json::to_value(Version::of(text).plan).unwrap();
    json.as_object_mut().unwrap().retain(|key, _| key != "has_facts" && key != "options");
    for node in json["nodes"].as_array_mut().unwrap() {
        node.as_object_mut().unwrap().remove("facts");
    }
    serde_json::from_value(json).unwrap()
}

#[test]
fn every_option_of_a_connector_declares_its_role() {
    for (name, schema) in option_schemas() {
        if !["source ", "sink ", "table "].iter().any(|kind| name.starts_with(kind)) {
            continue;
        }

        for (key, option) in schema["properties"].as_object().unwrap() {
            let role: Value = serde_json::to_value(OptionRole::of(option)).unwrap();
            assert_eq!(option[OptionRole::KEY], role, "`{key}` of {name} needs a role; see `OptionRole`");
        }
    }
}

#[test]
fn a_source_without_history_can_replace_one_before_a_sum() {
    let old = Version::of(&reading(FILE));
    let feed = "type = 'sse'\nurl = 'http://a/feed'\nreplayable = true";

    for source in [HTTP, MQTT, feed] {
        let (review, new) = old.edit(&reading(source), &[]);
        assert!(review.reset.is_empty());
        assert_eq!(new.stored()["totals"], "totals");
    }
    old.refuses(LOG, "rows could count twice", &["sales"]);
}

#[test]
fn only_a_connection_can_change_without_affecting_the_results() {
    let has_same_options =
        |old: &str, from: &str, to: &str| Version::of(old).edit(&old.replace(from, to), &[]).0.has_same_options;

    assert!(has_same_options(&reading(HTTP), "8080", "9090"));
    assert!(has_same_options(LOG, "a:9092", "b:9092"));
    assert!(!has_same_options(LOG, "[bolt", "on_loss = 'skip'\n[bolt"));
    assert!(!has_same_options(LOG, "[sink", "ttl = '1h'\n[sink"));
}

#[test]
fn an_mqtt_source_is_recognised_by_its_topics() {
    let text = reading(MQTT);
    let renamed = text.replace("spout.sales", "spout.orders").replace("FROM sales", "FROM orders");
    let wider = renamed.replace("fields = {", "fields = { note = 'text',");
    assert_eq!(Version::of(&text).edit(&wider, &[]).0.renamed, [("sales".to_owned(), "orders".to_owned())]);

    let (other, new) = Version::of(&text).edit(&text.replace("['sales']", "['sales', 'refunds']"), &[]);
    assert!(!other.is_unchanged);
    assert_eq!(new.stored()["sales"], "sales");

    assert!(review(&released(&text), &Version::of(&text).plan, Choices::default()).unwrap().is_unchanged);
}

/// Checkpoints store the target, so its spelling must never change.
#[test]
fn a_mysql_sink_is_known_by_its_database_and_table() {
    let text = LOG.replace("postgres", "mysql");
    let old = Version::of(&text);

    let plan = serde_json::to_value(&old.plan).unwrap();
    let sink = plan["nodes"].as_array().unwrap().iter().find(|node| node["name"] == "out").unwrap();
    assert_eq!([&sink["kind"], &sink["target"], &sink["database"]], ["mysql", "totals", "shop"]);

    for url in ["'mariadb://other@standby:3307/shop?ssl-mode=required'", "{ env = 'SQUALL_SECRET_URL' }"] {
        assert!(old.edit(&text.replace("\"mysql://u:first@h/shop\"", url), &[]).0.is_unchanged, "{url}");
    }
    for (from, to) in [("h/shop", "h/other"), ("table = \"totals\"", "table = 'other.totals'")] {
        let is_unchanged = old.review(&text.replace(from, to), &[]).is_ok_and(|(review, _)| review.is_unchanged);
        assert!(!is_unchanged, "{to}");
    }
}
