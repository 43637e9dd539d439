//! The processes that run queries over results, and the answers that they stream.

use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use squall_test_servers::wait_for;
use squall_tests::Daemon;
use squall_tests::whole::Whole;

const KEYS: usize = 3_000;
const NUMBERS: &str = r#"
name = "numbers"
source.rows = { type = "file", path = INPUT, follow = true, shared = true, fields = { id = "int" } }
bolt.texts.sql = "SELECT id, count(*) AS n, max(repeat(md5(id::text), 128)) AS body FROM rows GROUP BY id"
result.texts = {}
"#;

/// Their answers are larger than the buffers of a socket. The server answers the second by itself.
const LARGE: [&str; 2] = ["SELECT id + 0, body || body FROM texts", "SELECT id, body, body AS again FROM texts"];
const ENDLESS: &str = "SELECT count(*) FROM texts a, texts b, texts c";
const SMALL: &str = "SELECT sum(id * 2) FROM texts WHERE id IN (1, 2, 3)";

/// A client of PostgreSQL's protocol, which reads only when it is told to.
struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(address: &str) -> Self {
        let mut client = Self(BufReader::new(TcpStream::connect(address).unwrap()));
        client.send(b"", b"\0\x03\0\0user\0reader\0\0");
        client.rest().unwrap();
        client
    }

    fn send(&mut self, tag: &[u8], body: &[u8]) {
        self.0.get_mut().write_all(&[tag, &(body.len() as u32 + 4).to_be_bytes(), body].concat()).unwrap();
    }

    fn start(&mut self, sql: &str) {
        self.send(b"Q", format!("{sql}\0").as_bytes());
    }

    fn receive(&mut self) -> (u8, Vec<u8>) {
        let mut head = [0; 5];
        self.0.read_exact(&mut head).unwrap();

        let [tag, length @ ..] = head;
        let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
        self.0.read_exact(&mut body).unwrap();
        (tag, body)
    }

    /// Returns the first value of each row up to the end of the answer, or its error.
    fn rest(&mut self) -> Result<Vec<String>, String> {
        let mut answer = Ok(Vec::new());
        loop {
            match (self.receive(), &mut answer) {
                ((b'Z', _), _) => return answer,
                ((b'E', body), _) => answer = Err(String::from_utf8_lossy(&body).into_owned()),
                ((b'D', body), Ok(rows)) => {
                    let length = u32::from_be_bytes(body[2..6].try_into().unwrap()) as usize;
                    rows.push(String::from_utf8(body[6..][..length].to_vec()).unwrap());
                }
                _ => {}
            }
        }
    }

    fn ask(&mut self, sql: &str) -> Result<Vec<String>, String> {
        self.start(sql);
        self.rest()
    }
}

struct Server {
    daemon: Daemon,
    address: String,
}

impl Server {
    fn start(cluster: &Whole, flags: &[&str]) -> Self {
        let line = [&["serve", "--listen", "127.0.0.1:0", "--query-time", "5m"], flags].concat();
        let log = cluster.folder().join(format!("log-of-serve{}", flags.len()));
        let daemon = Daemon::start(&mut cluster.verb(&line), &log).unwrap();

        let addresses = wait_for("the server", || {
            let said = daemon.said(10);
            said.lines().find_map(|line| serde_json::from_str::<Value>(line).ok()).ok_or(said)
        });
        let server = Self { daemon, address: addresses["postgres"].as_str().unwrap().to_owned() };

        wait_for("the result", || match server.client().ask("SELECT count(*) FROM texts") {
            Ok(rows) if rows == [KEYS.to_string()] => Ok(()),
            other => Err(format!("{other:?}")),
        });
        server
    }

    fn client(&self) -> Client {
        Client::connect(&self.address)
    }

    fn processes(&self) -> Vec<i32> {
        let found = Command::new("pgrep").args(["-P", &self.daemon.pid().to_string()]).output().unwrap();
        let pids = String::from_utf8(found.stdout).unwrap();
        pids.lines().map(|pid| pid.parse().unwrap()).filter(|pid| is_alive(*pid)).collect()
    }

    /// Runs a small query, and returns the only process.
    fn process(&self) -> i32 {
        assert_eq!(self.client().ask(SMALL).unwrap(), ["12"]);
        wait_for("a single process", || match self.processes()[..] {
            [only] => Ok(only),
            ref others => Err(format!("{others:?}")),
        })
    }
}

fn is_alive(pid: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| !status.contains("State:\tZ"))
}

fn await_end(pid: i32) {
    wait_for("the end of the process", || if is_alive(pid) { Err(format!("{pid} runs")) } else { Ok(()) });
}

/// Returns the number of files without a name that a process has open. The runs of results are such files.
fn open_runs(pid: i32) -> usize {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    files.filter(|file| file.path().read_link().is_ok_and(|path| path.to_string_lossy().ends_with("(deleted)"))).count()
}

/// Starts a query that does not end, and waits until the process has its files.
fn occupy(server: &Server) -> (Client, i32) {
    let process = server.process();
    wait_for("the closing of the files", || if open_runs(process) == 0 { Ok(()) } else { Err("open".to_owned()) });

    let mut client = server.client();
    client.start(ENDLESS);
    wait_for("the query", || if open_runs(process) > 0 { Ok(()) } else { Err("no files".to_owned()) });
    (client, process)
}

/// The cases share a cluster, because its pipeline takes longer to start than they do.
#[test]
fn queries_share_a_few_processes() {
    let cluster = Whole::start(1, 1);
    let input = cluster.folder().join("numbers.jsonl");
    let file = cluster.folder().join("numbers.toml");
    std::fs::write(&input, String::from_iter((0..KEYS).map(|id| format!("{{\"id\":{id}}}\n")))).unwrap();
    std::fs::write(&file, NUMBERS.replace("INPUT", &format!("{input:?}"))).unwrap();
    cluster.json(&["submit", file.to_str().unwrap()]).unwrap();

    let server = Server::start(&cluster, &["--queries", "1", "--memory", "128MiB"]);
    a_process_is_replaced_only_if_its_query_was_stopped(&server);
    clients_that_stop_reading_hold_no_process(&server);
    a_busy_process_ends_with_its_server(server);

    let server = Server::start(&cluster, &[]);
    a_late_error_reaches_the_client(&cluster, &server);
    every_panel_of_a_dashboard_is_answered(&server);
    large_queries_take_turns(&server);
    only_a_repeatable_read_keeps_its_checkpoint(&server, &input);
}

fn a_process_is_replaced_only_if_its_query_was_stopped(server: &Server) {
    let first = server.process();
    let mut client = server.client();
    assert!(client.ask("SELECT nothing + 1 FROM texts").unwrap_err().contains("SQ7203"));
    assert!(client.ask("SELECT sum(1 / id) FROM texts").unwrap_err().contains("division by zero"));
    assert_eq!(client.ask("SELECT id + 1 FROM texts LIMIT 2").unwrap().len(), 2);
    assert_eq!(server.process(), first);

    let late = client.ask(&format!("SET statement_timeout = 200; {ENDLESS}"));
    assert!(late.unwrap_err().contains("SQ7205"));
    await_end(first);

    let second = server.process();
    let large = server.client().ask("SELECT repeat(body, 200) || id FROM texts ORDER BY 1");
    assert!(large.unwrap_err().contains("more than 128 MiB of memory"));
    await_end(second);

    let (gone, third) = occupy(server);
    drop(gone);
    await_end(third);

    // The kernel may choose an idle process when the machine has no memory.
    let fourth = server.process();
    kill_process(Pid::from_raw(fourth).unwrap(), Signal::KILL).unwrap();
    await_end(fourth);
    assert_ne!(server.process(), fourth);
}

fn clients_that_stop_reading_hold_no_process(server: &Server) {
    let process = server.process();
    let stall = |sql: &&str| {
        let mut client = server.client();
        client.start(sql);
        assert_eq!(client.receive().0, b'T');
        client
    };
    let stalled = LARGE.each_ref().map(stall);
    assert_eq!(server.client().ask(SMALL).unwrap(), ["12"]);

    // A client that waited for its turn could be dropped on a busy machine.
    std::thread::scope(|scope| {
        for mut client in stalled {
            scope.spawn(move || {
                let mut ids = Vec::from_iter(client.rest().unwrap().iter().map(|id| id.parse::<usize>().unwrap()));
                ids.sort_unstable();
                assert!(ids.into_iter().eq(0..KEYS));
            });
        }
    });
    assert_eq!(server.process(), process);
}

fn a_busy_process_ends_with_its_server(server: Server) {
    let (_client, process) = occupy(&server);
    server.daemon.kill().unwrap();
    await_end(process);
}

fn a_late_error_reaches_the_client(cluster: &Whole, server: &Server) {
    let mut client = server.client();
    let last = client.ask("SELECT id FROM texts").unwrap().pop().unwrap();
    let failing = format!("SELECT body, 1 / (id - {last}) FROM texts");

    client.start(&failing);
    assert_eq!([client.receive().0, client.receive().0], *b"TD");
    assert!(client.rest().unwrap_err().contains("division by zero"));

    let master = cluster.members().iter().find(|member| member.role == "master").unwrap();
    let post = |sql: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-q", "--silent", "--noproxy", "*", "-H", "content-type: application/json", "-d"]);
        curl.args([json!({ "sql": sql }).to_string(), format!("http://{}/api/v1/results/query", master.http)]);
        serde_json::from_slice::<Value>(&curl.output().unwrap().stdout).unwrap()
    };
    wait_for("the master's copy", || match post("SELECT id + 0, body FROM texts")["rows"].as_array().map(Vec::len) {
        Some(KEYS) => Ok(()),
        other => Err(format!("{other:?} rows")),
    });
    assert_eq!(post(&failing)["code"], "SQ7212");
}

fn every_panel_of_a_dashboard_is_answered(server: &Server) {
    let mut slow = [(); 2].map(|()| server.client());
    for client in &mut slow {
        client.start(ENDLESS);
    }

    let mut panels = Vec::from_iter((0..200).map(|_| server.client()));
    for (id, panel) in panels.iter_mut().enumerate() {
        panel.start(&format!("SELECT max(id * 2) FROM texts WHERE id BETWEEN {id} AND {id} + 9"));
    }
    for (id, panel) in panels.iter_mut().enumerate() {
        assert_eq!(panel.rest().unwrap(), [(2 * id + 18).to_string()]);
    }
    assert!(server.processes().len() <= 8);
}

/// Each of these sorts 100 MiB, which only two may do at once.
fn large_queries_take_turns(server: &Server) {
    let mut clients = [(); 4].map(|()| server.client());
    for client in &mut clients {
        client.start("SELECT id FROM texts ORDER BY repeat(body, 8)");
    }
    for client in &mut clients {
        assert_eq!(client.rest().unwrap().len(), KEYS);
    }
}

fn only_a_repeatable_read_keeps_its_checkpoint(server: &Server, input: &Path) {
    const COUNT: &str = "SELECT n FROM texts WHERE id = 0";
    let [mut default, mut repeatable] = ["BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"].map(|begin| {
        let mut client = server.client();
        client.ask(begin).unwrap();
        assert_eq!(client.ask(COUNT).unwrap(), ["1"]);
        client
    });

    std::fs::File::options().append(true).open(input).unwrap().write_all(b"{\"id\":0}\n").unwrap();
    wait_for("the new row", || match default.ask(COUNT) {
        Ok(rows) if rows == ["2"] => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(repeatable.ask(COUNT).unwrap(), ["1"]);
}
