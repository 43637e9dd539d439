//! Encodes and decodes the packets of both versions of MQTT with rumqttc.

use std::fmt::Display;

use bytes::{Bytes, BytesMut};
use rumqttc_v4_next as v4;
use rumqttc_v5_next as v5;

use super::Protocol;
use crate::outage::Fault;

/// The number of unacknowledged messages that a client accepts. MQTT 3.1.1 leaves it to the broker.
const RECEIVE_MAXIMUM: u16 = u16::MAX;
/// MQTT 3.1.1 does not tell how many unacknowledged messages a broker accepts. Hosted brokers allow at least 100.
const V4_WINDOW: u16 = 100;

/// Identifies a message until it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PacketId(pub u16);

/// The content of a CONNECT packet.
pub(super) struct Login<'a> {
    pub client_id: &'a str,
    pub keep_alive: u16,
    /// The seconds for which the broker keeps the session after the connection, or `None` for a clean session.
    pub session_expiry: Option<u32>,
    pub username: Option<String>,
    pub password: Option<Bytes>,
}

pub(super) enum Outgoing<'a> {
    Connect(Login<'a>),
    Subscribe(&'a [String]),
    Publish { id: PacketId, topic: Bytes, payload: Bytes, retain: bool },
    PubAck(PacketId),
    Ping,
    Disconnect,
}

/// The terms on which a broker has accepted a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Accepted {
    pub has_session: bool,
    /// The number of unacknowledged messages that the broker accepts.
    pub window: u16,
    pub max_packet_size: Option<u32>,
    pub keep_alive: Option<u16>,
}

/// A broker's answer to a published message.
pub(super) enum Verdict {
    Accepted,
    /// The message itself is at fault.
    Rejected(String),
    Failed(Fault),
}

pub(super) enum Incoming {
    ConnAck(Accepted),
    /// For each filter, the reason why it has no subscription with QoS 1.
    SubAck(Vec<Option<String>>),
    /// A message. It has no ID if its QoS is 0.
    Publish {
        id: Option<PacketId>,
        topic: Bytes,
        payload: Bytes,
    },
    PubAck(PacketId, Verdict),
    Pong,
}

impl Protocol {
    /// Appends a packet to `out`.
    pub(super) fn encode(self, packet: Outgoing<'_>, out: &mut BytesMut) -> Result<(), String> {
        match self {
            Self::V311 => to_v4(packet).write(out, usize::MAX).map(drop).map_err(|error| error.to_string()),
            Self::V5 => to_v5(packet).write(out, None).map(drop).map_err(|error| error.to_string()),
        }
    }

    /// Removes the first packet from `input`, if it is complete.
    ///
    /// Any size is accepted. An MQTT 5 broker would silently drop a message above a declared limit, and a 3.1.1 broker
    /// would send it again after each reconnection.
    pub(super) fn decode(self, input: &mut BytesMut) -> Result<Option<Incoming>, Fault> {
        match self {
            Self::V311 => match v4::Packet::read(input, usize::MAX) {
                Ok(packet) => from_v4(packet).map(Some),
                Err(v4::mqttbytes::Error::InsufficientBytes(_)) => Ok(None),
                Err(error) => Err(invalid(error)),
            },
            Self::V5 => match v5::Packet::read(input, None) {
                Ok(packet) => from_v5(packet).map(Some),
                Err(v5::mqttbytes::Error::InsufficientBytes(_)) => Ok(None),
                Err(error) => Err(invalid(error)),
            },
        }
    }
}

fn invalid(cause: impl Display) -> Fault {
    Fault::outage(format!("received an invalid packet ({cause}); check the options `protocol` and `tls`"))
}

pub(super) fn unexpected() -> Fault {
    invalid("it was not expected")
}

fn refused(reason: impl std::fmt::Debug, is_login: bool, is_temporary: bool) -> Fault {
    let message = match is_login {
        true => format!("authentication failed ({reason:?}); check `username`, `password` and `client_id`"),
        false => format!("the broker refused the connection ({reason:?})"),
    };
    Fault { message, is_setup: !is_temporary }
}

fn to_v4(packet: Outgoing<'_>) -> v4::Packet {
    const QOS: v4::QoS = v4::QoS::AtLeastOnce;
    match packet {
        Outgoing::Connect(login) => v4::Packet::Connect(v4::Connect {
            keep_alive: login.keep_alive,
            client_id: login.client_id.to_owned(),
            clean_session: login.session_expiry.is_none(),
            last_will: None,
            auth: match (login.username, login.password) {
                (Some(username), Some(password)) => v4::ConnectAuth::UsernamePassword { username, password },
                (Some(username), None) => v4::ConnectAuth::Username { username },
                (None, _) => v4::ConnectAuth::None,
            },
        }),
        Outgoing::Subscribe(filters) => {
            let filters = filters.iter().map(|filter| v4::SubscribeFilter::new(filter.clone(), QOS)).collect();
            v4::Packet::Subscribe(v4::Subscribe { pkid: 1, filters })
        }
        Outgoing::Publish { id, topic, payload, retain } => {
            v4::Packet::Publish(v4::Publish { dup: false, qos: QOS, retain, topic, pkid: id.0, payload })
        }
        Outgoing::PubAck(id) => v4::Packet::PubAck(v4::PubAck::new(id.0)),
        Outgoing::Ping => v4::Packet::PingReq,
        Outgoing::Disconnect => v4::Packet::Disconnect,
    }
}

fn from_v4(packet: v4::Packet) -> Result<Incoming, Fault> {
    use v4::{ConnectReturnCode as Code, QoS, SubscribeReasonCode};
    Ok(match packet {
        v4::Packet::ConnAck(v4::ConnAck { code: Code::Success, session_present: has_session }) => {
            Incoming::ConnAck(Accepted { has_session, window: V4_WINDOW, max_packet_size: None, keep_alive: None })
        }
        v4::Packet::ConnAck(v4::ConnAck { code, .. }) => {
            let is_login = matches!(code, Code::BadUserNamePassword | Code::NotAuthorized);
            return Err(refused(code, is_login, code == Code::ServiceUnavailable));
        }
        v4::Packet::SubAck(ack) => {
            let is_refused = |code: &_| *code != SubscribeReasonCode::Success(QoS::AtLeastOnce);
            Incoming::SubAck(ack.return_codes.iter().map(|it| is_refused(it).then(|| format!("{it:?}"))).collect())
        }
        v4::Packet::Publish(v4::Publish { qos, pkid, topic, payload, .. }) if qos != QoS::ExactlyOnce => {
            Incoming::Publish { id: (qos == QoS::AtLeastOnce).then_some(PacketId(pkid)), topic, payload }
        }
        v4::Packet::PubAck(ack) => Incoming::PubAck(PacketId(ack.pkid), Verdict::Accepted),
        v4::Packet::PingResp => Incoming::Pong,
        _ => return Err(unexpected()),
    })
}

fn to_v5(packet: Outgoing<'_>) -> v5::Packet {
    const QOS: v5::QoS = v5::QoS::AtLeastOnce;
    match packet {
        Outgoing::Connect(login) => {
            let mut properties = v5::ConnectProperties::new();
            properties.session_expiry_interval = login.session_expiry;
            properties.receive_maximum = Some(RECEIVE_MAXIMUM);
            let connect = v5::Connect {
                keep_alive: login.keep_alive,
                client_id: login.client_id.to_owned(),
                clean_start: login.session_expiry.is_none(),
                properties: Some(properties),
            };
            let auth = match (login.username, login.password) {
                (Some(username), Some(password)) => v5::ConnectAuth::UsernamePassword { username, password },
                (Some(username), None) => v5::ConnectAuth::Username { username },
                (None, _) => v5::ConnectAuth::None,
            };
            v5::Packet::Connect(connect, None, auth)
        }
        Outgoing::Subscribe(filters) => {
            let filter = |path: &String| v5::SubscribeFilter {
                retain_forward_rule: v5::RetainForwardRule::OnNewSubscribe,
                ..v5::SubscribeFilter::new(path, QOS)
            };
            v5::Packet::Subscribe(v5::Subscribe {
                pkid: 1,
                filters: filters.iter().map(filter).collect(),
                properties: None,
            })
        }
        Outgoing::Publish { id, topic, payload, retain } => {
            v5::Packet::Publish(v5::Publish { qos: QOS, retain, topic, pkid: id.0, payload, ..Default::default() })
        }
        Outgoing::PubAck(id) => v5::Packet::PubAck(v5::PubAck::new(id.0, None)),
        Outgoing::Ping => v5::Packet::PingReq,
        Outgoing::Disconnect => {
            v5::Packet::Disconnect(v5::Disconnect::new(v5::DisconnectReasonCode::NormalDisconnection))
        }
    }
}

fn from_v5(packet: v5::Packet) -> Result<Incoming, Fault> {
    use v5::{ConnectReturnCode as Code, QoS, SubscribeReasonCode};
    Ok(match packet {
        v5::Packet::ConnAck(v5::ConnAck { code: Code::Success, session_present, properties }) => {
            let properties = properties.as_ref();
            if properties.is_some_and(|it| it.max_qos == Some(0)) {
                return Err(Fault::setup("the broker does not support QoS 1; enable it".to_owned()));
            }
            Incoming::ConnAck(Accepted {
                has_session: session_present,
                window: properties.and_then(|it| it.receive_max).unwrap_or(u16::MAX),
                max_packet_size: properties.and_then(|it| it.max_packet_size),
                keep_alive: properties.and_then(|it| it.server_keep_alive),
            })
        }
        v5::Packet::ConnAck(v5::ConnAck { code, .. }) => {
            let is_login = matches!(code, Code::BadUserNamePassword | Code::NotAuthorized);
            let is_busy = matches!(code, Code::ServerBusy | Code::QuotaExceeded | Code::ConnectionRateExceeded);
            let is_down = matches!(code, Code::ServiceUnavailable | Code::ServerUnavailable | Code::UnspecifiedError);
            return Err(refused(code, is_login, is_busy || is_down));
        }
        v5::Packet::SubAck(ack) => {
            let is_refused = |code: &_| *code != SubscribeReasonCode::Success(QoS::AtLeastOnce);
            Incoming::SubAck(ack.return_codes.iter().map(|it| is_refused(it).then(|| format!("{it:?}"))).collect())
        }
        v5::Packet::Publish(v5::Publish { qos, pkid, topic, payload, .. }) if qos != QoS::ExactlyOnce => {
            Incoming::Publish { id: (qos == QoS::AtLeastOnce).then_some(PacketId(pkid)), topic, payload }
        }
        v5::Packet::PubAck(ack) => Incoming::PubAck(PacketId(ack.pkid), verdict(ack.reason)),
        v5::Packet::PingResp => Incoming::Pong,
        v5::Packet::Disconnect(v5::Disconnect { reason_code, .. }) => {
            return Err(Fault::outage(format!("the broker closed the connection ({reason_code:?})")));
        }
        _ => return Err(unexpected()),
    })
}

fn verdict(reason: v5::PubAckReason) -> Verdict {
    use v5::PubAckReason as Reason;
    let message = || format!("the broker refused a message ({reason:?})");
    match reason {
        Reason::Success | Reason::NoMatchingSubscribers => Verdict::Accepted,
        Reason::TopicNameInvalid | Reason::PayloadFormatInvalid => Verdict::Rejected(message()),
        Reason::NotAuthorized => Verdict::Failed(Fault::setup(message() + "; allow the user to publish to the topic")),
        _ => Verdict::Failed(Fault::outage(message())),
    }
}
