//! Classifies TLS handshake failures, so that both client and server report an error code.

use std::error::Error;
use std::io;

use rustls::{AlertDescription, CertificateError, InvalidMessage};
use squall_types::{Code, codes};

/// The side of a connection that reports a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The side that accepted the connection.
    Server,
    /// The side that opened the connection.
    Client,
}

/// A failed handshake.
#[derive(Debug, thiserror::Error)]
pub enum TlsFault {
    /// A plain-text client connected to this TLS server.
    #[error("the client sent plain text, but this port requires TLS")]
    PlainClient,
    /// This plain-text client connected to a TLS server.
    #[error("the server requires TLS, but this client sent plain text")]
    TlsServer,
    /// A TLS client connected to this plain-text server.
    #[error("the client uses TLS, but this port serves plain text")]
    TlsClient,
    /// This TLS client connected to a plain-text server.
    #[error("the server serves plain text, but this client uses TLS")]
    PlainServer,
    /// The peer's certificate is expired or not yet valid.
    #[error("the peer's certificate is expired or not yet valid")]
    PeerExpired(#[source] rustls::Error),
    /// The peer rejected our certificate as expired or not yet valid.
    #[error("the peer rejected our certificate as expired or not yet valid")]
    OwnExpired(#[source] rustls::Error),
    /// The peer's certificate is not signed by a CA that we trust.
    #[error("the peer's certificate is not signed by this cluster's CA")]
    PeerUnknown(#[source] rustls::Error),
    /// The peer does not trust the CA that signed our certificate.
    #[error("the peer does not trust the CA that signed our certificate")]
    OwnUnknown(#[source] rustls::Error),
    /// The peer's certificate is for another host.
    #[error("the peer's certificate is for another host")]
    WrongHost(#[source] rustls::Error),
    /// The peer's certificate is valid, but for the wrong kind of identity.
    #[error("expected a master certificate, but the peer's certificate identifies {found}")]
    WrongKind {
        /// The identity in the certificate.
        found: String,
    },
    /// The peer requires a client certificate.
    #[error("the peer requires a client certificate")]
    NoCertificate(#[source] rustls::Error),
    /// Any other TLS error.
    #[error("TLS handshake failed")]
    Other(#[source] rustls::Error),
    /// The connection was lost or timed out.
    #[error("the connection was lost during the handshake")]
    Broken(#[source] io::Error),
}

/// The alerts with which a server rejects a client certificate.
const CERTIFICATE_ALERTS: [AlertDescription; 4] = [
    AlertDescription::CertificateExpired,
    AlertDescription::UnknownCA,
    AlertDescription::DecryptError,
    AlertDescription::CertificateRequired,
];

impl TlsFault {
    /// Returns the stable error code.
    pub const fn code(&self) -> Code {
        match self {
            Self::PlainClient | Self::TlsServer => codes::PLAIN_ON_TLS,
            Self::TlsClient | Self::PlainServer => codes::TLS_ON_PLAIN,
            Self::PeerExpired(_) | Self::OwnExpired(_) => codes::CERT_EXPIRED,
            Self::PeerUnknown(_) | Self::OwnUnknown(_) => codes::CERT_UNKNOWN_CA,
            Self::WrongHost(_) => codes::CERT_WRONG_HOST,
            Self::WrongKind { .. } => codes::CERT_WRONG_KIND,
            Self::NoCertificate(_) | Self::Other(_) | Self::Broken(_) => codes::TLS_FAILED,
        }
    }

    /// Returns advice for the operator.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::PlainClient => "configure the client with the CA certificate (--ca or tls.ca)",
            Self::TlsServer => {
                "pass the CA certificate with --ca, and authenticate with --token or with --cert and --key"
            }
            Self::TlsClient => "set tls.cert, tls.key and tls.ca on this server, or disable TLS on the client",
            Self::PlainServer => "omit --ca, --cert and --key, or set tls.cert, tls.key and tls.ca on the server",
            Self::PeerExpired(_) => "check both clocks, or renew the peer's certificate with `squall certs issue`",
            Self::OwnExpired(_) => "check both clocks, or renew the certificate with `squall certs issue`",
            Self::PeerUnknown(_) | Self::OwnUnknown(_) => {
                "compare ca.crt on both sides; their certificates must come from the same CA"
            }
            Self::WrongHost(_) => "reissue the certificate with a --host for each name and address that clients use",
            Self::WrongKind { .. } => "check that this address belongs to a master",
            Self::NoCertificate(_) => "pass --cert and --key, or a token",
            Self::Other(_) | Self::Broken(_) => "check the peer's log for the cause",
        }
    }

    /// Classifies an error from the handshake or the first read after it. Returns `None` if the error is unrelated to
    /// TLS.
    pub fn find(error: &(dyn Error + 'static), end: End) -> Option<Self> {
        let mut next = Some(error);
        while let Some(error) = next {
            if end == End::Client
                && let Some(fault) = Self::from_message(&error.to_string())
            {
                return Some(fault);
            }
            if let Some(fault) = error.downcast_ref::<Self>().and_then(Self::try_clone) {
                return Some(fault);
            }
            if let Some(tls) = error.downcast_ref::<rustls::Error>() {
                return Some(Self::of(tls.clone(), end));
            }
            next = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
                Some(inner) => Some(inner),
                None => error.source(),
            };
        }
        None
    }

    /// Recognizes a server's rejection in an error message, because the HTTP/2 layer keeps only the text.
    ///
    /// The server either requires TLS or rejects the certificate. In TLS 1.3, the latter arrives after the client's
    /// handshake has completed.
    fn from_message(text: &str) -> Option<Self> {
        if text.contains("SQ6107") {
            return Some(Self::TlsServer);
        }
        let is_mentioned = |alert: &AlertDescription| text.contains(&rustls::Error::AlertReceived(*alert).to_string());
        let alert = CERTIFICATE_ALERTS.into_iter().find(is_mentioned)?;
        Some(Self::from_alert(alert, rustls::Error::AlertReceived(alert)))
    }

    /// Clones the variants that have no source error.
    fn try_clone(&self) -> Option<Self> {
        match self {
            Self::PlainClient => Some(Self::PlainClient),
            Self::TlsServer => Some(Self::TlsServer),
            Self::TlsClient => Some(Self::TlsClient),
            Self::PlainServer => Some(Self::PlainServer),
            Self::WrongKind { found } => Some(Self::WrongKind { found: found.clone() }),
            Self::PeerExpired(_)
            | Self::OwnExpired(_)
            | Self::PeerUnknown(_)
            | Self::OwnUnknown(_)
            | Self::WrongHost(_)
            | Self::NoCertificate(_)
            | Self::Other(_)
            | Self::Broken(_) => None,
        }
    }

    /// Classifies a handshake error. Errors unrelated to TLS count as a lost connection.
    pub(super) fn from_handshake(error: io::Error, end: End) -> Self {
        Self::find(&error, end).unwrap_or(Self::Broken(error))
    }

    fn of(error: rustls::Error, end: End) -> Self {
        match &error {
            rustls::Error::InvalidCertificate(certificate) => Self::from_certificate_error(certificate, error.clone()),
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => match end {
                End::Server => Self::PlainClient,
                End::Client => Self::PlainServer,
            },
            rustls::Error::AlertReceived(alert) => Self::from_alert(*alert, error),
            _ => Self::Other(error),
        }
    }

    fn from_certificate_error(certificate: &CertificateError, error: rustls::Error) -> Self {
        match certificate {
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => Self::PeerExpired(error),
            CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::PeerUnknown(error),
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                Self::WrongHost(error)
            }
            CertificateError::Other(other) => match other.0.downcast_ref::<super::verify::NotAMaster>() {
                Some(super::verify::NotAMaster(found)) => Self::WrongKind { found: found.clone() },
                None => Self::Other(error),
            },
            _ => Self::Other(error),
        }
    }

    fn from_alert(alert: AlertDescription, error: rustls::Error) -> Self {
        match alert {
            AlertDescription::CertificateExpired => Self::OwnExpired(error),
            AlertDescription::UnknownCA | AlertDescription::DecryptError => Self::OwnUnknown(error),
            AlertDescription::CertificateRequired => Self::NoCertificate(error),
            _ => Self::Other(error),
        }
    }
}
