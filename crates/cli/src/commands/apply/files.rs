//! Finds pipeline files, and turns each into a request.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use squall_control::edit::SAVEPOINT_PLAN_FILE;
use squall_pipeline::{Attachment, MAX_FILE_BYTES, Pipeline};
use squall_proto::v1;
use squall_runtime::checkpoint::format::Manifest;
use squall_types::strip_bom;
use tempfile::TempPath;

use super::lookup::{self, Found};
use super::refusal;
use crate::client::package::Package;
use crate::client::{Session, upload};
use crate::commands::checkpoints::PIECE_BYTES;
use crate::commands::pipeline::{DialectArg, is_topology_file};
use crate::error::CliError;

/// The deepest nesting of folders. It also ends a cycle of links.
const MAX_DEPTH: usize = 16;
/// Files beyond this total are uploaded as blobs, to stay below the smallest message limit of a master.
const MAX_INLINE_BYTES: u64 = 1 << 20;
/// The files of other tools that often lie beside scripts.
const OTHER_TOOLS: [&str; 4] = ["Cargo.toml", "pyproject.toml", "ruff.toml", "uv.toml"];

/// A checked pipeline file.
pub(super) struct File {
    pub path: PathBuf,
    pub name: String,
    pub request: v1::PipelineRequest,
    pub pipeline: Pipeline,
    /// Whether the request has a savepoint.
    pub resumes: bool,
    large: Vec<(String, Package)>,
    /// The copy of a killed pipeline's checkpoint, of which `large` has the pieces.
    savepoint: Option<TempPath>,
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> CliError {
    |source| CliError::File { what: "read", path: path.to_owned(), source }
}

/// Returns a file itself, or the pipeline files below a folder in the order of their paths.
pub(super) fn find(path: &Path) -> Result<Vec<PathBuf>, CliError> {
    if !path.metadata().map_err(unreadable(path))?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let mut found = Vec::new();
    walk(path, 0, &mut found)?;
    if found.is_empty() {
        let next = "check the path; to remove the last pipeline of a group, use `squall kill`";
        return Err(refusal(format!("{} has no pipeline file", path.display()), next));
    }

    found.sort();
    Ok(found)
}

fn walk(folder: &Path, depth: usize, found: &mut Vec<PathBuf>) -> Result<(), CliError> {
    if depth > MAX_DEPTH {
        let cause = format!("{} is more than {MAX_DEPTH} folders deep", folder.display());
        return Err(refusal(cause, "remove any link that points to a folder above it"));
    }

    for entry in std::fs::read_dir(folder).map_err(unreadable(folder))? {
        let path = entry.map_err(unreadable(folder))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || OTHER_TOOLS.contains(&&*name) {
            continue;
        }

        if path.is_dir() {
            walk(&path, depth + 1, found)?;
        } else if is_topology_file(&path) && !is_other_sql(&path).map_err(unreadable(&path))? {
            found.push(path);
        }
    }
    Ok(())
}

/// Returns `true` for a `.sql` file that sets no `connector`, such as a database's schema.
///
/// The text is not parsed, so that a pipeline with a syntax error is reported instead of being pruned.
fn is_other_sql(path: &Path) -> io::Result<bool> {
    if !path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("sql")) {
        return Ok(false);
    }

    let mut start = Vec::new();
    std::fs::File::open(path)?.take(MAX_FILE_BYTES as u64).read_to_end(&mut start)?;

    // Without its zero bytes, a file that was saved as UTF-16 is recognized too.
    start.retain(|byte| !byte.is_ascii_whitespace() && !b"\0'\"`".contains(byte));
    Ok(!String::from_utf8_lossy(&start).to_ascii_lowercase().contains("connector="))
}

impl File {
    /// Checks a file and collects the files that it names. It gets those parameters of `template` that it declares.
    pub(super) fn load(path: &Path, template: &v1::PipelineRequest, dialect: &DialectArg) -> Result<Self, CliError> {
        let contents = dialect.read(path)?;
        let text = strip_bom(&String::from_utf8_lossy(&contents)).to_owned();
        if text.contains("= \"<hidden ") {
            let cause = format!("{} has a `<hidden N>` placeholder from a stored version", path.display());
            return Err(refusal(cause, "write the value, or refer to a stored secret"));
        }

        let document = text.parse::<toml::Table>().unwrap_or_default();

        let mut request = v1::PipelineRequest { text, ..template.clone() };
        request.params.retain(|name, _| document.get("params").is_some_and(|params| params.get(name).is_some()));
        let params = Vec::from_iter(request.params.clone());
        let parse = || Ok(Pipeline::parse(&path.to_string_lossy(), &contents, &params)?);
        let Found { pipeline, files } = lookup::find(path, parse)?;
        request.text = pipeline.text_to_submit(&request.text);

        let mut large = Vec::new();
        let mut room = MAX_INLINE_BYTES;
        for (name, attachment) in files {
            let contents = match attachment {
                Attachment::Generated(contents) if contents.len() as u64 > room => {
                    large.push((name, Package::of_contents(&contents)?));
                    continue;
                }
                Attachment::File(path) if path.metadata().map_err(unreadable(&path))?.len() > room => {
                    large.push((name, Package::of(&path)?));
                    continue;
                }
                Attachment::File(path) if !path.is_file() => {
                    return Err(unreadable(&path)(io::Error::other("not a regular file")));
                }
                Attachment::File(path) => std::fs::read(&path).map_err(unreadable(&path))?,
                Attachment::Secret(contents) | Attachment::Generated(contents) => contents,
            };
            room = room.saturating_sub(contents.len() as u64);
            request.files.insert(name, contents.into());
        }

        request.blobs.extend(large.iter().map(|(name, package)| (name.clone(), package.id.to_string())));

        let name = pipeline.name().to_owned();
        Ok(Self { path: path.to_owned(), name, request, pipeline, resumes: false, large, savepoint: None })
    }

    /// Makes a new pipeline start from a savepoint.
    pub(super) fn attach_savepoint(&mut self, path: &Path, manifest: Manifest) -> Result<(), CliError> {
        let saved = manifest.key_groups();
        let asked = self.pipeline.key_groups();
        if saved != asked {
            return Err(CliError::Unusable {
                code: squall_types::codes::CHECKPOINT_INCOMPATIBLE,
                what: format!("the checkpoint has {saved} key groups, but {} has {asked}", self.name),
                next: format!("set `key_groups = {saved}`, or give up the state with --start-empty"),
            });
        }

        let others = self.request.files.len() + self.request.blobs.len();
        for (name, piece) in Package::of_savepoint(path, PIECE_BYTES, others)? {
            self.request.blobs.insert(name.clone(), piece.id.to_string());
            self.large.push((name, piece));
        }

        let plan = manifest.plan.unwrap_or_default().to_string();
        self.request.files.insert(SAVEPOINT_PLAN_FILE.to_owned(), plan.into());
        self.resumes = true;
        Ok(())
    }

    /// Keeps a temporary file until the pipeline has been applied.
    pub(super) fn hold(&mut self, file: TempPath) {
        self.savepoint = Some(file);
    }

    /// Stores the files that are too large for the request. The masters delete those that no pipeline comes to use.
    pub(super) async fn upload(&self, session: &mut Session) -> Result<(), CliError> {
        for (name, package) in &self.large {
            upload::upload_as(session, package, name).await?;
        }
        Ok(())
    }
}
