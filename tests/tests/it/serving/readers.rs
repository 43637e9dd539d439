//! Many readers are served, and those that stop reading are dropped.

use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::Value;
use squall_daemon::http::MAX_CLIENTS;
use squall_daemon::private_memory;
use squall_test_servers::wait_for;
use squall_tests::Daemon;
use squall_tests::whole::Whole;

use super::http::{Connection, get};
use super::{TEXTS, append, master, says, submit, texts, until};

const VISITS: &str = r#"
source.rows = { type = "file", path = INPUT, follow = true, shared = true, fields = { page = "text", size = "int" } }
bolt.pages.sql = "SELECT page, count(*) AS n FROM rows GROUP BY page"
bolt.limits.sql = 'SELECT size AS "limit", count(*) AS n FROM rows GROUP BY size'
result = { pages = {}, limits = {} }
"#;

pub fn readers_cannot_hurt_each_other(cluster: &Whole) {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();

    let http = &master(cluster).http;

    // The result is larger than the buffers of a socket.
    append(cluster, "large", &texts(0..10_000));
    submit(cluster, "large", &format!("{TEXTS}result.texts = {{}}"), &[]);
    a_key_column_can_have_the_name_of_a_parameter(cluster);
    until(http, "/large/texts?id=9999", |it| it["rows"][0]["n"] == 1);

    a_thousand_connections_are_served_and_too_many_are_told(http);
    a_stalled_subscriber_costs_the_master_little(cluster);
    a_stalled_subscriber_is_dropped(cluster);
    a_subscriber_that_pins_too_much_is_dropped(cluster);
}

fn a_key_column_can_have_the_name_of_a_parameter(cluster: &Whole) {
    let http = &master(cluster).http;
    append(cluster, "visits", "{\"page\":\"face\",\"size\":1}\n{\"page\":\"home\",\"size\":2}\n");
    submit(cluster, "visits", VISITS, &[]);

    until(http, "/visits/pages?key.page=home", |it| it["rows"] == serde_json::json!([{ "page": "home", "n": 1 }]));
    let found = get(http, "/visits/limits?key.limit=2&limit=1").json();
    assert_eq!(found["rows"], serde_json::json!([{ "limit": 2, "n": 1 }]));

    // This value is also valid hexadecimal.
    let refusal = get(http, "/visits/pages?page=face").json();
    assert!(says(&refusal["next_step"], "`key.page`"), "{refusal}");

    let first = get(http, "/visits/pages?limit=1").json();
    let second = get(http, &format!("/visits/pages?limit=1&page={}", first["next_page"].as_str().unwrap())).json();
    let mut pages = [&first, &second].map(|page| page["rows"][0]["page"].as_str().unwrap());
    pages.sort_unstable();
    assert_eq!((pages, &second["next_page"]), (["face", "home"], &Value::Null));
}

fn a_thousand_connections_are_served_and_too_many_are_told(http: &str) {
    let statuses = |connections: &mut [Connection]| {
        for (id, connection) in connections.iter_mut().enumerate() {
            connection.ask(&format!("/large/texts?id={id}"));
        }
        Vec::from_iter(connections.iter_mut().map(|connection| connection.receive().status))
    };

    let mut first = Vec::from_iter((0..1_000).map(|_| Connection::open(http)));
    assert_eq!(statuses(&mut first), [200; 1_000]);

    let mut further = Vec::from_iter((0..100).map(|_| Connection::open(http)));
    let answers = statuses(&mut further);
    let count = |status| answers.iter().filter(|it| **it == status).count();
    assert_eq!([count(200), count(429)], [MAX_CLIENTS - 1_000, 1_100 - MAX_CLIENTS]);

    let mut probe = Connection::open(http);
    probe.ask_for("/readyz");
    assert_eq!(probe.receive().status, 200);
    assert_eq!(statuses(&mut first), [200; 1_000]);

    drop((first, further));
    until(http, "/large/texts?limit=500", |it| it["rows"].as_array().is_some_and(|rows| rows.len() == 500));
}

/// Opens a subscription, and reads only the head of its response.
fn subscribe(http: &str) -> Connection {
    let mut connection = Connection::open(http);
    connection.ask("/large/texts/changes");
    assert_eq!(connection.receive().status, 200);
    connection
}

fn a_stalled_subscriber_costs_the_master_little(cluster: &Whole) {
    const SUBSCRIBERS: u64 = 20;

    let master = master(cluster);
    let memory = || private_memory(master.pid as u32).unwrap_or(0);
    let mut stalled = Vec::new();

    // The master's other work can add to one measurement, but a costly subscriber adds to all.
    let is_cheap = |_| {
        let before = memory();
        stalled.extend((0..SUBSCRIBERS).map(|_| subscribe(&master.http)));

        // The others have filled their buffers by the time that this one has read everything.
        assert!(subscribe(&master.http).lines().any(|line| line == "event: commit"));
        let growth = memory().saturating_sub(before) / SUBSCRIBERS;
        println!("{growth} bytes for each subscriber");
        growth < 1 << 20
    };
    assert!((0..3).any(is_cheap));
}

/// Starts `squall serve` with further flags. Returns it with its HTTP address, once it has the large result.
fn serve(cluster: &Whole, flags: &[&str]) -> (Daemon, String) {
    let line = [&["serve", "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"], flags].concat();
    let log = cluster.folder().join(format!("log-of-serve{}", flags[0]));
    let server = Daemon::start(&mut cluster.verb(&line), &log).unwrap();
    let addresses = wait_for("the server", || {
        let said = server.said(10);
        said.lines().find_map(|line| serde_json::from_str::<Value>(line).ok()).ok_or(said)
    });

    let http = addresses["http"].as_str().unwrap().to_owned();
    until(&http, "/large/texts?id=9999", |it| it["rows"][0]["n"] == 1);
    (server, http)
}

fn a_subscriber_that_pins_too_much_is_dropped(cluster: &Whole) {
    // The results fit once, and not twice.
    let (_server, http) = serve(cluster, &["--disk", "15MiB"]);
    let mut slow = subscribe(&http);

    let last = std::thread::scope(|scope| {
        // The rebuilt result shares no file with the old one.
        let rebuild = scope.spawn(|| {
            let edited = format!("{}result.texts = {{}}", TEXTS.replace("count(*)", "count(*) + 1"));
            submit(cluster, "large", &edited, &["--update", "--rebuild", "--keep-old", "0s"]);
            until(&http, "/large/texts?id=9999", |it| it["rows"][0]["n"] == 2);

            // Nothing shows that the server has counted the old files, which it does within 2 s.
            std::thread::sleep(Duration::from_secs(3));
        });

        // The subscriber never stops, so only the size of its checkpoint can end it.
        let pause = |_: &String| std::thread::sleep(Duration::from_millis(if rebuild.is_finished() { 0 } else { 20 }));
        slow.lines().inspect(pause).find(|line| line == "event: commit" || line.contains("SQ7219")).unwrap()
    });
    assert!(last.contains("takes too much of the server's disk"), "{last}");
}

fn a_stalled_subscriber_is_dropped(cluster: &Whole) {
    let (_server, http) = serve(cluster, &["--query-time", "1s"]);

    // Only reading shows the outcome. A busy machine may need a longer pause to fill the buffers.
    let mut pause = Duration::ZERO;
    wait_for("the end of the subscription", || {
        let mut stalled = subscribe(&http);
        pause += Duration::from_secs(3);
        std::thread::sleep(pause);

        let last = stalled.lines().find(|line| line == "event: commit" || line.contains("SQ7219")).unwrap();
        if last.contains("the client has read nothing for 1s") { Ok(()) } else { Err(last) }
    });
}
