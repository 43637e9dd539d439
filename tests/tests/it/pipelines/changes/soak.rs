//! The `changes` bolt on a cluster, and before a real OpenSearch.

use std::fs;
use std::sync::Arc;

use serde_json::Value;
use squall_test_servers::{OpenSearch, Postgres, wait_for};
use squall_tests::whole::{Whole, kill};

use super::Game;
use super::recorder::Recorder;
use crate::pipelines::cdc::{Database, Run};
use crate::pipelines::recipes;

#[tokio::test]
#[ignore = "soak"]
async fn changes_fold_to_the_result_through_kills_of_slots() {
    let cluster = Whole::start(1, 3);
    let mut game = Game::new();
    let file = cluster.folder().join("positive.toml");
    fs::write(&file, game.pipeline()).unwrap();
    cluster.json(&["submit", file.to_str().unwrap()]).unwrap();
    let status = || String::from_utf8_lossy(&cluster.squall(&["status"]).stdout).into_owned();

    for round in [0, 2, 4] {
        game.play(round);
        game.await_result(status);

        let slots = cluster.running("positive").await;
        let slot = slots.iter().cycle().nth(round as usize / 2).unwrap();
        game.crash_in_round(round + 1, round, || kill(slot.pid));
    }
    game.play(6);
    game.await_result(status);
    assert!(game.check_history() >= 3, "each kill repeats a write");
}

#[test]
#[ignore = "soak"]
fn an_index_follows_a_query() {
    let postgres = Postgres::start();
    let search = Arc::new(OpenSearch::start());

    recipes::search_index(&postgres, &search);
    search.request("DELETE", "/products", "").unwrap();
    the_index_survives_kills(&Database::create(&postgres, "kills"), &search);
}

/// Runs the recipe's pipeline through a proxy, and kills it after OpenSearch has applied a request.
fn the_index_survives_kills(shop: &Database<'_>, search: &Arc<OpenSearch>) {
    let target = Arc::clone(search);
    let proxy = Recorder::start(move |body| target.request("POST", "/products/_bulk", body).unwrap());

    let [table, pipeline] = recipes::blocks(recipes::SEARCH_INDEX);
    shop.psql(table);
    shop.psql(r#"INSERT INTO products SELECT n, E'"a"\n{{ id }} é ' || n, n % 3 FROM generate_series(4, 3000) n"#);

    let mut run = Run::new(&pipeline.replace("localhost:9200", &proxy.address()), &[("SQUALL_SECRET_DB", &shop.url)]);
    run.start();
    for round in 1..=5 {
        await_equal(shop, search, &run);

        let change = format!("UPDATE products SET stock = (id + {round}) % 3 WHERE id % 7 <> {round}");
        proxy.interrupt(|| drop(shop.psql(&change)), || run.kill());
        shop.psql(&format!("UPDATE products SET stock = 0 WHERE id % 5 = {round} - 1"));
        shop.psql(&format!("DELETE FROM products WHERE id % 50 = {round}"));
        run.start();
    }
    await_equal(shop, search, &run);

    // The deletion of a document that is gone must not block the rows after it.
    let id = shop.psql("SELECT min(id) FROM products WHERE stock > 0");
    search.request("DELETE", &format!("/products/_doc/{id}"), "").unwrap();
    shop.psql(&format!("DELETE FROM products WHERE id = {id}"));
    wait_for("the deletion", || if has_status(&proxy, "delete", 404) { Ok(()) } else { Err(run.log()) });
    shop.psql("INSERT INTO products VALUES (5000, 'last', 1)");
    await_equal(shop, search, &run);

    assert!(has_status(&proxy, "index", 409) && has_status(&proxy, "delete", 409), "kills repeat both actions");
    let log = run.stop();
    assert!(!log.contains("answered"), "{log}");
}

fn has_status(proxy: &Recorder, action: &str, status: u16) -> bool {
    proxy.exchanges().iter().any(|exchange| {
        let response: Value = serde_json::from_str(&exchange.response).unwrap();
        response["items"].as_array().unwrap().iter().any(|item| item[action]["status"] == status)
    })
}

/// Waits until the index has the rows that PostgreSQL returns for the recipe's query.
fn await_equal(shop: &Database<'_>, search: &OpenSearch, run: &Run) {
    let query =
        "SELECT jsonb_object_agg(id, jsonb_build_object('name', name, 'stock', stock)) FROM products WHERE stock > 0";
    let expected: serde_json::Map<String, Value> = serde_json::from_str(&shop.psql(query)).unwrap();

    wait_for("the index to equal the query", || {
        search.request("POST", "/products/_refresh", "")?;
        let response: Value =
            serde_json::from_str(&search.request("GET", "/products/_search?size=10000", "")?).unwrap();

        let hits = response["hits"]["hits"].as_array().unwrap();
        let wrong =
            hits.iter().filter(|hit| expected.get(hit["_id"].as_str().unwrap()) != Some(&hit["_source"])).count();
        if wrong == 0 && hits.len() == expected.len() {
            return Ok(());
        }
        Err(format!("{} of {} documents, {wrong} wrong\n{}", hits.len(), expected.len(), run.log()))
    });
}
