//! Upgrades from a release that gave an expression other values.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use squall::{Runner, TopologyBuilder};
use squall_control::edit::{Choices, PLAN, Plan, Review, UnsafeEdit, review, review_unplanned};
use squall_test_servers::Postgres;
use squall_types::topology::rebuild::Mode;

use super::facts::{MQTT, reading};
use super::{CDC, LOG};
use crate::valid;

/// Returns the topology of a file as it continues from state of revision 1.
fn continued(text: &str) -> TopologyBuilder {
    valid(text, &[]).continuing(1, &[]).unwrap().local(2, true).unwrap()
}

fn plan_of(builder: &TopologyBuilder) -> Plan {
    PLAN.get(&builder.topology().config).unwrap()
}

/// Returns the plan that release 0.5 has stored for a file with state of revision 1.
fn released(text: &str) -> Plan {
    let mut plan = Plan { sql_values: 0, ..plan_of(&continued(text)) };
    for node in &mut plan.nodes {
        node.revised.clear();
    }
    plan
}

fn upgrade(old: &str, new: &str) -> Result<Review, UnsafeEdit> {
    upgrade_with(old, new, Choices::default())
}

fn upgrade_with(old: &str, new: &str, choices: Choices<'_>) -> Result<Review, UnsafeEdit> {
    review(&released(old), &plan_of(&continued(new)), choices)
}

fn deleting() -> Choices<'static> {
    Choices { delete_stale: true, ..Choices::default() }
}

#[test]
fn a_value_that_nothing_removes_changes_from_now_on_and_is_named_once() {
    for (total, named) in [("max(cents * 1.1)", "cents * 1.1"), ("max(cents) * 1.1", "max(cents) * 1.1")] {
        let text = LOG.replace("sum(cents)", total);
        let first = upgrade(&text, &text).unwrap();
        assert!(first.is_unchanged && !first.rebuilds, "{total}");

        let [note] = &first.notes()[..] else { panic!("{:?}", first.notes()) };
        assert!(note.contains(&format!("{named} in `totals`")) && note.contains("--rebuild"), "{note}");

        let new = plan_of(&continued(&text));
        assert_eq!(review_unplanned(&new, Choices::default()).unwrap().notes(), first.notes());
        assert_eq!(review(first.plan(), &new, Choices::default()).unwrap().notes(), [""; 0]);
    }
}

#[test]
fn state_after_a_table_is_computed_again_from_its_stored_rows() {
    let text = CDC.replace("cents < 40", "cents * 1.1 <= 110");
    let upgraded = upgrade_with(&text, &text, deleting()).unwrap();

    let modes = Vec::from_iter(upgraded.plan().nodes.iter().map(|node| node.mode));
    assert_eq!(modes, [Mode::Stored, Mode::Compute, Mode::Compute, Mode::Rewrite].map(Some));
    assert!(upgraded.is_unchanged);
}

#[test]
fn an_upgrade_leaves_no_stale_keys_unless_the_user_accepts_them() {
    let text = CDC.replace("SELECT shop,", "SELECT substring(shop FROM 'Be|Bergen') AS shop,");
    let text = text.replace("GROUP BY shop", "GROUP BY 1");

    let advice = upgrade(&text, &text).unwrap_err().next_step();
    assert!(advice.contains("--delete-stale") && advice.contains("shared_target"), "{advice}");
    assert_eq!(upgrade_with(&text, &text, deleting()).unwrap().deletes_stale, ["out"]);
    assert!(upgrade(&text, &format!("{text}shared_target = true")).unwrap().rebuilds);

    let with_topic = |input: &str, key: &str| {
        let topic = "type = 'kafka'\nbrokers = 'a:9092'\ntopic = 'out'\nemit = 'upsert'";
        format!("{text}[sink.topic]\n{topic}\ninput = '{input}'\nkey = ['{key}']")
    };
    let unaffected = with_topic("small", "id");
    assert!(upgrade_with(&unaffected, &unaffected, deleting()).unwrap().rebuilds);

    let affected = with_topic("totals", "shop");
    let advice = upgrade_with(&affected, &affected, deleting()).unwrap_err().next_step();
    assert!(advice.contains("`topic`") && advice.contains("--upgrade --rebuild"), "{advice}");
    upgrade_with(&affected, &affected, Choices { rebuild: true, ..deleting() }).unwrap();
}

#[test]
fn an_upgrade_is_refused_if_its_rebuild_is_impossible_or_unwanted() {
    const HAVING: &str = "GROUP BY shop HAVING sum(cents) * 1.1 <= 110";

    let text = LOG.replace("GROUP BY shop", HAVING);
    assert!(upgrade_with(&text, &text, deleting()).unwrap().rebuilds);

    let from_now_on = Choices { from_now_on: true, ..Choices::default() };
    let edited = upgrade_with(&text, &text.replace("> $least", ">= $least"), from_now_on).unwrap_err();
    assert!(edited.to_string().contains("sum(cents) * 1.1 in `totals`"), "{edited}");
    assert!(edited.next_step().contains("remove any --from-now-on"), "{}", edited.next_step());

    let live = reading(MQTT).replace("GROUP BY shop", HAVING);
    let refusal = upgrade(&live, &live).unwrap_err();
    assert!(refusal.next_step().contains("A rebuild is not possible"), "{}", refusal.next_step());
}

/// Counts the shops that have each price. A shop's new maximum removes it from the count of its earlier price.
const PRICES: &str = r#"name = "t"
source.sales = { type = "file", path = "FOLDER/in.jsonl", fields = { shop = "text", cents = "int" } }
bolt.prices.sql = "SELECT shop, ceil(max(cents) * 1.1)::int AS price FROM sales GROUP BY shop"
bolt.counts.sql = "SELECT price, count(*) AS shops FROM prices GROUP BY price"
sink.out = { type = "postgres", url = "URL", input = "counts", table = "counts", key = ["price"] }
"#;

fn run(builder: TopologyBuilder, folder: &Path, line: &str) -> Result<(), String> {
    let mut input = fs::File::options().create(true).append(true).open(folder.join("in.jsonl")).unwrap();
    write!(input, "{line}").unwrap();

    let runner = Runner::new(builder.build().unwrap()).without_signals().state_dir(folder.join("state"));
    let outcome = runner.run().map_err(|error| error.to_string())?;
    if outcome.is_success() { Ok(()) } else { Err(outcome.report()) }
}

#[test]
fn a_removal_after_an_upgrade_matches_its_row() {
    let postgres = Postgres::start();
    postgres.psql("CREATE TABLE counts (price bigint PRIMARY KEY, shops bigint)");
    let counts = || postgres.psql("SELECT string_agg(price || '=' || shops, ' ' ORDER BY price) FROM counts");

    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    fs::write(folder.join("in.jsonl"), "").unwrap();
    let text = PRICES.replace("FOLDER", folder.to_str().unwrap()).replace("URL", &postgres.url());

    // The cast gives the values of revision 1.
    let mut earlier = continued(&text.replace("1.1", "1.1::float"));
    let mut old = released(&text);
    for (node, stored) in old.nodes.iter_mut().zip(plan_of(&earlier).nodes) {
        node.state_versions = stored.state_versions;
    }
    earlier.set_config(None, PLAN.key(), serde_json::json!(old)).unwrap();
    run(earlier, folder, "{\"shop\":\"a\",\"cents\":100}\n{\"shop\":\"b\",\"cents\":100}\n").unwrap();
    assert_eq!(counts().trim(), "111=2");

    let continuing = |old: &Plan, delete_stale: bool, line: &str| {
        let mut builder = continued(&text);
        let reviewed = review(old, &plan_of(&builder), Choices { delete_stale, ..Choices::default() }).unwrap();
        for it in reviewed.settings(builder.topology().components.iter().map(|it| it.id.as_str())) {
            builder.set_config(it.component.as_deref(), it.key, it.value).unwrap();
        }

        run(builder, folder, line).unwrap();
        reviewed
    };

    let upgraded = continuing(&old, true, "");
    assert!(upgraded.rebuilds);
    assert_eq!(counts().trim(), "110=2");

    assert!(!continuing(upgraded.plan(), false, "{\"shop\":\"a\",\"cents\":200}\n").rebuilds);
    assert_eq!(counts().trim(), "110=1 220=1");
}
