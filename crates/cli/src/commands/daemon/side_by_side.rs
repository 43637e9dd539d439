//! Chooses a data directory and ports, so that several `squall up` clusters can run on one machine.

use std::fs::{File, TryLockError};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use squall_master::config::{PORT, RESULTS_OFFSET};

/// The file that a cluster locks while it uses the default directory.
const LOCK: &str = "up.lock";

/// Returns the data directory for a cluster at `listen`, and a lock to hold while it runs.
///
/// A cluster normally uses the directory `default`, so that it keeps its data when its address changes. If a cluster
/// with another address is already using that directory, the new cluster gets one that is named after its address, and
/// keeps using it in later runs.
pub(super) fn data_dir(default: &Path, listen: SocketAddr) -> (PathBuf, Option<File>) {
    let mut own = default.as_os_str().to_owned();
    own.push(format!("-{}-{}", listen.ip(), listen.port()).replace(':', "-"));
    let own = PathBuf::from(own);
    let is_usual = listen == SocketAddr::from(([127, 0, 0, 1], PORT));
    if listen.port() != 0 && (own.exists() || !(is_usual || default.exists())) {
        return (own, None);
    }
    // If the directory cannot be used, the master reports the cause.
    let Ok(lock) = std::fs::create_dir_all(default).and_then(|()| File::create(default.join(LOCK))) else {
        return (default.to_owned(), None);
    };
    match lock.try_lock() {
        Err(TryLockError::WouldBlock) if listen.port() != 0 && is_free(listen) => (own, None),
        Ok(()) | Err(_) => (default.to_owned(), Some(lock)),
    }
}

/// Returns `default` if it is free, else the port after `listen`, else a port that the system chooses.
pub(super) fn http_address(default: SocketAddr, listen: SocketAddr) -> SocketAddr {
    let next = listen.port().checked_add(1).filter(|_| listen.port() != 0);
    let mut candidates = [default.port()].into_iter().chain(next).map(|port| SocketAddr::new(default.ip(), port));
    candidates.find(|it| it.port() != listen.port() && is_free(*it)).unwrap_or_else(|| SocketAddr::new(default.ip(), 0))
}

/// Returns the loopback port at its usual distance from `listen` if that is free, else one that the system chooses.
pub(super) fn results_address(listen: SocketAddr) -> SocketAddr {
    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let usual = listen.port().checked_add(RESULTS_OFFSET).filter(|port| listen.port() != 0 && is_free(at(*port)));
    at(usual.unwrap_or(0))
}

fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a free address, and a socket that keeps the system from giving it to others.
    fn reserved() -> (SocketAddr, tokio::net::TcpSocket) {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        (socket.local_addr().unwrap(), socket)
    }

    #[test]
    fn a_second_cluster_gets_its_own_directory_and_keeps_it() {
        let home = tempfile::tempdir().unwrap();
        let default = home.path().join("up");
        std::fs::create_dir(&default).unwrap();
        let ((first, _first), (second, _second)) = (reserved(), reserved());
        let (dir, lock) = data_dir(&default, first);
        assert_eq!(dir, default, "existing data is used at any address");
        let own = data_dir(&default, second).0;
        assert_eq!(own, home.path().join(format!("up-127.0.0.1-{}", second.port())));

        let _running = TcpListener::bind(first).unwrap();
        assert_eq!(data_dir(&default, first).0, default, "starting the same cluster twice creates no new one");
        std::fs::create_dir(&own).unwrap();
        drop(lock);
        assert_eq!(data_dir(&default, second).0, own);
    }

    #[test]
    fn the_http_port_moves_only_if_it_is_taken() {
        let (default, _default) = reserved();
        let any = SocketAddr::new(default.ip(), 0);
        assert_eq!(http_address(default, any), default);
        let (next, _next) = reserved();
        let _taken = TcpListener::bind(default).unwrap();
        assert_eq!(http_address(default, SocketAddr::new(next.ip(), next.port() - 1)), next);
        assert_eq!(http_address(default, any), any);
    }
}
