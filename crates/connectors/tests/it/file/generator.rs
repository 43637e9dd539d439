//! The generator's rules, seeds and positions.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use squall_connectors::generator::GeneratorOptions;
use squall_connectors::registry::SourceConnector;

use super::support::Scratch;

fn generate(scratch: &Scratch, seed: u64, count: u64) -> String {
    let fields = json!({
        "id": { "type": "sequence" },
        "lane": { "type": "sequence", "start": 10, "step": -5, "cycle": 3 },
        "cars": { "type": "int", "min": -1, "max": 1 },
        "load": { "type": "float", "min": 0, "max": 1, "decimals": 1 },
        "road": { "type": "choice", "values": ["A1", "B2", "never"], "weights": [9, 1, 0] },
        "speed": { "type": "walk", "min": 0, "max": 130, "step": 5, "per": "road" },
        "label": { "type": "template", "text": "{{{road}}} #{id}" },
        "at": { "type": "timestamp", "start": "2026-01-01T00:00:00Z", "step": "1s", "jitter": "2s" },
    });
    let options = json!({ "fields": fields, "seed": seed, "count": count });
    let options: GeneratorOptions = serde_json::from_value(options).expect("valid options");
    scratch.start(&options, json!({ "path": "out" })).finish();
    scratch.read("out")
}

#[test]
fn rows_follow_their_rules() {
    let text = generate(&Scratch::new(), 1, 2_000);
    let rows: Vec<Json> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(rows.len(), 2_000);
    let (start, mut speeds) = (squall_formats::parse_timestamp("2026-01-01").unwrap(), BTreeMap::new());
    for (n, row) in rows.iter().enumerate() {
        let (road, speed) = (row["road"].as_str().unwrap(), row["speed"].as_f64().unwrap());
        assert_eq!((&row["id"], &row["lane"]), (&json!(n + 1), &json!([10, 5, 0][n % 3])));
        assert_eq!(row["label"], format!("{{{road}}} #{}", n + 1));
        assert!((0.0..=130.0).contains(&speed));
        assert!(speeds.insert(road, speed).is_none_or(|last| (speed - last).abs() <= 5.0));
        let at = squall_formats::parse_timestamp(row["at"].as_str().unwrap()).unwrap();
        assert!((0..2_000).contains(&(start.millis() + n as i64 * 1_000 - at.millis())));
    }
    let distinct =
        |field: &str| rows.iter().map(|row| row[field].to_string()).collect::<std::collections::BTreeSet<_>>();
    assert_eq!((distinct("cars").len(), distinct("load").len(), distinct("road").len()), (3, 11, 2));
    assert!((150..250).contains(&rows.iter().filter(|row| row["road"] == "B2").count()));
}

#[test]
fn the_seed_decides_the_rows_even_across_a_resume() {
    let (whole, resumed) = (generate(&Scratch::new(), 1, 1_500), Scratch::new());
    generate(&resumed, 1, 700);
    assert!(generate(&resumed, 1, 1_500) == whole);
    assert!(generate(&Scratch::new(), 2, 1_500) != whole);
}

#[test]
fn every_invalid_rule_is_reported() {
    let fields = json!({
        "a": { "type": "int", "min": 2, "max": 1 },
        "b": { "type": "choice", "values": [1, "x"] },
        "c": { "type": "choice", "values": [1], "weights": [0] },
        "d": { "type": "template", "text": "{missing}" },
        "e": { "type": "template", "text": "{a" },
        "f": { "type": "walk", "min": 0, "max": 1, "step": 1, "per": "d" },
        "g": { "type": "timestamp", "step": "1s" },
        "h": { "type": "sequence", "cycle": 0 },
    });
    let options: GeneratorOptions = serde_json::from_value(json!({ "fields": fields })).unwrap();
    let errors = options.check().unwrap_err();
    let causes = ["`min`", "same type", "`weights`", "`missing`", "brace", "`per`", "`start`", "`cycle`"];
    assert_eq!(errors.len(), causes.len());
    for (error, cause) in errors.iter().zip(causes) {
        assert!(error.message.contains(cause), "{error}");
    }
}
