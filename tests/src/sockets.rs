//! Finds free TCP ports, and the processes that own sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::{fs, io};

/// The state of a socket that listens, as `/proc/net/tcp` writes it.
const LISTENING: &str = "0A";

/// The ports of a socket. Connections to different servers can have the same local port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ports {
    /// The port of the socket itself.
    pub local: u16,
    /// The port of its peer, or 0 if it listens.
    pub remote: u16,
}

/// Returns a free address. It is left in `TIME_WAIT`, so the kernel does not give it to a concurrent test.
pub(crate) fn free_address() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let _client = TcpStream::connect(address)?;
    drop(listener.accept()?);
    Ok(address)
}

/// The ports on which a process listens.
pub fn listening(pid: u32) -> Vec<u16> {
    let own = inodes(pid);
    let sockets = table().into_iter().filter(|it| it.state == LISTENING && own.contains(&it.inode));
    sockets.map(|it| it.ports.local).collect()
}

/// Returns the connected sockets of these processes, each with its process.
pub fn owners(among: &[u32]) -> BTreeMap<Ports, u32> {
    let inodes: BTreeMap<_, _> =
        among.iter().flat_map(|pid| inodes(*pid).into_iter().map(|inode| (inode, *pid))).collect();
    let connected = table().into_iter().filter(|it| it.state != LISTENING);
    connected.filter_map(|it| Some((it.ports, *inodes.get(&it.inode)?))).collect()
}

struct Socket {
    ports: Ports,
    state: String,
    inode: u64,
}

/// The IPv4 sockets of this machine.
fn table() -> Vec<Socket> {
    let text = fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    text.lines().skip(1).filter_map(socket).collect()
}

/// Parses a line such as `0: 0100007F:1CE8 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 30123 1 …`.
fn socket(line: &str) -> Option<Socket> {
    let fields: Vec<_> = line.split_whitespace().collect();
    let port = |index: usize| u16::from_str_radix(fields.get(index)?.rsplit(':').next()?, 16).ok();
    let ports = Ports { local: port(1)?, remote: port(2)? };
    Some(Socket { ports, state: (*fields.get(3)?).to_owned(), inode: fields.get(9)?.parse().ok()? })
}

fn inodes(pid: u32) -> BTreeSet<u64> {
    let Ok(entries) = fs::read_dir(Path::new("/proc").join(pid.to_string()).join("fd")) else {
        return BTreeSet::new();
    };
    let targets = entries.flatten().filter_map(|entry| fs::read_link(entry.path()).ok());
    let inode = |target: std::path::PathBuf| target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok();
    targets.filter_map(inode).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn finds_the_listening_ports_and_connections_of_a_process() {
        let own = std::process::id();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert!(listening(own).contains(&address.port()));
        let stream = TcpStream::connect(address).unwrap();
        let (_accepted, peer) = listener.accept().unwrap();
        assert_eq!(peer, stream.local_addr().unwrap());
        let ports = Ports { local: peer.port(), remote: address.port() };
        assert_eq!(owners(&[1, own]).get(&ports), Some(&own));
        assert_eq!(owners(&[own]).get(&Ports { remote: 1, ..ports }), None);
        assert_eq!(owners(&[]), BTreeMap::new());
    }
}
