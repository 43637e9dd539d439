//! Finds the pipelines in files and folders, and checks each after those whose results it reads.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use squall_pipeline::{Links, OtherResults, Pipeline};
use squall_types::contract::ResultRead;
use squall_types::{Code, strip_bom};

use super::lookup::{self, Found};
use super::{DialectArg, is_topology_file};
use crate::commands::views;
use crate::error::CliError;

/// The deepest nesting of folders. It also ends a cycle of links.
const MAX_DEPTH: usize = 16;
/// The files of other tools that often lie beside scripts.
const OTHER_TOOLS: [&str; 4] = ["Cargo.toml", "pyproject.toml", "ruff.toml", "uv.toml"];

/// Returns the error for a set of files or flags that cannot be used.
pub fn refusal(what: String, next: &str) -> CliError {
    CliError::Unusable { code: Code::new(7020), what, next: next.to_owned() }
}

pub fn unreadable(path: &Path) -> impl Fn(io::Error) -> CliError {
    |source| CliError::File { what: "read", path: path.to_owned(), source }
}

/// A file that has not been checked yet.
struct Member {
    path: PathBuf,
    contents: Result<Vec<u8>, CliError>,
    /// The given parameters that the file declares.
    params: Vec<(String, String)>,
    links: Option<Links>,
}

impl Member {
    fn read(path: PathBuf, params: &[(String, String)], dialect: &DialectArg) -> Self {
        let contents = dialect.read(&path);
        let bytes = contents.as_deref().unwrap_or_default();

        let document = strip_bom(&String::from_utf8_lossy(bytes)).parse::<toml::Table>().unwrap_or_default();
        let mut params = params.to_vec();
        params.retain(|(name, _)| document.get("params").is_some_and(|params| params.get(name).is_some()));

        let links = Links::of(&path.to_string_lossy(), bytes, &params);
        Self { path, contents, params, links }
    }

    fn name(&self) -> Option<&str> {
        Some(&self.links.as_ref()?.name)
    }

    fn reads(&self, pipeline: &str) -> bool {
        self.links.as_ref().is_some_and(|links| links.reads(pipeline))
    }

    fn named(&self) -> impl Iterator<Item = &String> {
        self.links.iter().flat_map(|links| &links.named)
    }
}

/// A checked pipeline file.
pub struct Loaded {
    pub text: String,
    /// The given parameters that the file declares.
    pub params: Vec<(String, String)>,
    pub found: Found,
    /// The results of other pipelines that it reads.
    pub reads: Vec<ResultRead>,
}

/// A file, and the outcome of its check.
type Outcome = (PathBuf, Result<Loaded, CliError>);

/// The files that a command was given.
pub struct Folder {
    members: Vec<Member>,
    /// The `.sql` files that may be pipelines, or else a database's schema.
    doubtful: Vec<Member>,
    given: Vec<PathBuf>,
}

impl Folder {
    /// Reads the files at `paths`, and those in the folders among them.
    pub fn read(paths: &[PathBuf], params: &[(String, String)], dialect: &DialectArg) -> Result<Self, CliError> {
        let mut folder = Self { members: Vec::new(), doubtful: Vec::new(), given: paths.to_vec() };
        let mut seen = BTreeSet::new();

        for given in paths {
            for path in find(given)? {
                if !seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())) {
                    continue;
                }

                let is_certain = paths.contains(&path) || !is_plain_sql(&path)?;
                let list = if is_certain { &mut folder.members } else { &mut folder.doubtful };
                list.push(Member::read(path, params, dialect));
            }
        }
        Ok(folder)
    }

    /// Returns `true` if a file names a result of a pipeline that none of the files defines.
    pub fn needs_cluster(&self) -> bool {
        let all = || self.members.iter().chain(&self.doubtful);
        all().flat_map(Member::named).any(|name| !defines(all(), name))
    }

    /// Takes the doubtful files that read a known pipeline, and returns the paths of the others.
    ///
    /// # Errors
    /// Fails if a folder has no pipeline.
    pub fn settle(&mut self, known: &OtherResults) -> Result<Vec<PathBuf>, CliError> {
        let is_known = |members: &[Member], name: &str| {
            defines(members.iter(), name) || known.catalog.keys().any(|it| it.eq_ignore_ascii_case(name))
        };
        while let Some(next) = self.doubtful.iter().position(|it| it.named().any(|name| is_known(&self.members, name)))
        {
            self.members.push(self.doubtful.remove(next));
        }

        for skipped in &self.doubtful {
            let path = skipped.path.display();
            views::warn(&Vec::from_iter(skipped.named().take(1).map(|name| {
                format!(
                    "{path} is skipped, because `{name}` is not a known pipeline; if the file is a pipeline, add SET \
                     'pipeline.name' = 'NAME';"
                )
            })));
        }

        let has_member = |path: &Path| {
            let whole = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
            self.members.iter().any(|it| it.path.starts_with(path) || whole(&it.path).starts_with(whole(path)))
        };
        if let Some(empty) = self.given.iter().find(|path| !has_member(path)) {
            let next = "check the path; to remove the last pipeline of a group, use `squall kill`";
            return Err(refusal(format!("{} has no pipeline file", empty.display()), next));
        }
        Ok(self.doubtful.drain(..).map(|it| it.path).collect())
    }

    /// Returns the number of pipelines.
    pub fn count(&self) -> usize {
        self.members.len()
    }

    /// Checks the pipelines, each after those that it reads. The files replace their pipelines in `known`.
    ///
    /// A file that names a result of an invalid one is left out, because its columns are unknown.
    ///
    /// # Errors
    /// Fails if two files have one name, the files read each other in a cycle, or none declares one of the `params`.
    pub fn load(self, mut known: OtherResults, params: &[(String, String)]) -> Result<Vec<Outcome>, CliError> {
        let mut loaded = Vec::<Outcome>::new();
        let mut invalid = Vec::<String>::new();
        let mut siblings = squall_types::contract::ResultCatalog::new();

        for member in sorted(self.members)? {
            let name = member.name().map(str::to_owned);
            if member.named().any(|read| invalid.iter().any(|it| it.eq_ignore_ascii_case(read))) {
                invalid.extend(name);
                continue;
            }

            let Member { path, contents, params, .. } = member;
            let outcome = contents.and_then(|contents| {
                let text = strip_bom(&String::from_utf8_lossy(&contents)).to_owned();
                if text.contains("= \"<hidden ") {
                    let cause = format!("{} has a `<hidden N>` placeholder from a stored version", path.display());
                    return Err(refusal(cause, "write the value, or refer to a stored secret"));
                }

                let parse = || Ok(Pipeline::parse_among(&path.to_string_lossy(), &contents, &params, &known)?);
                let found = lookup::find(&path, parse)?;
                let (results, reads) = lookup::within(&found.folder, || Ok(found.pipeline.contract(&siblings)?))?;

                siblings.insert(found.pipeline.name().to_owned(), results.clone());
                known.catalog.insert(found.pipeline.name().to_owned(), results);
                Ok(Loaded { text, params, found, reads })
            });
            invalid.extend(name.filter(|_| outcome.is_err()));
            loaded.push((path, outcome));
        }

        let valid = Vec::from_iter(loaded.iter().filter_map(|(_, outcome)| outcome.as_ref().ok()));
        let is_declared = |name: &String| valid.iter().flat_map(|it| &it.params).any(|(own, _)| own == name);
        match params.iter().find(|(name, _)| valid.len() == loaded.len() && !is_declared(name)) {
            Some((name, _)) => Err(refusal(format!("no file declares the parameter `{name}`"), "check its name")),
            None => Ok(loaded),
        }
    }
}

fn defines<'a>(members: impl Iterator<Item = &'a Member>, pipeline: &str) -> bool {
    members.filter_map(Member::name).any(|name| name.eq_ignore_ascii_case(pipeline))
}

/// Puts each file after those whose results it reads, and otherwise keeps their order.
fn sorted(mut open: Vec<Member>) -> Result<Vec<Member>, CliError> {
    for (index, member) in open.iter().enumerate() {
        let Some(name) = member.name() else { continue };
        if let Some(other) = open[..index].iter().find(|other| other.name() == Some(name)) {
            let cause = format!("{} and {} both define {name}", other.path.display(), member.path.display());
            return Err(refusal(cause, "give each pipeline its own `name`"));
        }
    }

    let mut sorted = Vec::new();
    while !open.is_empty() {
        // The check of a file reports that it reads its own result.
        let waits =
            |it: &Member| open.iter().filter_map(Member::name).any(|name| it.name() != Some(name) && it.reads(name));
        let Some(next) = open.iter().position(|member| !waits(member)) else {
            let names = Vec::from_iter(open.iter().filter_map(Member::name)).join(", ");
            return Err(CliError::Unusable {
                code: Code::new(7213),
                what: format!("these pipelines read each other's results in a cycle, or depend on one: {names}"),
                next: "remove one of the reads".to_owned(),
            });
        };
        sorted.push(open.remove(next));
    }
    Ok(sorted)
}

/// Returns a file itself, or the pipeline files below a folder in the order of their paths.
fn find(path: &Path) -> Result<Vec<PathBuf>, CliError> {
    if !path.metadata().map_err(unreadable(path))?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let mut found = Vec::new();
    walk(path, 0, &mut found)?;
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
        } else if is_topology_file(&path) {
            found.push(path);
        }
    }
    Ok(())
}

/// Returns `true` for a `.sql` file that sets no `connector` and no name, such as a database's schema.
///
/// The text is not parsed, so that a pipeline with a syntax error is reported instead of being pruned.
fn is_plain_sql(path: &Path) -> Result<bool, CliError> {
    if !path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("sql")) {
        return Ok(false);
    }

    // Without its zero bytes, a file that was saved as UTF-16 is recognized too.
    let mut start = super::read(path)?;
    start.retain(|byte| !byte.is_ascii_whitespace() && !b"\0'\"`".contains(byte));

    let text = String::from_utf8_lossy(&start).to_ascii_lowercase();
    Ok(!["connector=", "setpipeline.name="].iter().any(|mark| text.contains(mark)))
}
