//! Lists and downloads the objects that a source's `url` selects.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use futures_util::TryStreamExt as _;
use glob::{MatchOptions, Pattern};
use object_store::{Error, GetOptions, ObjectMeta, ObjectStore as _, ObjectStoreExt as _};
use squall::HealthReporter;

use super::client::{Connection, path};
use super::target::PART_BYTES;
use crate::object::{MAX_OBJECTS, Object, Origin};
use crate::outage::Fault;
use crate::registry::OptionError;

/// The objects below a prefix, optionally limited by a pattern.
#[derive(Clone)]
pub(super) struct Selection {
    connection: Connection,
    /// The part of the key without wildcards. It is empty or ends with a slash.
    prefix: String,
    /// The pattern for the rest of a key.
    pattern: Option<Pattern>,
}

impl Selection {
    pub(super) fn new(connection: Connection) -> Result<Self, OptionError> {
        let key = connection.key().trim_end_matches('/');
        let (prefix, pattern) = match key.find(['*', '?', '[']) {
            None if key.is_empty() => (String::new(), None),
            None => (format!("{key}/"), None),
            Some(wildcard) => {
                let (prefix, rest) = key.split_at(key[..wildcard].rfind('/').map_or(0, |slash| slash + 1));
                let below = if connection.url.ends_with('/') { "/**/*" } else { "" };
                let invalid = |error| OptionError::new("url", format!("`url` is not a valid pattern: {error}"));
                (prefix.to_owned(), Some(Pattern::new(&format!("{rest}{below}")).map_err(invalid)?))
            }
        };
        Ok(Self { connection, prefix, pattern })
    }

    /// Names that start with a dot or an underscore hold unfinished output and metadata, such as `_SUCCESS`.
    fn selects(&self, key: &str) -> bool {
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        key.strip_prefix(&self.prefix).is_some_and(|rest| {
            !rest.split('/').any(|part| part.starts_with(['.', '_']))
                && self.pattern.as_ref().is_none_or(|pattern| pattern.matches_with(rest, options))
        })
    }
}

fn object(found: ObjectMeta) -> Object {
    Object { name: found.location.to_string(), size: found.size, version: found.e_tag }
}

/// Turns the error for a deleted or replaced object into `None`.
fn if_present<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::NotFound { .. } | Error::Precondition { .. }) => Ok(None),
        result => result.map(Some),
    }
}

impl Origin for Selection {
    fn reporting_to(&self, health: HealthReporter) -> Self {
        Self { connection: self.connection.with_health(health), ..self.clone() }
    }

    fn no_match(&self) -> String {
        format!("no object matches {}; check `url`", self.connection.url)
    }

    fn would_list(&self, name: &str) -> bool {
        self.selects(name) || name == self.connection.key()
    }

    async fn list(&self) -> Result<Vec<Object>, Fault> {
        let (connection, prefix) = (&self.connection, path(&self.prefix)?);
        let (client, mut objects) = (connection.client()?, Vec::new());
        let mut listing = client.bucket.list(Some(&prefix));
        while objects.len() <= MAX_OBJECTS
            && let Some(found) = connection.request(&client, listing.try_next()).await?
        {
            // Empty objects have no rows, and some tools create them to stand for folders.
            if found.size > 0 && self.selects(found.location.as_ref()) {
                objects.push(object(found));
            }
        }
        if objects.is_empty() && self.pattern.is_none() && !connection.url.ends_with('/') && !self.prefix.is_empty() {
            let head = async { if_present(client.bucket.head(&prefix).await) };
            objects.extend(connection.request(&client, head).await?.filter(|found| found.size > 0).map(object));
        }
        Ok(objects)
    }

    /// Downloads to a temporary file without a name, so that back-pressure holds neither memory nor a request.
    async fn open(&self, object: &Object) -> Result<Option<File>, Fault> {
        let local = |error| {
            let folder = std::env::temp_dir();
            Fault::outage(format!("cannot download {} to {}: {error}", object.name, folder.display()))
        };
        let (path, file) = (path(&object.name)?, tempfile::tempfile().map_err(local)?);
        for start in (0..object.size).step_by(PART_BYTES) {
            let range = Some((start..object.size.min(start + PART_BYTES as u64)).into());
            let options = GetOptions { range, if_match: object.version.clone(), ..GetOptions::default() };
            let client = self.connection.client()?;
            let get = async { client.bucket.get_opts(&path, options).await?.bytes().await };
            let Some(part) = self.connection.request(&client, async { if_present(get.await) }).await? else {
                return Ok(None);
            };
            file.write_all_at(&part, start).map_err(local)?;
        }
        Ok(Some(file))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Bucket;
    use super::*;

    #[test]
    fn a_url_selects_visible_objects() {
        let keys = ["a/1.csv", "a/d=1/2.csv", "a/d=1/3.json", "ab/4.csv", "a/_SUCCESS", "a/.squall/w/5.csv"];
        for (url, expected) in [
            ("s3://b", &keys[..4]),
            ("s3://b/a", &keys[..3]),
            ("s3://b/a/", &keys[..3]),
            ("s3://b/a/*.csv", &keys[..1]),
            ("s3://b/a/**/*.csv", &keys[..2]),
            ("s3://b/a/d=[0-9]/", &keys[1..3]),
            ("s3://b/a/.squall/", &keys[5..]),
        ] {
            let selection = Selection::new(Connection::new(url, &Bucket::default())).unwrap();
            assert_eq!(keys.into_iter().filter(|key| selection.selects(key)).collect::<Vec<_>>(), expected, "{url}");
        }
    }
}
