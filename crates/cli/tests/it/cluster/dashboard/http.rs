//! A small HTTP/1.0 client, whose responses end with the connection.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the deadline of the pipeline routes.
const READ_TIMEOUT: Duration = Duration::from_secs(130);

/// A server's address, and the headers to send to it.
#[derive(Clone)]
pub struct Api {
    address: String,
    headers: Vec<(&'static str, String)>,
}

/// A response whose body has not been read yet.
pub struct Response {
    pub status: u16,
    /// The headers as they were received, with names in lower case.
    pub head: String,
    body: BufReader<TcpStream>,
}

impl Api {
    pub fn new(url: &str) -> Self {
        let address = url.strip_prefix("http://").unwrap().split('/').next().unwrap().to_owned();
        Self { headers: vec![("host", address.clone()), ("content-type", "application/json".to_owned())], address }
    }

    /// Returns a client that also sends this header.
    pub fn with(&self, name: &'static str, value: &str) -> Self {
        let mut api = self.clone();
        api.headers.retain(|(other, _)| *other != name);
        api.headers.push((name, value.to_owned()));
        api
    }

    pub fn request(&self, method: &str, path: &str, body: &str) -> Response {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
        let headers: String = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let request = format!("{method} {path} HTTP/1.0\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).unwrap();
        let mut body = BufReader::new(stream);
        let head = (&mut body).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
        let head = head.collect::<Vec<_>>().join("\n");
        Response { status: head[9..12].parse().unwrap(), head, body }
    }

    pub fn get(&self, path: &str) -> Response {
        self.request("GET", &format!("/api/v1{path}"), "")
    }

    pub fn post(&self, path: &str, body: &Value) -> Response {
        self.request("POST", &format!("/api/v1{path}"), &body.to_string())
    }

    /// Waits for a matching event, and reconnects as the UI does.
    #[track_caller]
    pub fn watch(&self, path: &str, name: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.get(path).find(name, &is_wanted) {
                Ok(data) => return data,
                Err(failure) => assert!(failure["retry"] == true && Instant::now() < deadline, "{path}: {failure}"),
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Response {
    /// Checks the status and returns the JSON body.
    #[track_caller]
    pub fn json(mut self, status: u16) -> Value {
        let mut text = String::new();
        self.body.read_to_string(&mut text).unwrap();
        assert_eq!(self.status, status, "{text}");
        serde_json::from_str(&text).unwrap()
    }

    /// Reads events up to a matching one. Returns the `failure` event if the stream ends first.
    #[track_caller]
    pub fn find(&mut self, name: &str, is_wanted: impl Fn(&Value) -> bool) -> Result<Value, Value> {
        let deadline = Instant::now() + TIMEOUT;
        let (mut event, mut last) = (String::new(), Value::Null);
        for line in (&mut self.body).lines().map(Result::unwrap) {
            assert!(Instant::now() < deadline, "no matching {name} event; the last was {last}");
            if let Some(name) = line.strip_prefix("event: ") {
                event = name.to_owned();
            }
            match line.strip_prefix("data: ").map(|data| serde_json::from_str(data).unwrap()) {
                Some(data) if event == "failure" => return Err(data),
                Some(data) if event == name && is_wanted(&data) => return Ok(data),
                Some(data) if event == name => last = data,
                _ => {}
            }
        }
        panic!("the stream ended without a failure event; the last {name} event was {last}");
    }

    /// Returns the event that ends the stream.
    #[track_caller]
    pub fn failure(mut self) -> Value {
        self.find("", |_| false).unwrap_err()
    }
}
