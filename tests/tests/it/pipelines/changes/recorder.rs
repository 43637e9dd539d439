//! An HTTP server that records the requests of a sink, and can leave one unanswered.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use squall_test_servers::wait_for;

/// A request that the server has applied, and the body of its response.
#[derive(Clone, Debug)]
pub struct Exchange {
    pub request: String,
    pub response: String,
}

#[derive(Default)]
struct State {
    exchanges: Vec<Exchange>,
    /// While this is set, requests are applied but get no response.
    holds: bool,
    /// The connections that wait for a response.
    held: Vec<TcpStream>,
    is_stopped: bool,
}

/// Dropping the server stops it.
pub struct Recorder {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    thread: Option<JoinHandle<()>>,
}

impl Recorder {
    /// Starts a server that passes the body of each request to `apply`, and answers with status 200 and the result.
    pub fn start(apply: impl Fn(&str) -> String + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(State::default()));

        let shared = Arc::clone(&state);
        let thread = thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                if shared.lock().unwrap().is_stopped {
                    break;
                }
                // An error means that the client was killed.
                let _ = serve(socket, &shared, &apply);
            }
        });
        Self { address, state, thread: Some(thread) }
    }

    pub fn address(&self) -> String {
        self.address.to_string()
    }

    pub fn exchanges(&self) -> Vec<Exchange> {
        self.state.lock().unwrap().exchanges.clone()
    }

    /// Calls `cause`, waits until a request has been applied, and calls `crash` while its sender awaits the response.
    pub fn interrupt(&self, cause: impl FnOnce(), crash: impl FnOnce()) {
        self.state.lock().unwrap().holds = true;
        cause();
        wait_for("a request", || if self.state.lock().unwrap().held.is_empty() { Err("none came") } else { Ok(()) });
        crash();

        let mut state = self.state.lock().unwrap();
        state.holds = false;
        state.held.clear();
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        if let Ok(mut state) = self.state.lock() {
            state.is_stopped = true;
        }

        // A connection ends the thread's wait for the next one.
        drop(TcpStream::connect(self.address));
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn serve(mut socket: TcpStream, state: &Mutex<State>, apply: &impl Fn(&str) -> String) -> io::Result<()> {
    let mut reader = BufReader::new(&socket);
    let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());

    let mut body = vec![0; length.ok_or(io::ErrorKind::UnexpectedEof)?];
    reader.read_exact(&mut body)?;
    let request = String::from_utf8(body).unwrap();
    let response = apply(&request);

    let mut state = state.lock().unwrap();
    state.exchanges.push(Exchange { request, response: response.clone() });
    if state.holds {
        state.held.push(socket);
        return Ok(());
    }
    write!(socket, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{response}", response.len())
}
