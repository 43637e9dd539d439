//! The option `sasl`.

use std::path::PathBuf;

use reqwest::Url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::Secret;

use crate::connector::OptionError;

/// SASL credentials.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Sasl {
    /// The mechanism.
    pub mechanism: Mechanism,
    /// The user name, or for `OAUTHBEARER` the client's ID.
    pub username: Secret,
    /// The password, or for `OAUTHBEARER` the client's secret.
    pub password: Secret,
    /// For `OAUTHBEARER`: the token endpoint of the identity provider.
    pub token_url: Option<String>,
    /// For `OAUTHBEARER`: the scopes to request, separated by spaces.
    pub scope: Option<String>,
    /// For `OAUTHBEARER`: the audience to request, if the provider needs one.
    pub audience: Option<String>,
    /// For `OAUTHBEARER`: a PEM file with the certificate authorities of `token_url`. Defaults to the system's.
    pub token_ca_file: Option<PathBuf>,
}

impl Sasl {
    /// Creates credentials. For [`Mechanism::OAuthBearer`], set `token_url` afterwards.
    pub fn new(mechanism: Mechanism, username: Secret, password: Secret) -> Self {
        Self { mechanism, username, password, token_url: None, scope: None, audience: None, token_ca_file: None }
    }

    pub(super) fn token_url(&self) -> Option<Url> {
        let url = Url::parse(self.token_url.as_deref()?.trim()).ok()?;
        (matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none())
            .then_some(url)
    }

    pub(super) fn check(&self) -> Option<OptionError> {
        let has_extras = self.token_url.is_some() || self.scope.is_some() || self.audience.is_some();
        let message = match (self.mechanism, self.token_url()) {
            (Mechanism::OAuthBearer, None) => "set `token_url` to an http or https URL without credentials",
            (Mechanism::OAuthBearer, Some(url)) if self.token_ca_file.is_some() && url.scheme() == "http" => {
                "`token_ca_file` has no effect without TLS; use an https URL, or remove it"
            }
            (Mechanism::OAuthBearer, _) => return None,
            _ if has_extras || self.token_ca_file.is_some() => {
                "`token_url`, `scope`, `audience` and `token_ca_file` need `mechanism = \"OAUTHBEARER\"`"
            }
            _ => return None,
        };
        Some(OptionError::new("sasl", message))
    }
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum Mechanism {
    /// Sends the password itself, so it needs TLS to be safe.
    #[serde(rename = "PLAIN")]
    Plain,
    /// SCRAM with SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// SCRAM with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    /// Sends a token that an OAuth 2.0 or OpenID Connect provider issues for the client's credentials.
    #[serde(rename = "OAUTHBEARER")]
    OAuthBearer,
}
