//! Parses a connection URL.

use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use squall::Secret;
use url::Host;

use crate::connector::OptionError;

const FORM: &str = "it must have the form mysql://USER:PASSWORD@HOST:3306/DATABASE; percent-encode `@`, `/`, `?`, `#` \
                    and `%` in the password, or use the option `password`";
const PARAMETERS: &str = "`ssl-mode`, `ssl-ca`, `ssl-cert`, `ssl-key`, `user` and `password`";
const DEFAULT_PORT: u16 = 3306;

/// The values of `ssl-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SslMode {
    Disabled,
    Preferred,
    Required,
    VerifyIdentity,
}

impl SslMode {
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "disabled" => Ok(Self::Disabled),
            "preferred" => Ok(Self::Preferred),
            "required" => Ok(Self::Required),
            "verify_identity" => Ok(Self::VerifyIdentity),
            // The client library cannot check a certificate's chain without its host name.
            "verify_ca" => Err("`ssl-mode=verify_ca` is not supported; use verify_identity".to_owned()),
            _ => Err("`ssl-mode` must be disabled, preferred, required or verify_identity".to_owned()),
        }
    }
}

/// A parsed connection URL. It has no `Debug`, because it holds the password.
pub(super) struct Url {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: Option<String>,
    pub database: String,
    pub ssl_mode: SslMode,
    /// The trusted authorities. Without a file, the system's are used.
    pub ssl_ca: Option<PathBuf>,
    /// The client's certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl Url {
    /// Parses a URL. The error never quotes it, because it may hold a password.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let url = url::Url::parse(text).map_err(|_| FORM)?;
        let database = url.path().strip_prefix('/').unwrap_or_default();

        // An `@` after the host shows that a character of the password has ended the host early.
        let is_complete = !database.is_empty() && !database.contains(['/', '@']) && url.fragment().is_none();
        if !["mysql", "mariadb"].contains(&url.scheme()) || !is_complete {
            return Err(FORM.to_owned());
        }

        let host = match url.host() {
            Some(Host::Ipv6(address)) => address.to_string(),
            Some(host) => host.to_string(),
            None => return Err(FORM.to_owned()),
        };
        let mut parsed = Self {
            host,
            port: url.port().unwrap_or(DEFAULT_PORT),
            user: decode(url.username())?,
            password: url.password().map(decode).transpose()?,
            database: decode(database)?,
            ssl_mode: SslMode::Preferred,
            ssl_ca: None,
            identity: None,
        };

        parsed.read_parameters(url.query().unwrap_or_default())?;
        if parsed.user.is_empty() {
            return Err("it names no user; write mysql://USER@HOST:3306/DATABASE".to_owned());
        }
        Ok(parsed)
    }

    fn read_parameters(&mut self, query: &str) -> Result<(), String> {
        let mut mode = None;
        let mut cert = None;
        let mut key = None;

        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let value = decode(value)?;
            match name {
                "user" => self.user = value,
                "password" => self.password = Some(value),
                "ssl-mode" => mode = Some(SslMode::parse(&value)?),
                "ssl-ca" => self.ssl_ca = Some(value.into()),
                "ssl-cert" => cert = Some(value.into()),
                "ssl-key" => key = Some(value.into()),
                // The name could be a part of a password.
                _ if query.contains('@') || query.contains("password=") => {
                    return Err(format!("it has an unknown parameter; use only {PARAMETERS}"));
                }
                _ => return Err(format!("it has the unknown parameter `{name}`; use only {PARAMETERS}")),
            }
        }

        if cert.is_some() != key.is_some() {
            return Err("set both `ssl-cert` and `ssl-key`, or neither".to_owned());
        }
        self.identity = cert.zip(key);

        self.ssl_mode = match (mode, &self.ssl_ca) {
            (None, None) => SslMode::Preferred,
            (Some(mode), None) => mode,
            (None | Some(SslMode::VerifyIdentity), Some(_)) => SslMode::VerifyIdentity,
            (Some(_), Some(_)) => return Err("`ssl-ca` needs `ssl-mode=verify_identity`".to_owned()),
        };
        Ok(())
    }

    /// Returns the host and the port, for messages.
    pub(super) fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

fn decode(text: &str) -> Result<String, String> {
    percent_decode_str(text).decode_utf8().map(String::from).map_err(|_| FORM.to_owned())
}

/// Parses a literal URL. Returns `None` for other secrets, which are only available where the topology runs.
pub(super) fn parse_literal(url: &Secret) -> Result<Option<Url>, OptionError> {
    if !url.is_literal() {
        return Ok(None);
    }

    let Ok(text) = url.resolve() else { return Ok(None) };
    Url::parse(&text).map(Some).map_err(|error| OptionError::new("url", format!("invalid `url`: {error}")))
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_url_has_defaults_and_parameters() {
        let plain = Url::parse("mysql://me@db/shop").unwrap();
        assert_eq!((plain.address().as_str(), plain.ssl_mode, plain.password), ("db:3306", SslMode::Preferred, None));

        let full = Url::parse("mariadb://[::1]:7/shop?user=a%26b&password=c+d&ssl-ca=/ca.pem").unwrap();
        assert_eq!((full.address().as_str(), full.host.as_str()), ("[::1]:7", "::1"));
        assert_eq!((full.user.as_str(), full.password.as_deref()), ("a&b", Some("c+d")));
        assert_eq!(full.ssl_mode, SslMode::VerifyIdentity);
    }

    #[test]
    fn an_invalid_url_names_its_cause() {
        for (url, cause) in [
            ("postgres://me@db/shop", "must have the form"),
            ("mysql://me@db", "must have the form"),
            ("mysql://me:12/34@db/shop", "percent-encode"),
            ("mysql://db/shop", "no user"),
            ("mysql://me@db/shop?sslmode=require", "unknown parameter `sslmode`"),
            ("mysql://me@db/shop?ssl-mode=VERIFY_CA", "use verify_identity"),
            ("mysql://me@db/shop?ssl-mode=required&ssl-ca=a", "needs `ssl-mode=verify_identity`"),
            ("mysql://me@db/shop?ssl-key=a", "set both"),
        ] {
            let error = Url::parse(url).err().unwrap();
            assert!(error.contains(cause), "{url}: {error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn encoded_parts_arrive_unchanged(user in ".{1,9}", password in ".{1,9}", database in "d.{0,9}") {
            let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
            let text = format!("mysql://{}:{}@db/{}", encode(&user), encode(&password), encode(&database));

            let url = Url::parse(&text).unwrap();
            prop_assert_eq!((url.user, url.password, url.database), (user, Some(password), database));
        }

        #[test]
        fn no_error_or_target_shows_an_unencoded_password(before in "[1a@/?#&=%:]{0,4}", after in "[1a/?#&=%:]{0,4}") {
            let password = format!("{before}hunter{after}");
            for text in [format!("mysql://me:{password}@db/shop"), format!("mysql://me@db/shop?password={password}")] {
                let shown = Url::parse(&text).map_or_else(|error| error, |url| url.address() + &url.database);
                prop_assert!(!shown.contains("hunter"), "{text}: {shown}");
            }
        }
    }
}
