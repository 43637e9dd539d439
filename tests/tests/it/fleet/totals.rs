//! An operator's ordinary actions do not overwrite right totals.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use squall::Clock;
use squall_test_servers::{Kafka, Port, Postgres, wait_for};

use super::site::{Site, counter};

/// The cases share the servers and the cluster, because starting them takes longer than the cases.
struct Shop {
    site: Site,
    postgres: Postgres,
    kafka: Kafka,
}

impl Shop {
    /// Returns a pipeline that sums the column `n` of a source into the table `name`, which this creates.
    fn summing(&self, name: &str, source: &str) -> String {
        self.postgres.psql(&format!("CREATE TABLE {name} (shop int PRIMARY KEY, total bigint)"));
        format!(
            "name = '{name}'\n\
             spout.sales = {{ {source}, fields = {{ shop = 'int', n = 'int' }} }}\n\
             bolt.sums.sql = 'SELECT shop, sum(n) AS total FROM sales GROUP BY shop'\n\
             sink.out = {{ type = 'postgres', input = 'sums', url = '{}', table = '{name}', key = ['shop'] }}\n",
            self.postgres.url()
        )
    }

    /// Creates a topic, and returns the options that read it.
    fn topic(&self, name: &str) -> String {
        self.kafka.create_topic(name, 1);
        format!("type = 'kafka', brokers = '{}', topic = '{name}'", self.kafka.brokers())
    }

    fn sell(&self, topic: &str, count: usize) {
        self.kafka.kcat(&["-P", "-t", topic], sale(1).repeat(count));
    }

    #[track_caller]
    fn await_total(&self, table: &str, expected: u32) {
        wait_for(&format!("the total {expected} in {table}"), || {
            let found = self.postgres.psql(&format!("SELECT total FROM {table}"));
            if found == expected.to_string() { Ok(()) } else { Err(found + &self.site.run("status").text) }
        });
    }

    /// Waits for a checkpoint that began after this call.
    fn await_checkpoint(&self, name: &str) {
        self.site.run(&format!("deactivate {name} --wait")).expect(0, "");
        self.site.run(&format!("savepoint {name} --to {name}.savepoint")).expect(0, "");
        fs::remove_file(self.site.path(&format!("{name}.savepoint"))).unwrap();
        self.site.run(&format!("activate {name} --wait")).expect(0, "");
    }
}

fn sale(n: u32) -> String {
    format!("{{\"shop\":1,\"n\":{n}}}\n")
}

/// Sends a sale to an `http` source, as soon as that listens.
fn post(address: &str, n: u32) {
    let mut stream = wait_for("the listener", || TcpStream::connect(address).map_err(|error| error.to_string()));
    let body = sale(n);
    let head = "POST / HTTP/1.1\r\nHost: shop\r\nContent-Type: application/json\r\nConnection: close";
    write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 2"), "{response}");
}

#[test]
fn right_totals_survive_moves_new_starts_and_restores() {
    let mut shop = Shop { site: Site::start(1), postgres: Postgres::start(), kafka: Kafka::start() };
    let ports = [Port::reserve(), Port::reserve()];
    let [first, second] = [0, 1].map(|index| format!("127.0.0.1:{}", ports[index].number()));

    a_file_moves_to_another_group(&shop);
    a_rebuild_honours_an_earlier_start(&shop);
    a_listener_replaces_a_file(&shop, &first, &second);
    a_restore_holds_back_the_listener(&mut shop, &second);
}

fn a_file_moves_to_another_group(shop: &Shop) {
    let site = &shop.site;
    let text = shop.summing("moved", &(shop.topic("moved") + ", group = 'shop'"));
    site.write("in.jsonl", "");
    site.write("a/kept.toml", &counter("kept"));
    site.write("a/moved.toml", &text);
    shop.sell("moved", 100);
    site.run("apply a --group a --prune --yes").expect(0, "2 created");
    shop.await_total("moved", 100);

    fs::remove_file(site.path("a/moved.toml")).unwrap();
    site.write("b/moved.toml", &text);
    site.run("apply a --group a --prune --yes").expect(0, "1 removed");
    shop.sell("moved", 1);

    let refusal = site.run("apply b --group b --prune --yes").expect(2, "SQ5045");
    assert!(refusal.contains("--resume") && refusal.contains("--start-empty"), "{refusal}");
    site.run("submit b/moved.toml").expect(2, "SQ5045");
    site.write("renamed.toml", &text.replace("name = 'moved'", "name = 'renamed'"));
    site.run("apply renamed.toml").expect(2, "--resume=moved");
    site.run("apply renamed.toml --resume").expect(2, "keep no checkpoint");

    site.run("apply b --group b --prune --yes --resume").expect(0, "continues from");
    shop.await_total("moved", 101);
    site.run("apply b --group b --prune --yes --resume").expect(0, "1 unchanged");
    site.run("kill moved --wait").expect(0, "");

    // A renamed bolt finds its state only if the savepoint is reviewed.
    shop.sell("moved", 1);
    site.edit("renamed.toml", "sums", "totals");
    site.run("apply renamed.toml --resume=moved").expect(0, "`totals` continues where `sums` stopped");
    shop.await_total("moved", 102);

    site.run("deactivate renamed --wait").expect(0, "");
    site.run("savepoint renamed --to renamed.savepoint").expect(0, "");
    site.run("apply renamed.toml --from renamed.savepoint").expect(2, "already exists");
    site.run("kill renamed --wait").expect(0, "");
    shop.sell("moved", 1);
    site.run("apply b --from renamed.toml").expect(1, "is not a file that `squall savepoint` wrote");
    site.run("apply b --from renamed.savepoint").expect(0, "continues");
    shop.await_total("moved", 103);
    site.run("kill moved --wait").expect(0, "");

    shop.sell("moved", 1);
    site.run("apply b --start-empty").expect(0, "1 created");
    shop.await_total("moved", 1);
    site.run("kill moved --wait").expect(0, "");
}

fn a_rebuild_honours_an_earlier_start(shop: &Shop) {
    let site = &shop.site;
    site.write("started.toml", &shop.summing("started", &(shop.topic("started") + ", start = 'latest'")));
    shop.sell("started", 20);
    site.run("apply started.toml").expect(0, "");

    // The source has found the end of the topic once a checkpoint has its position.
    shop.await_checkpoint("started");
    shop.sell("started", 1);
    shop.await_total("started", 1);

    // Only the source can tell that this time is after its start.
    let later = format!("start_at = '{}'", Clock::system().now());
    site.edit("started.toml", "start = 'latest'", &later);
    site.run("apply started.toml --rebuild").expect(4, "--since");

    site.edit("started.toml", &later, "start = 'earliest'");
    site.run("apply started.toml --dry-run").expect(0, "has no effect yet");
    site.run("apply started.toml --rebuild").expect(0, "from its new start");
    shop.await_total("started", 21);

    site.edit("started.toml", "sum(n)", "sum(n * 2)");
    site.run("apply started.toml --rebuild").expect(0, "");
    shop.await_total("started", 42);

    site.edit("started.toml", "'earliest'", "'latest'");
    site.run("apply started.toml --rebuild").expect(1, "--since");
    site.run("kill started --wait").expect(0, "");
}

fn a_listener_replaces_a_file(shop: &Shop, first: &str, second: &str) {
    let site = &shop.site;
    let file = "type = 'file', path = 'sales.jsonl', follow = true";
    site.write("sales.jsonl", &sale(1_000));
    site.write("posted.toml", &shop.summing("posted", file));
    site.run("apply posted.toml").expect(0, "");
    shop.await_total("posted", 1_000);

    site.edit("posted.toml", file, &format!("type = 'http', listen = '{first}'"));
    site.run("apply posted.toml").expect(0, "1 updated");
    post(first, 400);
    shop.await_total("posted", 1_400);

    site.edit("posted.toml", first, second);
    site.run("apply posted.toml").expect(0, "the results stay the same");
    post(second, 30);
    shop.await_total("posted", 1_430);
}

fn a_restore_holds_back_the_listener(shop: &mut Shop, address: &str) {
    let reason = "would replace right totals in `out` with lower ones, because its source `sales` cannot be read again";
    shop.await_checkpoint("posted");
    shop.site.run("masters backup --full full.tar").expect(0, "");
    post(address, 1_704);
    shop.await_total("posted", 3_134);

    shop.site.run("masters restore full.tar --dry-run").expect(0, reason);
    shop.site.unplug(1);
    let new = Site::start_with(1, &format!("--restore {}", shop.site.path("full.tar").display()));

    let output = new.run("activate --restored").expect(0, "activated 1");
    assert!(output.contains("held back posted") && output.contains(reason), "{output}");
    assert_eq!(new.json("describe posted")["slots"], serde_json::json!([]));
    assert!(new.json("activate --restored")["held_back"]["posted"].is_string());
    shop.await_total("posted", 3_134);

    new.run("activate posted --wait").expect(0, "is active");
    post(address, 1);
    shop.await_total("posted", 1_431);
}
