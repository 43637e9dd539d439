//! Collects a topology's description, program and attachments, and uploads them.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;
use squall_proto::v1;
use squall_types::cluster::Attachments;

use super::package::Package;
use super::session::Session;
use super::upload;
use crate::error::CliError;

/// The value of `--attach`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attach {
    /// The name by which the topology finds the file.
    pub name: String,
    /// The local file.
    pub path: PathBuf,
}

impl Attach {
    /// Parses `FILE` or `NAME=FILE`. A `=` after a `/` is part of the path.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (name, path) = match text.split_once('=').filter(|(name, _)| !name.contains('/')) {
            Some((name, path)) => (Some(name), path),
            None => (Path::new(text).file_name().and_then(|name| name.to_str()), text),
        };
        let name = name.filter(|_| !path.is_empty()).ok_or("expected FILE or NAME=FILE")?;
        Ok(Self { name: name.to_owned(), path: path.into() })
    }
}

/// A topology that is ready to be submitted or planned.
pub struct Submission {
    description: String,
    program: Option<Package>,
    attachments: Attachments,
    files: Vec<(String, Package)>,
}

impl Submission {
    /// Creates a submission from a description, which must be a JSON object, and the program that runs it.
    pub fn new(description: String, program: Option<Package>) -> Self {
        // Ignore an invalid list here, because the masters report it.
        let attachments = Attachments::of(&description).unwrap_or_default();
        Self { description, program, attachments, files: Vec::new() }
    }

    /// Adds a file, which slots find with `squall::attachment(name)`.
    ///
    /// # Errors
    /// Fails if the file is not a readable regular file, the name is invalid or taken, or there are too many files.
    pub fn attach(&mut self, name: &str, path: &Path) -> Result<(), CliError> {
        // Refuse a pipe, because the file is read twice.
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            let source = io::Error::other("not a regular file");
            return Err(CliError::File { what: "attach", path: path.to_owned(), source });
        }
        self.add(name, path, Package::of(path)?)
    }

    /// Adds a file with these contents.
    ///
    /// # Errors
    /// Fails if no temporary file can be written, the name is invalid or taken, or there are too many files.
    pub fn attach_contents(&mut self, name: &str, contents: &[u8]) -> Result<(), CliError> {
        self.add(name, Path::new(name), Package::of_contents(contents)?)
    }

    /// Adds a savepoint, in [pieces](Package::of_savepoint).
    ///
    /// # Errors
    /// Fails if the file cannot be read, or no further attachment is allowed.
    pub fn attach_savepoint(&mut self, path: &Path, piece_bytes: u64) -> Result<(), CliError> {
        for (name, piece) in Package::of_savepoint(path, piece_bytes, self.attachments.iter().count())? {
            self.add(&name, path, piece)?;
        }
        Ok(())
    }

    fn add(&mut self, name: &str, path: &Path, file: Package) -> Result<(), CliError> {
        let added = self.attachments.insert(name, file.id);
        added.map_err(|source| CliError::Attachment { path: path.to_owned(), source })?;
        self.files.push((name.to_owned(), file));
        Ok(())
    }

    /// Sets a topology setting in the description. The masters report a description that is invalid.
    pub fn set(&mut self, key: &str, value: Value) {
        let Ok(Value::Object(mut description)) = serde_json::from_str(&self.description) else { return };
        if let Value::Object(config) = description.entry("config").or_insert(Value::Object(Default::default())) {
            config.insert(key.to_owned(), value);
        }
        self.description = Value::Object(description).to_string();
    }

    /// Changes the description, if that is valid JSON.
    pub fn edit(&mut self, change: impl FnOnce(&mut Value)) {
        let Ok(mut description) = serde_json::from_str(&self.description) else { return };
        change(&mut description);
        self.description = description.to_string();
    }

    /// Returns a request header with the description and package set.
    pub fn header(&self) -> v1::SubmitHeader {
        let platform = self.program.as_ref().and_then(|program| program.platform.as_ref());
        let description = match serde_json::from_str::<Value>(&self.description) {
            Ok(mut description) if !self.files.is_empty() || platform.is_some() => {
                if !self.files.is_empty() {
                    self.attachments.add_to(&mut description);
                }
                platform.into_iter().for_each(|platform| platform.add_to(&mut description));
                description.to_string()
            }
            Ok(_) | Err(_) => self.description.clone(),
        };
        v1::SubmitHeader {
            description,
            package: self.program.as_ref().map_or_default(|package| package.id.to_string()),
            package_size: self.program.as_ref().map_or(0, |package| package.size),
            ..v1::SubmitHeader::default()
        }
    }

    /// Stores the program and the attachments on the masters.
    ///
    /// # Errors
    /// Fails if an upload fails.
    pub async fn upload(&self, session: &mut Session) -> Result<(), CliError> {
        if let Some(program) = &self.program {
            upload::upload(session, program).await?;
        }
        for (name, file) in &self.files {
            upload::upload_as(session, file, &format!("attachment {name}")).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attachment_is_named_after_its_file_by_default() {
        for (text, name, path) in
            [("data/a.csv", "a.csv", "data/a.csv"), ("b=x=y.csv", "b", "x=y.csv"), ("d/day=1/c", "c", "d/day=1/c")]
        {
            assert_eq!(Attach::parse(text), Ok(Attach { name: name.to_owned(), path: path.into() }));
        }
        for text in ["", "..", "a="] {
            assert!(Attach::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_savepoint_is_split_into_as_many_attachments_as_are_allowed() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a");
        std::fs::write(&file, [7; 1_000]).unwrap();
        let sizes = |piece_bytes| {
            let mut submission = Submission::new("{}".to_owned(), None);
            submission.attach("other", &file).unwrap();
            submission.attach_savepoint(&file, piece_bytes).unwrap();
            Vec::from_iter(submission.files[1..].iter().map(|(_, piece)| piece.size))
        };
        assert_eq!([sizes(1_000), sizes(400)], [vec![1_000], vec![400, 400, 200]]);
        assert_eq!(sizes(1), [vec![16; 62], vec![8]].concat());
    }

    #[test]
    fn only_a_valid_attachment_changes_the_description() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a");
        std::fs::write(&file, "abc").unwrap();
        let original = "{ \"name\": \"t\" }";
        let mut submission = Submission::new(original.to_owned(), None);
        assert!(matches!(submission.attach("../a", &file), Err(CliError::Attachment { .. })));
        assert!(matches!(submission.attach("a", dir.path()), Err(CliError::File { what: "attach", .. })));
        assert_eq!(submission.header().description, original);
        submission.attach("a", &file).unwrap();
        let listed = Attachments::of(&submission.header().description).unwrap();
        assert_eq!(listed.iter().collect::<Vec<_>>(), [("a", Package::of(&file).unwrap().id)]);
    }
}
