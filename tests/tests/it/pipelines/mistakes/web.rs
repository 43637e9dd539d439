//! A server that stores the rows that are posted to `/rows`, and streams them at `/sse`, `/websocket` and `/bluesky`.

use std::error::Error;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{Message, WebSocket};

/// The value of `Authorization` that every request needs.
pub const TOKEN: &str = "Bearer correct-horse";
/// The time of the first row, as a Jetstream gives it.
const FIRST_TIME_US: usize = 1_700_000_000_000_000;
const POLL: Duration = Duration::from_millis(50);

type Rows = Mutex<Vec<Value>>;
/// An error ends one connection, and means that its client has left.
type Served = Result<(), Box<dyn Error>>;

/// The server runs until the process exits.
pub struct WebServer(SocketAddr);

impl WebServer {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let rows = Arc::new(Rows::default());
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let rows = Arc::clone(&rows);
                thread::spawn(move || drop(serve(&socket, &rows)));
            }
        });
        Self(address)
    }

    pub fn address(&self) -> SocketAddr {
        self.0
    }
}

fn serve(mut socket: &TcpStream, rows: &Rows) -> Served {
    let mut reader = BufReader::new(socket);
    let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    let target = head.first().and_then(|line| line.split(' ').nth(1)).ok_or("no request")?;
    let (path, cursor) = target.split_once("?cursor=").unwrap_or((target, "0"));

    let mut body = vec![0; header("content-length").unwrap_or("0").parse()?];
    reader.read_exact(&mut body)?;

    let status = match path {
        _ if header("authorization") != Some(TOKEN) => 401,
        "/rows" => {
            rows.lock().unwrap().extend(serde_json::from_slice::<Vec<Value>>(&body)?);
            200
        }
        "/sse" => {
            socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")?;
            let first = header("last-event-id").unwrap_or("0").parse()?;
            return follow(rows, first, |index, row| Ok(write!(socket, "id: {}\ndata: {row}\n\n", index + 1)?));
        }
        "/websocket" | "/bluesky" => {
            let accept = derive_accept_key(header("sec-websocket-key").ok_or("no key")?.as_bytes());
            let headers = format!("Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: {accept}");
            write!(socket, "HTTP/1.1 101 Switching Protocols\r\n{headers}\r\n\r\n")?;

            // A plain WebSocket has no cursor, and gets all rows again.
            let first = cursor.parse::<usize>()?.saturating_sub(FIRST_TIME_US);
            let mut socket = WebSocket::from_raw_socket(socket, Role::Server, None);
            return follow(rows, first, |index, mut row| {
                row["time_us"] = (FIRST_TIME_US + index).into();
                Ok(socket.send(Message::text(row.to_string()))?)
            });
        }
        _ => 404,
    };
    Ok(write!(socket, "HTTP/1.1 {status} -\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?)
}

/// Sends the rows from the index `next` on, until that fails.
fn follow(rows: &Rows, mut next: usize, mut send: impl FnMut(usize, Value) -> Served) -> Served {
    loop {
        let row = rows.lock().unwrap().get(next).cloned();
        match row {
            Some(row) => {
                send(next, row)?;
                next += 1;
            }
            None => thread::sleep(POLL),
        }
    }
}
