//! The location and credentials of an S3 store.

use serde::{Deserialize, Serialize};
use squall_types::topology::CheckpointStore;

use crate::secret::Secret;

/// A prefix in an S3 bucket that holds one topology's checkpoints.
///
/// The service must support conditional writes. A Rust program needs the cargo feature `s3`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct S3Store {
    /// The bucket and prefix, as `s3://BUCKET/PREFIX`. Each topology needs its own prefix.
    pub(super) url: String,
    /// The address of an S3-compatible service. Defaults to Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) endpoint: Option<String>,
    /// The bucket's region. Defaults to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) region: Option<String>,
    /// The ID of the access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) access_key_id: Option<Secret>,
    /// The secret of the access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) secret_access_key: Option<Secret>,
    /// The session token of a temporary access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) session_token: Option<Secret>,
    /// Uses the role of the machine or container instead of an access key. This contacts the cloud's metadata service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) instance_credentials: bool,
    /// Continues from the checkpoints that another topology wrote under the prefix, and stops that one from writing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) take_over: bool,
}

impl S3Store {
    /// Creates the settings for `s3://BUCKET/PREFIX`. Add an access key or instance credentials before using them.
    ///
    /// ```
    /// # use squall_component as squall;
    /// use squall::{Checkpoints, S3Store, Secret};
    ///
    /// let store = S3Store::new("s3://state/word-count")
    ///     .region("eu-west-1")
    ///     .access_key(Secret::env("SQUALL_SECRET_S3_ID"), Secret::env("SQUALL_SECRET_S3_KEY"));
    /// assert_eq!(store.validate(), Ok(()));
    /// let checkpoints = Checkpoints::new(std::time::Duration::from_secs(10)).store(store);
    /// ```
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            endpoint: None,
            region: None,
            access_key_id: None,
            secret_access_key: None,
            session_token: None,
            instance_credentials: false,
            take_over: false,
        }
    }

    /// Sets the address of an S3-compatible service, such as `https://storage.example.com`.
    #[must_use]
    pub fn endpoint(self, endpoint: impl Into<String>) -> Self {
        Self { endpoint: Some(endpoint.into()), ..self }
    }

    /// Sets the bucket's region. Defaults to `us-east-1`.
    #[must_use]
    pub fn region(self, region: impl Into<String>) -> Self {
        Self { region: Some(region.into()), ..self }
    }

    /// Sets the access key. References are resolved for every request, so the key can be rotated.
    #[must_use]
    pub fn access_key(self, id: Secret, secret: Secret) -> Self {
        Self { access_key_id: Some(id), secret_access_key: Some(secret), ..self }
    }

    /// Sets the session token of a temporary access key.
    #[must_use]
    pub fn session_token(self, token: Secret) -> Self {
        Self { session_token: Some(token), ..self }
    }

    /// Sets whether to use the role of the machine or container, which contacts the cloud's metadata service.
    #[must_use]
    pub fn instance_credentials(self, enabled: bool) -> Self {
        Self { instance_credentials: enabled, ..self }
    }

    /// Sets whether to continue from the checkpoints of another topology, which can then no longer write them.
    #[must_use]
    pub fn take_over(self, enabled: bool) -> Self {
        Self { take_over: enabled, ..self }
    }

    /// Checks the settings without contacting the service or resolving secrets.
    ///
    /// # Errors
    /// Returns a description of the first problem.
    pub fn validate(&self) -> Result<(), String> {
        let has_key = self.access_key_id.is_some();
        let problem = if self.bucket_and_prefix().is_none() {
            "`url` must have the form s3://BUCKET/PREFIX"
        } else if !self.endpoint.as_deref().is_none_or(is_endpoint) {
            "`endpoint` must have the form https://HOST[:PORT] or http://HOST[:PORT], without credentials"
        } else if !self.region.as_deref().is_none_or(|region| is_word(region, "-_")) {
            "`region` must be a name such as eu-west-1"
        } else if has_key != self.secret_access_key.is_some() || (self.session_token.is_some() && !has_key) {
            "an access key needs both `access_key_id` and `secret_access_key`"
        } else if has_key == self.instance_credentials {
            "set either `access_key_id` and `secret_access_key`, or `instance_credentials = true`"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }

    /// Splits the URL, or returns `None` if it is invalid. The prefix may be empty.
    pub(super) fn bucket_and_prefix(&self) -> Option<(&str, &str)> {
        let rest = self.url.strip_prefix("s3://")?.trim_end_matches('/');
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_segment = |segment: &str| !matches!(segment, "" | "." | "..") && !segment.contains(char::is_control);
        (is_word(bucket, "-._") && rest.split('/').all(is_segment)).then_some((bucket, prefix))
    }
}

fn is_word(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|char| char.is_ascii_alphanumeric() || punctuation.contains(char))
}

fn is_endpoint(endpoint: &str) -> bool {
    let rest = endpoint.strip_prefix("https://").or_else(|| endpoint.strip_prefix("http://"));
    rest.is_some_and(|rest| !rest.starts_with(['/', ':']) && is_word(rest, "-._:/[]"))
}

impl From<S3Store> for CheckpointStore {
    fn from(store: S3Store) -> Self {
        // Only a path that is not UTF-8 fails to serialize. The store then reports invalid settings when it is used.
        Self::S3(serde_json::to_value(store).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with_key(url: &str) -> S3Store {
        S3Store::new(url).access_key(Secret::env("ID"), Secret::literal("hunter2"))
    }

    #[test]
    fn credentials_must_be_chosen_explicitly() {
        let none = S3Store::new("s3://bucket/prefix");
        assert!(none.validate().unwrap_err().contains("instance_credentials"));
        assert!(with_key("s3://bucket").instance_credentials(true).validate().unwrap_err().contains("either"));
        let half: S3Store = serde_json::from_value(json!({ "url": "s3://bucket", "access_key_id": "a" })).unwrap();
        assert!(half.validate().unwrap_err().contains("both"));
        assert_eq!(none.instance_credentials(true).validate(), Ok(()));
    }

    #[test]
    fn invalid_addresses_are_refused_without_quoting_them() {
        assert_eq!(with_key("s3://bucket/a/b c/").bucket_and_prefix(), Some(("bucket", "a/b c")));
        for url in ["", "bucket/a", "s3://", "s3:///a", "s3://..", "s3://b/../a", "s3://b//a", "s3://k:hunter2@b/a"] {
            assert_eq!(with_key(url).validate().unwrap_err(), "`url` must have the form s3://BUCKET/PREFIX", "{url}");
        }
        for endpoint in ["localhost:9000", "ftp://a", "http://", "http://k:hunter2@a", "http://a b", "http://a?b"] {
            let error = with_key("s3://b").endpoint(endpoint).validate().unwrap_err();
            assert!(error.starts_with("`endpoint`") && !error.contains("hunter2"), "{endpoint}");
        }
        assert_eq!(with_key("s3://b").endpoint("http://[::1]:9000/").region("auto").validate(), Ok(()));
        assert!(with_key("s3://b").region("a.example.com/").validate().is_err());
    }

    #[test]
    fn the_description_has_only_the_settings_that_were_set() {
        let store = with_key("s3://b/a/");
        assert!(!format!("{store:?}").contains("hunter2"));
        let expected = json!({ "url": "s3://b/a/", "access_key_id": { "env": "ID" }, "secret_access_key": "hunter2" });
        assert_eq!(CheckpointStore::from(store), CheckpointStore::S3(expected));
    }
}
