//! Reads a secret's value, and enforces the worker's policy in a slot.

use std::ffi::OsString;
use std::io::{self, Read as _};
use std::path::{Component, Path, PathBuf};

use squall_types::cluster::SecretPolicy;

use super::Source;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// An error resolving a [`Secret`](crate::Secret). The message includes the cause and never the value.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct SecretError(Kind);

#[derive(Debug, thiserror::Error)]
enum Kind {
    #[error("the environment variable {0:?} is not set")]
    Unset(String),
    #[error("the environment variable {0:?} is not set on the worker; set it, and restart the worker and its slots")]
    UnsetOnWorker(String),
    #[error("the environment variable {0:?} is not valid UTF-8")]
    NotText(String),
    #[error("cannot read the secret file {0:?}: {1}")]
    Unreadable(PathBuf, io::Error),
    #[error(
        "permission denied for the environment variable {0:?}; add it to `secrets.environment` in the worker's \
         configuration"
    )]
    VariableDenied(String),
    #[error(
        "permission denied for the secret file {0:?}; add the folder that holds it, after following links, to \
         `secrets.folders` in the worker's configuration"
    )]
    FileDenied(PathBuf),
    #[error("the secret file {0:?} must be an absolute path on a cluster, inside the worker's `secrets.folders`")]
    Relative(PathBuf),
    #[error("this worker does not support secrets; upgrade it, and set `secrets.environment` or `secrets.folders`")]
    NoPolicy,
    #[error("the secret {0:?} is not set for this topology; run `squall secrets set {0} --for TOPOLOGY`")]
    NotStored(String),
    #[error("only a cluster stores the secret {0:?}; for a local run, set the environment variable {1}")]
    NotLocal(String, String),
}

/// Looks up a variable in the process's environment.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<OsString>;

pub(super) fn resolve(source: &Source, in_slot: bool, lookup: Lookup<'_>) -> Result<String, SecretError> {
    let value = match source {
        Source::Literal(value) => Ok(value.clone()),
        Source::Env(name) if in_slot => policy(lookup).and_then(|policy| worker_variable(name, &policy, lookup)),
        Source::Env(name) => lookup(name).ok_or_else(|| Kind::Unset(name.clone())).and_then(|it| text(name, it)),
        Source::Stored(name) => stored(name, in_slot, lookup),
        Source::File(path) if in_slot => policy(lookup).and_then(|policy| worker_file(path, &policy)),
        Source::File(path) => read(path).map_err(|error| Kind::Unreadable(path.clone(), error)),
    };
    value.map_err(SecretError)
}

fn stored(name: &str, in_slot: bool, lookup: Lookup<'_>) -> Result<String, Kind> {
    let value = if in_slot {
        lookup(&SecretPolicy::stored_variable(name)).ok_or_else(|| Kind::NotStored(name.to_owned()))
    } else {
        let variable = format!("SQUALL_SECRET_{}", name.to_ascii_uppercase().replace(['-', '.'], "_"));
        lookup(&variable).ok_or_else(|| Kind::NotLocal(name.to_owned(), variable))
    };
    text(name, value?)
}

fn policy(lookup: Lookup<'_>) -> Result<SecretPolicy, Kind> {
    let json = lookup(SecretPolicy::VARIABLE).ok_or(Kind::NoPolicy)?;
    serde_json::from_slice(json.as_encoded_bytes()).map_err(|_| Kind::NoPolicy)
}

fn worker_variable(name: &str, policy: &SecretPolicy, lookup: Lookup<'_>) -> Result<String, Kind> {
    if !policy.allows_variable(name) {
        return Err(Kind::VariableDenied(name.to_owned()));
    }
    text(name, lookup(&SecretPolicy::slot_variable(name)).ok_or_else(|| Kind::UnsetOnWorker(name.to_owned()))?)
}

fn text(name: &str, value: OsString) -> Result<String, Kind> {
    value.into_string().map_err(|_| Kind::NotText(name.to_owned()))
}

/// Reads a file if it lies in an allowed folder once all links and `..` are resolved.
fn worker_file(path: &Path, policy: &SecretPolicy) -> Result<String, Kind> {
    if path.is_relative() {
        return Err(Kind::Relative(path.to_owned()));
    }
    let unreadable = |error| Kind::Unreadable(path.to_owned(), error);
    let is_allowed = |real: &Path| {
        policy.folders.iter().filter_map(|folder| folder.canonicalize().ok()).any(|folder| real.starts_with(folder))
    };
    // The error must not reveal whether a file outside the folders exists.
    let looks_allowed = !path.components().any(|part| part == Component::ParentDir)
        && policy.folders.iter().any(|folder| path.starts_with(folder));
    match path.canonicalize() {
        Ok(real) if is_allowed(&real) => read(&real).map_err(unreadable),
        Err(error) if looks_allowed => Err(unreadable(error)),
        Ok(_) | Err(_) => Err(Kind::FileDenied(path.to_owned())),
    }
}

fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("the file is larger than 1 MiB"));
    }
    let text = String::from_utf8(bytes).map_err(|_| io::Error::other("the file is not valid UTF-8"))?;
    Ok(text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(&text).to_owned())
}
