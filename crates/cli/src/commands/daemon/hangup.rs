//! Reloads a daemon's certificates on SIGHUP.

use squall_daemon::certs::DaemonCertificate;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::error::CliError;

/// Makes SIGHUP reload these certificates instead of ending the process. Dropping the result stops the reloads.
pub(super) fn reload_on_hangup<const N: usize>(
    certificates: [Option<DaemonCertificate>; N],
) -> Result<JoinSet<()>, CliError> {
    let failed = |source| CliError::System { what: "install a signal handler", source };
    let mut hangups = signal(SignalKind::hangup()).map_err(failed)?;
    Ok(JoinSet::from_iter([async move {
        while hangups.recv().await.is_some() {
            if certificates.iter().all(Option::is_none) {
                tracing::info!("ignoring SIGHUP: it reloads only TLS files, and TLS is not configured");
            }
            certificates.iter().flatten().for_each(DaemonCertificate::request_reload);
        }
    }]))
}
