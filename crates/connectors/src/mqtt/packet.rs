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
/// The first byte of a PUBACK packet.
const PUBACK: u8 = 0x40;
/// The reason code "Packet too large".
const TOO_LARGE: u8 = 0x95;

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
    /// A filter, and the number with which an MQTT 5 broker must label its messages.
    Subscribe {
        id: PacketId,
        filter: &'a str,
        label: Option<usize>,
    },
    Unsubscribe {
        id: PacketId,
        filter: &'a str,
    },
    Publish {
        id: PacketId,
        topic: Bytes,
        payload: Bytes,
        retain: bool,
    },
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
    /// The seconds for which the broker keeps the session, if it has not agreed to the client's.
    pub session_expiry: Option<u32>,
    /// Whether the broker supports subscription identifiers.
    pub has_labels: bool,
}

/// A message from a subscription.
pub(super) struct Message {
    /// `None` if the QoS is 0.
    pub id: Option<PacketId>,
    pub topic: Bytes,
    pub payload: Bytes,
    /// Whether the broker had retained the message, and sends it because a subscription is new.
    pub is_retained: bool,
    /// The identifiers of the subscriptions for which the broker sends this copy.
    pub labels: Vec<usize>,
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
    /// The answer to a subscription, with the reason if it was not granted with QoS 1.
    SubAck(PacketId, Option<String>),
    UnsubAck,
    Publish(Message),
    PubAck(PacketId, Verdict),
    Pong,
    /// The broker closes the connection, because a packet has exceeded its limit.
    TooLarge,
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
            // Mosquitto answers so beyond its `message_size_limit`. The standard has no such PUBACK, and rumqttc fails.
            Self::V5 if matches!(input[..], [PUBACK, 3..=127, _, _, TOO_LARGE, ..]) => {
                let size = 2 + usize::from(input[1]);
                let packet = (input.len() >= size).then(|| input.split_to(size));
                Ok(packet.map(|it| Incoming::PubAck(PacketId(u16::from_be_bytes([it[2], it[3]])), too_large())))
            }
            Self::V5 => match v5::Packet::read(input, None) {
                Ok(packet) => from_v5(packet).map(Some),
                Err(v5::mqttbytes::Error::InsufficientBytes(_)) => Ok(None),
                Err(error) => Err(invalid(error)),
            },
        }
    }
}

pub(super) fn too_large() -> Verdict {
    Verdict::Rejected("the message is too large for the broker".to_owned())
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
    Fault { is_setup: !is_temporary, ..Fault::outage(message) }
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
        Outgoing::Subscribe { id, filter, .. } => {
            let filters = vec![v4::SubscribeFilter::new(filter.to_owned(), QOS)];
            v4::Packet::Subscribe(v4::Subscribe { pkid: id.0, filters })
        }
        Outgoing::Unsubscribe { id, filter } => {
            v4::Packet::Unsubscribe(v4::Unsubscribe { pkid: id.0, topics: vec![filter.to_owned()] })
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
            let (max_packet_size, keep_alive, session_expiry, has_labels) = (None, None, None, false);
            let window = V4_WINDOW;
            Incoming::ConnAck(Accepted { has_session, window, max_packet_size, keep_alive, session_expiry, has_labels })
        }
        v4::Packet::ConnAck(v4::ConnAck { code, .. }) => {
            let is_login = matches!(code, Code::BadUserNamePassword | Code::NotAuthorized);
            return Err(refused(code, is_login, code == Code::ServiceUnavailable));
        }
        v4::Packet::SubAck(ack) => {
            let refusal = ack.return_codes.iter().find(|it| **it != SubscribeReasonCode::Success(QoS::AtLeastOnce));
            Incoming::SubAck(PacketId(ack.pkid), refusal.map(|it| format!("{it:?}")))
        }
        v4::Packet::UnsubAck(_) => Incoming::UnsubAck,
        v4::Packet::Publish(v4::Publish { qos, pkid, topic, payload, retain, .. }) if qos != QoS::ExactlyOnce => {
            let id = (qos == QoS::AtLeastOnce).then_some(PacketId(pkid));
            Incoming::Publish(Message { id, topic, payload, is_retained: retain, labels: Vec::new() })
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
        Outgoing::Subscribe { id, filter, label } => {
            let filter = v5::SubscribeFilter {
                retain_forward_rule: v5::RetainForwardRule::OnNewSubscribe,
                ..v5::SubscribeFilter::new(filter, QOS)
            };
            let properties = label.map(|_| v5::SubscribeProperties { id: label, user_properties: Vec::new() });
            v5::Packet::Subscribe(v5::Subscribe { pkid: id.0, filters: vec![filter], properties })
        }
        Outgoing::Unsubscribe { id, filter } => {
            v5::Packet::Unsubscribe(v5::Unsubscribe { pkid: id.0, filters: vec![filter.to_owned()], properties: None })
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
                session_expiry: properties.and_then(|it| it.session_expiry_interval),
                has_labels: properties.is_none_or(|it| it.subscription_identifiers_available != Some(0)),
            })
        }
        v5::Packet::ConnAck(v5::ConnAck { code, .. }) => {
            let is_login = matches!(code, Code::BadUserNamePassword | Code::NotAuthorized);
            let is_busy = matches!(code, Code::ServerBusy | Code::QuotaExceeded | Code::ConnectionRateExceeded);
            let is_down = matches!(code, Code::ServiceUnavailable | Code::ServerUnavailable | Code::UnspecifiedError);
            return Err(refused(code, is_login, is_busy || is_down));
        }
        v5::Packet::SubAck(ack) => {
            let refusal = ack.return_codes.iter().find(|it| **it != SubscribeReasonCode::Success(QoS::AtLeastOnce));
            Incoming::SubAck(PacketId(ack.pkid), refusal.map(|it| format!("{it:?}")))
        }
        v5::Packet::UnsubAck(_) => Incoming::UnsubAck,
        v5::Packet::Publish(v5::Publish { qos, pkid, topic, payload, retain, properties, .. })
            if qos != QoS::ExactlyOnce =>
        {
            let id = (qos == QoS::AtLeastOnce).then_some(PacketId(pkid));
            let labels = properties.map_or_default(|it| it.subscription_identifiers);
            Incoming::Publish(Message { id, topic, payload, is_retained: retain, labels })
        }
        v5::Packet::PubAck(ack) => Incoming::PubAck(PacketId(ack.pkid), verdict(ack.reason)),
        v5::Packet::PingResp => Incoming::Pong,
        v5::Packet::Disconnect(v5::Disconnect { reason_code: v5::DisconnectReasonCode::PacketTooLarge, .. }) => {
            Incoming::TooLarge
        }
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
