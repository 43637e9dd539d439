//! Lets virtual hosts reach a test's servers at their loopback addresses.

use std::process::{Child, Command, Stdio};

use squall_tests::program;
use squall_tests::whole::{Signal, Whole, signal};

/// A process of the `forward` example. Dropping it kills the process.
pub struct Forwarder(Child);

impl Forwarder {
    /// Starts the end of a server's bridge that is on `host`, or else the one next to the server.
    pub fn start(cluster: &Whole, host: Option<u8>, address: &str) -> Self {
        let mut command = match host {
            Some(host) => cluster.hosts().machine(host).on_network(),
            None => Command::new("env"),
        };
        command.arg(program("forward")).arg(if host.is_some() { "from-tcp" } else { "to-tcp" }).arg(address);
        command.arg(cluster.folder().join(format!("server-{address}"))).stdin(Stdio::piped());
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
