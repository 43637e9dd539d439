//! Bridges a loopback port and a Unix socket, so that a host in its own network namespace can reach a test's server.
//!
//! `forward from-tcp ADDRESS SOCKET` listens on the port, and `forward to-tcp ADDRESS SOCKET` on the socket. The
//! process exits when its standard input ends.

use std::io::{self, Read};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

async fn relay(tcp: io::Result<TcpStream>, unix: io::Result<UnixStream>) -> io::Result<()> {
    let (mut tcp, mut unix) = (tcp?, unix?);
    tcp.set_nodelay(true)?;
    copy_bidirectional(&mut tcp, &mut unix).await.map(drop)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [direction, address, socket] = arguments.as_slice() else {
        return Err(io::Error::other("usage: forward from-tcp|to-tcp ADDRESS SOCKET"));
    };
    let bridge = async {
        if direction == "from-tcp" {
            let listener = TcpListener::bind(address).await?;
            loop {
                let (tcp, _) = listener.accept().await?;
                tokio::spawn(relay(Ok(tcp), UnixStream::connect(socket).await));
            }
        }
        let listener = UnixListener::bind(socket)?;
        loop {
            let (unix, _) = listener.accept().await?;
            tokio::spawn(relay(TcpStream::connect(address).await, Ok(unix)));
        }
    };
    let (ended, end) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || ended.send(io::stdin().read_to_end(&mut Vec::new())));
    tokio::select! {
        failed = bridge => failed,
        _ = end => Ok(()),
    }
}
