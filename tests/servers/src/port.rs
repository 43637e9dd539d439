//! Reserves loopback ports.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use parking_lot::Mutex;

/// The range is below the kernel's ephemeral ports, so no client takes a port while its server is down.
const FIRST: u16 = 12_000;
const COUNT: u16 = 6_000;

/// A free TCP port on 127.0.0.1. No other test that uses this crate gets it until this value is dropped.
#[derive(Debug)]
pub struct Port {
    number: u16,
    /// The UDP port with the same number serves as a lock across processes.
    _lock: UdpSocket,
}

impl Port {
    /// Reserves a port on which nothing listens.
    pub fn reserve() -> Self {
        let first = (std::process::id().wrapping_mul(61) % u32::from(COUNT)) as u16;
        let reserve = |offset| {
            let number = FIRST + (first + offset) % COUNT;
            let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, number)).ok()?;
            TcpListener::bind((Ipv4Addr::LOCALHOST, number)).ok()?;
            Some(Self { number, _lock: lock })
        };
        (0..COUNT).find_map(reserve).expect("a free loopback port")
    }

    /// Reserves a port until the process exits, and returns its address.
    pub fn reserve_until_exit() -> SocketAddr {
        static RESERVED: Mutex<Vec<Port>> = Mutex::new(Vec::new());
        let port = Self::reserve();
        let address = (Ipv4Addr::LOCALHOST, port.number).into();
        RESERVED.lock().push(port);
        address
    }

    /// Returns the port number.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// Returns `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.number)
    }
}
