//! Lists and downloads the objects that a source's `url` selects.

use std::fs::File;
use std::io::Seek as _;

use glob::{MatchOptions, Pattern};
use squall::{HealthReporter, ProblemKind};

use super::client::Connection;
use super::requests;
use crate::connector::OptionError;
use crate::object::{Content, Object, Origin};
use crate::outage::Fault;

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

impl Origin for Selection {
    const DOWNLOADS: bool = true;
    const INPUT_PROBLEM: ProblemKind = ProblemKind::Refused;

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
        let (connection, client) = (&self.connection, self.connection.client()?);
        let (mut objects, mut token) = (Vec::new(), None);
        loop {
            let page = connection.request(&client, requests::list(&client, &self.prefix, token.as_deref())).await?;
            if page.lacks_token() {
                return Err(Fault::setup(format!(
                    "the listing of {} is incomplete, and has no continuation token; use a service that supports \
                     ListObjectsV2",
                    connection.url
                )));
            }

            // Empty objects have no rows, and some tools create them to stand for folders.
            let selected = page.contents.into_iter().filter(|entry| entry.size > 0 && self.selects(&entry.key));
            objects.extend(selected.map(Object::from));
            token = page.next_continuation_token.filter(|token| !token.is_empty());
            if token.is_none() {
                break;
            }
        }
        if objects.is_empty() && self.pattern.is_none() && !connection.url.ends_with('/') && !self.prefix.is_empty() {
            objects.extend(connection.request(&client, requests::find(&client, connection.key())).await?);
        }
        Ok(objects)
    }

    /// Downloads to a temporary file without a name, so that back-pressure holds neither memory nor a request.
    async fn open(&self, object: &Object) -> Result<Content<File>, Fault> {
        let local = |error| {
            let folder = std::env::temp_dir();
            Fault::local(format!("cannot download {} to {}: {error}", object.name, folder.display()))
        };
        let (mut file, mut from) = (tempfile::tempfile().map_err(local)?, 0);
        loop {
            let client = self.connection.client()?;
            let result = self.connection.request(&client, requests::download(&client, object, &file, from)).await;
            let end = file.stream_position().map_err(local)?;
            match result {
                Ok(content) => {
                    file.rewind().map_err(local)?;
                    return Ok(content.map_err(local)?.with(file));
                }
                // A connection that breaks must not cost the bytes that it has delivered.
                Err(_) if from < end && end < object.size => from = end,
                Err(fault) => return Err(fault),
            }
        }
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
