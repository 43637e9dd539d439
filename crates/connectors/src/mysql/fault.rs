//! Describes and classifies the errors of a server and of its connection.

use mysql_async::{DriverError, Error, ServerError};
use squall::ProblemKind;

use crate::database::held::Cause;
use crate::outage::{Fault, causes, is_tls_error};

const ACCESS_DENIED: [u16; 2] = [1045, 1698];
const DUPLICATE_ENTRY: u16 = 1062;
/// The client's address is blocked, or has no account.
const HOST_REFUSED: [u16; 2] = [1129, 1130];
/// MariaDB and MySQL have no further `AUTO_INCREMENT` value.
const SERIAL_EXHAUSTED: [u16; 2] = [167, 1467];
const NO_SUCH_TABLE: u16 = 1146;
/// A user has reached a limit, such as that on connections or prepared statements.
const LIMIT_REACHED: [u16; 3] = [1203, 1226, 1461];
/// The password has expired, a written column is generated, the account is locked, or the server requires TLS.
const OTHER_SETUP: [u16; 5] = [1820, 1862, 3105, 3118, 3159];

fn details(error: &Error) -> Option<&ServerError> {
    match error {
        Error::Server(details) => Some(details),
        _ => None,
    }
}

pub(super) fn is_missing_table(error: &Error) -> bool {
    details(error).is_some_and(|details| details.code == NO_SUCH_TABLE)
}

pub(super) fn is_duplicate(error: &Error) -> bool {
    details(error).is_some_and(|details| details.code == DUPLICATE_ENTRY)
}

pub(super) fn is_serial_exhausted(error: &Error) -> bool {
    details(error).is_some_and(|details| SERIAL_EXHAUSTED.contains(&details.code))
}

/// Returns `true` if the server offers no TLS, or the handshake has failed.
pub(super) fn is_tls_refused(error: &Error) -> bool {
    is_tls_error(error) || matches!(error, Error::Driver(DriverError::NoClientSslFlagFromServer))
}

/// Returns an error on one line.
pub(super) fn describe(error: &Error) -> String {
    match error {
        Error::Server(ServerError { code, message, .. }) if ACCESS_DENIED.contains(code) => {
            format!("authentication failed: {message} (error {code})")
        }
        Error::Server(ServerError { code, message, .. }) => format!("{message} (error {code})"),
        Error::Driver(DriverError::NoClientSslFlagFromServer) => {
            "the server does not support TLS; enable it there, or change `ssl-mode`".to_owned()
        }
        // Each of the library's errors repeats its cause.
        _ => causes(error).last().map_or_default(ToString::to_string),
    }
}

/// Describes and classifies an error of an open connection.
pub(super) fn fault(error: &Error) -> Fault {
    let message = describe(error);
    match error {
        Error::Server(details) if HOST_REFUSED.contains(&details.code) => {
            Fault { is_setup: true, ..Fault::new(ProblemKind::HostRefused, message) }
        }
        Error::Server(details) if is_setup(details) => Fault::setup(message),
        Error::Server(_) => Fault::outage(message),
        _ if is_tls_error(error) => Fault::setup(message),
        // A server that ends an idle connection sends a packet that no request has asked for.
        Error::Io(_) | Error::Driver(DriverError::ConnectionClosed | DriverError::PacketOutOfOrder) => {
            Fault::silent(message)
        }
        _ => Fault::setup(message),
    }
}

/// Returns `true` if an error is caused by the credentials, the privileges or the schema.
fn is_setup(details: &ServerError) -> bool {
    let has_setup_state = ["28", "3D", "42"].iter().any(|class| details.state.starts_with(class));
    has_setup_state && !LIMIT_REACHED.contains(&details.code) || OTHER_SETUP.contains(&details.code)
}

/// Returns the cause of a failed write.
///
/// After any cause but [`Cause::Target`], the server has undone only the statement, and the transaction continues.
pub(super) fn cause(error: &Error) -> Cause {
    let Some(details) = details(error) else { return Cause::Target };
    match details.code {
        _ if is_serial_exhausted(error) => Cause::Target,
        1526 => Cause::NoPartition,
        // The server has cut a value short, which is how it refuses one that an ENUM lacks.
        1265 => Cause::NoLabel,
        // A null, a number out of range, an invalid time, a character outside the column's set, or text that is too long.
        1048 | 1264 | 1292 | 1366 | 3988 | 1406 => Cause::Narrow,
        // A row that is too large, text that cannot be compared or converted, a trigger's SIGNAL, or a CHECK constraint.
        1118 | 1267 | 1270 | 1271 | 1300 | 3854 | 1644 | 3819 => Cause::Row,
        // 22: a bad value. 23: a constraint. 45: a SIGNAL with its own error number.
        _ if ["22", "23", "45"].iter().any(|class| details.state.starts_with(class)) => Cause::Row,
        _ => Cause::Target,
    }
}
