//! Builds a slot's environment from the worker's.

use std::ffi::OsString;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use squall_daemon::certs::DaemonCertificate;
use squall_types::cluster::SecretPolicy;
use squall_types::result::{AUTHORITY_VARIABLE, MASTERS_VARIABLE};

use crate::config::WorkerConfig;

/// Linux starts no process that has a variable of more than 128 KiB.
const MAX_VARIABLE_BYTES: usize = 64 << 10;

/// Returns the variables that a slot inherits, the secrets that it may read, the secret policy and the place of Java.
pub(crate) fn environment(
    config: &WorkerConfig,
    own: impl IntoIterator<Item = (OsString, OsString)>,
    java: Option<&Path>,
) -> Vec<(String, String)> {
    let policy = config.secrets.policy();
    let mut passed = Vec::from_iter(java.map(|home| ("JAVA_HOME".to_owned(), home.display().to_string())));
    for (name, value) in own {
        let (Ok(name), Ok(value)) = (name.into_string(), value.into_string()) else { continue };
        if policy.allows_variable(&name) {
            passed.push((SecretPolicy::slot_variable(&name), value.clone()));
        }
        if config.slots.environment.contains(&name) {
            passed.push((name, value));
        }
    }
    let json = serde_json::to_string(&policy).expect("the policy's paths are made from strings");
    passed.push((SecretPolicy::VARIABLE.to_owned(), json));
    passed
}

/// Returns the variables with which a slot's `result` sources reach the masters. They grant no access.
pub(crate) fn cluster_environment(
    masters: &[String],
    certificate: Option<&DaemonCertificate>,
) -> Vec<(String, String)> {
    let scheme = if certificate.is_some() { "https" } else { "http" };
    let mut variables = vec![(MASTERS_VARIABLE.to_owned(), format!("{scheme}://{}", masters.join(",")))];

    // The slot's user may be unable to read the authority's file.
    let mut pem = String::new();
    for authority in certificate.into_iter().flat_map(DaemonCertificate::authorities) {
        pem += "-----BEGIN CERTIFICATE-----\n";
        STANDARD.encode_string(authority, &mut pem);
        pem += "\n-----END CERTIFICATE-----\n";
    }
    if (1..=MAX_VARIABLE_BYTES).contains(&pem.len()) {
        variables.push((AUTHORITY_VARIABLE.to_owned(), pem));
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_only_prefixed_variables_are_secrets() {
        let mut config = WorkerConfig::new("/data");
        config.slots.environment = vec!["TZ".to_owned()];
        let own = ["TZ", "SQUALL_SECRET_DB", "SQUALL_TOKEN", "HOME"].map(|name| (name.into(), "x".into()));
        let names: Vec<_> = environment(&config, own, None).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["TZ", &SecretPolicy::slot_variable("SQUALL_SECRET_DB"), SecretPolicy::VARIABLE]);
    }
}
