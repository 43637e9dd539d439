//! The parts that the MQTT, NATS and Redis connectors share.
//!
//! A source implements [`Session`] and a sink implements [`Publisher`]. This module adds decoding, acknowledgements,
//! back-pressure, reconnection and health reports.

mod counted;
mod first_load;
#[cfg_attr(not(all(feature = "nats", feature = "redis")), allow(dead_code, reason = "some connectors are left out"))]
mod history;
mod message;
mod messages;
mod position;
mod reader;
#[cfg_attr(not(all(feature = "nats", feature = "redis")), allow(dead_code, reason = "some connectors are left out"))]
mod replay;
mod sink;
mod source;
mod watch;

#[cfg(any(feature = "nats", feature = "redis"))]
pub(crate) use counted::{MessageId, Span};
pub(crate) use history::Replay;
#[cfg(any(feature = "nats", feature = "redis"))]
pub(crate) use history::with_next_step;
#[cfg(feature = "redis")]
pub(crate) use message::find_columns;
pub(crate) use message::{Destination, Payload};
pub(crate) use messages::{Chunk, Columns};
pub(crate) use reader::{Backlog, IDLE, Session, Task};
pub(crate) use replay::Feed;
pub(crate) use sink::{Delivery, Outcome, Publisher, add_sink};
pub(crate) use source::add_source;
pub(crate) use watch::Watch;

use squall::Secret;

use crate::OnLoss;
use crate::outage::Fault;

/// The default of `on_loss`. These sources continued after a loss before they had the option.
pub(crate) fn skip() -> OnLoss {
    OnLoss::Skip
}

/// Reads a secret. A failure is a setup error.
pub(crate) fn resolve(secret: &Secret) -> Result<String, Fault> {
    secret.resolve().map_err(Fault::invalid)
}

/// Splits `HOST:PORT`. An IPv6 address is written in brackets.
pub(crate) fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let is_name = |host: &&str| host.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '.' | '-' | '_'));
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').filter(|host| host.parse::<std::net::Ipv6Addr>().is_ok()),
        None => Some(host).filter(|host| !host.is_empty()).filter(is_name),
    };
    Some((host?, port.parse().ok().filter(|port| *port > 0)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_and_a_port() {
        assert_eq!(split_address("broker-1.plant:1883"), Some(("broker-1.plant", 1883)));
        assert_eq!(split_address("[::1]:6379"), Some(("::1", 6379)));
        for invalid in ["", "host", ":1", "host:0", "host:65536", "::1:1", "[x]:1", "mqtt://host:1", "me:pw@host:1"] {
            assert_eq!(split_address(invalid), None, "{invalid}");
        }
    }
}
