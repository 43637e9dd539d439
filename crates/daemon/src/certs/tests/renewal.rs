//! Tests expiry warnings and reloading.

use std::sync::Arc;

use squall_types::cluster::UnixMillis;

use super::handshake;
use crate::certs::{Authority, Client, DAY, DaemonCertificate, DefaultTimeProvider, Issued, Request};
use crate::config::TlsFiles;
use crate::{Clock as _, Machine};

const MASTER: &str = "squall:master:m-1";

struct Daemon {
    files: TlsFiles,
    certificate: DaemonCertificate,
    _dir: tempfile::TempDir,
}

fn ca(days: u32) -> Issued {
    Authority::generate("test", Machine.now(), days * DAY).unwrap()
}

fn issue(ca: &Issued, identity: &str, host: &str, days: u32) -> Issued {
    let (identity, hosts) = (identity.parse().unwrap(), vec![host.to_owned()]);
    let request = Request { identity, hosts, now: Machine.now(), valid_for: days * DAY };
    Authority::from_pem(&ca.cert, &ca.key).unwrap().issue(&request).unwrap()
}

fn install(files: &TlsFiles, issued: &Issued) {
    std::fs::write(&files.cert, &issued.cert).unwrap();
    std::fs::write(&files.key, &issued.key).unwrap();
}

impl Daemon {
    fn start(ca: &Issued, days: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let at = |name| dir.path().join(name);
        let files = TlsFiles { cert: at("m.crt"), key: at("m.key"), ca: at("ca.crt") };
        std::fs::write(&files.ca, &ca.cert).unwrap();
        install(&files, &issue(ca, MASTER, "localhost", days));
        let certificate = DaemonCertificate::load(&files, "master", Some("localhost"), 30 * DAY, Machine.now());
        Self { files, certificate: certificate.unwrap(), _dir: dir }
    }

    /// Polls the files, and returns the issues at `now`.
    fn issues(&self, now: UnixMillis) -> Vec<String> {
        self.certificate.reload(false, Machine.now());
        let issues = self.certificate.issues(now).into_iter();
        issues.map(|it| format!("{} {} {}", it.code, if it.is_fatal { "red" } else { "amber" }, it.cause)).collect()
    }

    #[track_caller]
    fn reports(&self, in_days: u32, expected: &[&str]) {
        let issues = self.issues(Machine.now().plus(in_days * DAY));
        let is_expected = issues.len() == expected.len() && issues.iter().zip(expected).all(|(a, b)| a.contains(b));
        assert!(is_expected, "{issues:?}");
    }
}

#[test]
fn expiry_is_amber_30_days_ahead_and_red_afterwards() {
    let daemon = Daemon::start(&ca(200), 100);
    daemon.reports(69, &[]);
    daemon.reports(71, &["SQ6112 amber the certificate expires at "]);
    daemon.reports(101, &["SQ6104 red the certificate expired at "]);
    daemon.reports(171, &["SQ6104 red", "SQ6112 amber the CA expires at "]);
}

#[tokio::test]
async fn a_ca_is_rotated_without_a_restart() {
    let (old, new) = (ca(10), ca(200));
    let (daemon, old_peer, new_peer) = (Daemon::start(&old, 100), Daemon::start(&old, 100), Daemon::start(&new, 100));
    // These handles were taken before the reloads, as a running daemon's are.
    let (server, client) = (daemon.certificate.server(), daemon.certificate.client());
    let works_with = async |peer: &Daemon| {
        let inbound = handshake(&server, &peer.certificate.client()).await.1.is_ok();
        (inbound, handshake(&peer.certificate.server(), &client).await.1.is_ok())
    };
    assert_eq!((works_with(&old_peer).await, works_with(&new_peer).await), ((true, true), (false, false)));

    std::fs::write(&daemon.files.ca, format!("{}{}", new.cert, old.cert)).unwrap();
    daemon.reports(0, &["the CA expires"]);
    assert_eq!(daemon.certificate.authorities().len(), 2);
    install(&daemon.files, &issue(&new, MASTER, "localhost", 100));
    daemon.reports(0, &[]);
    std::fs::write(&daemon.files.ca, &new.cert).unwrap();
    daemon.reports(0, &[]);
    assert_eq!((works_with(&old_peer).await, works_with(&new_peer).await), ((false, false), (true, true)));
}

#[tokio::test]
async fn invalid_files_are_reported_and_leave_the_previous_certificate_in_use() {
    let ca = ca(200);
    let daemon = Daemon::start(&ca, 100);
    let client = Client::with_authority(&daemon.files.ca, Arc::new(DefaultTimeProvider)).unwrap();
    let good = issue(&ca, MASTER, "localhost", 100);
    for (bad, cause) in [
        (Issued { key: ca.key.clone(), ..good.clone() }, "does not match certificate"),
        (Issued { cert: good.cert[..100].to_owned(), ..good.clone() }, "contains no PEM certificate"),
        (issue(&ca, "squall:master:m-2", "localhost", 100), "but this daemon runs as squall:master:m-1"),
        (issue(&ca, MASTER, "elsewhere.test", 100), "is not valid for the advertised host localhost"),
        (issue(&self::ca(200), MASTER, "localhost", 100), "is not signed by a CA"),
    ] {
        install(&daemon.files, &bad);
        daemon.reports(0, &["SQ6113 amber"]);
        daemon.reports(0, &[cause]);
        handshake(&daemon.certificate.server(), &client).await.0.unwrap();
    }
    install(&daemon.files, &good);
    daemon.reports(0, &[]);
}
