//! Lets virtual hosts reach a test's servers at their loopback addresses.

use std::process::{Child, Command, Stdio};

use squall_tests::program;
use squall_tests::whole::{Signal, Whole, signal};

/// A process of the `forward` example. Dropping it kills the process.
pub struct Forwarder(Child);

impl Forwarder {
    /// Starts the end of a server's bridge that is on `host`, or else the one next to the server.
    pub fn start(cluster: &Whole, host: Option<u8>, address: &str) -> Self {
        match host {
            Some(host) => Self::listening_at(cluster, host, address, address),
            None => Self::spawn(cluster, Command::new("env"), ["to-tcp", address], address),
        }
    }

    /// Starts the end of the bridge to `server` that is on `host`, with another address.
    pub fn listening_at(cluster: &Whole, host: u8, address: &str, server: &str) -> Self {
        Self::spawn(cluster, cluster.hosts().machine(host).on_network(), ["from-tcp", address], server)
    }

    fn spawn(cluster: &Whole, mut command: Command, args: [&str; 2], server: &str) -> Self {
        command.arg(program("forward")).args(args);
        command.arg(cluster.folder().join(format!("server-{server}"))).stdin(Stdio::piped());
        Self(command.spawn().unwrap())
    }

    /// Panics if the process has exited, because that would look like a fault of its host.
    pub fn assert_runs(&mut self) {
        assert_eq!(self.0.try_wait().unwrap(), None, "a forwarder has exited");
    }

    /// Signals the process. While it is stopped, its connections stay open and carry nothing.
    pub fn signal(&self, which: Signal) {
        signal(self.0.id().cast_signed(), which);
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
