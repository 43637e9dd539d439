//! The arguments with which a master starts its result server. Both run the same binary.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The first argument. The second is [`ChildSettings`] as JSON.
pub const ARGUMENT: &str = "--serve-results";
/// The socket of the master's `ResultFeed` service.
pub const FEED_SOCKET: &str = "feed.sock";
/// The socket of the server's `Results` service. It must exist before the server watches the feed.
pub const SERVER_SOCKET: &str = "server.sock";

/// The settings of a master's result server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the master's settings describe the limits")]
pub struct ChildSettings {
    /// The folder of both sockets.
    pub sockets: PathBuf,
    /// The folder for temporary files.
    pub folder: PathBuf,
    /// Whether standard input is a listener.
    pub has_listener: bool,
    /// Whether other local users need a token.
    pub checks_users: bool,
    /// The master's certificate, key and CA.
    pub tls: Option<[PathBuf; 3]>,
    pub logs_json: bool,
    pub logs_debug: bool,
    pub memory: u64,
    pub disk: u64,
    pub query_time: Duration,
    pub query_rows: u32,
    pub queries: u32,
}
