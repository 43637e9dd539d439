//! Compares the WebSocket, server-sent events, Bluesky and HTTP sources with bare loops over the same input.
//!
//! The topologies use acks, and decode and filter every record. Their times include start-up. Each is compared with a
//! loop that only counts the records (`mrows_s`), and with one that also decodes and filters them (`decoded_mrows_s`).

use std::fmt::Write as _;
use std::hint::black_box;
use std::io::{self, BufRead as _, BufReader, Cursor, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::StreamExt as _;
use serde::Deserialize;
use squall_test_servers::Port;
use squall_types::Timestamp;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

use crate::connectors::{FIELDS, ROWS, expect_rows, failed, lines};
use crate::error::Error;
use crate::harness::{Figures, figures};

/// The clients of the HTTP source, and the records in each of their requests.
const CLIENTS: usize = 16;
const REQUEST_ROWS: usize = 5_000;
/// A run that takes longer fails.
const LIMIT: &str = "5m";

/// The work of a bare loop for each record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Count,
    Decode,
}

/// The fields that the topologies declare.
#[derive(Deserialize)]
struct Record<'a> {
    id: i64,
    device: &'a str,
    temp: f64,
    at: &'a str,
}

impl Work {
    fn record(self, json: &str) -> Result<(), Error> {
        if self == Self::Decode {
            let Record { id, device, temp, at } = serde_json::from_str(json).map_err(failed)?;
            black_box((id, device == "sensor-999", temp, at.parse::<Timestamp>().map_err(failed)?));
        }
        Ok(())
    }

    /// Processes the lines that start with `prefix`, and returns the number of line breaks.
    ///
    /// `partial` holds the start of a line that continues in the next call.
    fn lines(self, bytes: &[u8], prefix: &str, partial: &mut Vec<u8>) -> Result<u64, Error> {
        if self == Self::Count {
            return Ok(bytes.iter().map(|byte| u64::from(*byte == b'\n')).sum());
        }
        partial.extend_from_slice(bytes);
        let (end, mut breaks) = (partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1), 0);
        for line in str::from_utf8(&partial[..end]).map_err(failed)?.lines() {
            line.strip_prefix(prefix).map_or(Ok(()), |json| self.record(json))?;
            breaks += 1;
        }
        partial.drain(..end);
        Ok(breaks)
    }
}

/// Times `bare_loop` with each kind of work, and then runs `source`, which returns its own seconds.
fn rates(
    bare_loop: impl Fn(Work) -> Result<(), Error>,
    source: impl FnOnce() -> Result<f64, Error>,
) -> Result<Figures, Error> {
    let rate = |seconds: f64| ROWS as f64 / 1e6 / seconds;
    let base = |work| {
        let began = Instant::now();
        bare_loop(work).map(|()| rate(began.elapsed().as_secs_f64()))
    };
    let (counted, decoded, own) = (base(Work::Count)?, base(Work::Decode)?, rate(source()?));
    Ok(figures([
        ("mrows_s", own),
        ("mrows_s_base", counted),
        ("decoded_mrows_s", own),
        ("decoded_mrows_s_base", decoded),
    ]))
}

/// Returns one JSON record per line. Each has the `time_us` of a Jetstream event.
fn records() -> Result<String, Error> {
    lines(|text, id, device, temp, at| {
        let time_us = 1_700_000_000_000_000 + id;
        writeln!(text, r#"{{"time_us":{time_us},"id":{id},"device":"sensor-{device}","temp":{temp}.5,"at":"{at}"}}"#)
    })
}

pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)
}

/// Runs a source with these options until this many records have passed it, and returns the elapsed seconds.
pub(crate) fn run_source(options: &str, records: u64) -> Result<f64, Error> {
    let folder = tempfile::tempdir().map_err(failed)?;
    let file = format!(
        "name = \"bench\"\n[spout.messages]\n{options}\n{FIELDS}\n\
         [bolt.few]\nsql = \"SELECT * FROM messages WHERE device = 'sensor-999'\"\n\
         [sink.out]\ntype = \"stdout\"\ninput = \"few\"\n"
    );
    std::fs::write(folder.path().join("bench.toml"), file).map_err(failed)?;
    let (mut command, began) = (Command::new(squall_tests::binary::squall()), Instant::now());
    command.args(["run", "bench.toml", "--for", LIMIT]).current_dir(folder.path()).stdout(Stdio::piped());
    let mut squall = command.spawn().map_err(failed)?;
    let mut rows = squall.stdout.take().into_iter().flat_map(|stdout| BufReader::new(stdout).lines());
    let count = rows.by_ref().take(records as usize / 1_000).count();
    let seconds = began.elapsed().as_secs_f64();
    // The last request is answered just after its rows are printed.
    thread::sleep(Duration::from_millis(500));
    squall.kill().and_then(|()| squall.wait()).map_err(failed)?;
    expect_rows(records / 1_000, &count.to_string())?;
    Ok(seconds)
}

/// Serves `stream` to both bare loops and then to a source. `open` answers each client's request.
fn compare(
    stream: Vec<u8>,
    open: fn(&TcpStream) -> io::Result<()>,
    bare_loop: impl AsyncFn(&str, Work) -> Result<(), Error>,
    options: impl FnOnce(&str) -> String,
) -> Result<Figures, Error> {
    let listener = TcpListener::bind("127.0.0.1:0").map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?.to_string();
    let server = thread::spawn(move || {
        listener.incoming().take(3).try_for_each(|socket| {
            let mut socket = socket?;
            open(&socket)?;
            socket.write_all(&stream)?;
            // A source would connect again if the server closed first. The client's reset is not an error.
            let _ = io::copy(&mut socket, &mut io::sink());
            io::Result::Ok(())
        })
    });
    let rates = rates(|work| runtime()?.block_on(bare_loop(&address, work)), || run_source(&options(&address), ROWS))?;
    server.join().map_err(|_| failed("the server panicked"))?.map_err(failed)?;
    Ok(rates)
}

/// Reads a WebSocket with the source `kind`, against a `tokio-tungstenite` loop.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn websocket(kind: &str) -> Result<Figures, Error> {
    let mut frames = Cursor::new(Vec::new());
    let mut encoder = WebSocket::from_raw_socket(&mut frames, Role::Server, None);
    for line in records()?.lines() {
        encoder.write(Message::text(line)).map_err(failed)?;
    }
    encoder.flush().map_err(failed)?;
    drop(encoder);
    let open =
        |socket: &TcpStream| tungstenite::accept(socket).map(drop).map_err(|it| io::Error::other(it.to_string()));
    let bare_loop = async |address: &str, work: Work| -> Result<(), Error> {
        let socket = tokio::net::TcpStream::connect(address).await.map_err(failed)?;
        let (mut socket, _) =
            tokio_tungstenite::client_async(format!("ws://{address}"), socket).await.map_err(failed)?;
        for _ in 0..ROWS {
            let message = socket.next().await.ok_or_else(|| failed("the stream ended"))?.map_err(failed)?;
            work.record(message.to_text().map_err(failed)?)?;
        }
        Ok(())
    };
    compare(frames.into_inner(), open, bare_loop, |address| format!("type = \"{kind}\"\nurl = \"ws://{address}\""))
}

/// Reads server-sent events, against a `reqwest` loop.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn sse(_: f64) -> Result<Figures, Error> {
    let mut stream = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n".to_owned();
    stream.extend(records()?.lines().flat_map(|line| ["data: ", line, "\n\n"]));
    let open = |socket: &TcpStream| read_head(&mut BufReader::new(socket)).map(drop);
    let bare_loop = async |address: &str, work: Work| -> Result<(), Error> {
        // This fails only if the process has already chosen a provider.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = reqwest::Client::builder().no_proxy().build().map_err(failed)?;
        let mut response = client.get(format!("http://{address}")).send().await.map_err(failed)?;
        let (mut breaks, mut partial) = (0, Vec::new());
        while breaks < 2 * ROWS {
            let chunk = response.chunk().await.map_err(failed)?.ok_or_else(|| failed("the stream ended"))?;
            breaks += work.lines(&chunk, "data: ", &mut partial)?;
        }
        Ok(())
    };
    compare(stream.into(), open, bare_loop, |address| format!("type = \"sse\"\nurl = \"http://{address}\""))
}

fn read_head(reader: &mut BufReader<&TcpStream>) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// Posts JSON lines to the HTTP source, against an `axum` handler.
///
/// # Errors
/// Fails if a request or a run fails, or if the row count is wrong.
pub fn ingest(_: f64) -> Result<Figures, Error> {
    let records = records()?;
    let bodies: Vec<_> =
        Vec::from_iter(records.split_inclusive('\n')).chunks(REQUEST_ROWS).map(<[_]>::concat).collect();
    let port = Port::reserve();
    let bare_loop = |work: Work| {
        let runtime = tokio::runtime::Runtime::new().map_err(failed)?;
        let listener = runtime.block_on(tokio::net::TcpListener::bind(port.address())).map_err(failed)?;
        let count = move |body: Bytes| async move {
            work.lines(&body, "", &mut Vec::new()).map(|lines| lines.to_string()).map_err(|_| StatusCode::BAD_REQUEST)
        };
        let app = axum::Router::new().fallback(count).layer(DefaultBodyLimit::disable());
        runtime.spawn(async { axum::serve(listener, app).await });
        post_all(&port, &bodies).map_err(failed)
    };
    let source = || {
        thread::scope(|scope| {
            let clients = scope.spawn(|| post_all(&port, &bodies));
            let seconds = run_source(&format!("type = \"http\"\nlisten = \"{}\"", port.address()), ROWS)?;
            clients.join().map_err(|_| failed("a client panicked"))?.map_err(failed)?;
            Ok(seconds)
        })
    };
    rates(bare_loop, source)
}

fn post_all(port: &Port, bodies: &[String]) -> io::Result<()> {
    thread::scope(|scope| {
        let shares = bodies.chunks(bodies.len().div_ceil(CLIENTS));
        let clients: Vec<_> = shares.map(|share| scope.spawn(move || post(port, share))).collect();
        clients.into_iter().try_for_each(|client| client.join().map_err(|_| io::Error::other("a client panicked"))?)
    })
}

/// Posts the bodies one after another on one connection.
fn post(port: &Port, bodies: &[String]) -> io::Result<()> {
    let socket = squall_test_servers::wait_for("the server", || TcpStream::connect(port.address()));
    socket.set_nodelay(true)?;
    let mut reader = BufReader::new(&socket);
    for body in bodies {
        let request = format!("POST / HTTP/1.1\r\nHost: bench\r\nContent-Length: {}\r\n\r\n", body.len());
        [&request, body].into_iter().try_for_each(|part| (&socket).write_all(part.as_bytes()))?;
        let head = read_head(&mut reader)?;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let length: usize =
            length.filter(|_| head.starts_with("HTTP/1.1 200")).ok_or_else(|| io::Error::other(head.clone()))?;
        reader.read_exact(&mut vec![0; length])?;
    }
    Ok(())
}
