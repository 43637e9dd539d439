//! `squall new`: creates a Cargo project with a topology and its tests, or a pipeline for a sample of data.

mod postgres;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::{Value, json};

use crate::client::Output;
use crate::error::{CliError, PipelineError};
use crate::output::{View, show};

/// The tutorial's program, which is also an example of the SDK and tested there.
const PROGRAM: &str = include_str!("../../assets/word_count.rs");
/// The topology's name in [`PROGRAM`].
const NAME: &str = "word-count";
/// The SDK's source files, by their path in Squall's workspace.
const SDK_FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/sdk.rs"));
/// The project's folder for its copy of [`SDK_FILES`].
const VENDOR: &str = "vendor/squall";

/// Arguments of `squall new`.
#[derive(clap::Args)]
pub struct NewArgs {
    /// Name of the topology, and of the folder or file to create
    #[arg(value_parser = project)]
    project: Project,
    /// Write the pipeline file PROJECT.toml, with the fields of this file, folder, kafka:// or postgres:// URL, or of
    /// standard input for -
    #[arg(long, value_name = "SAMPLE", conflicts_with_all = ["path", "git"])]
    from: Option<PathBuf>,
    /// The table to follow in the database of --from [default: PROJECT]
    #[arg(long, value_name = "TABLE", requires = "from")]
    table: Option<String>,
    /// Use the SDK in this clone of Squall [default: the clone that contains this binary, or a copy in vendor/squall]
    #[arg(long, value_name = "FOLDER", conflicts_with = "git")]
    path: Option<PathBuf>,
    /// Use the SDK at this git URL
    #[arg(long, value_name = "URL")]
    git: Option<String>,
}

/// A folder whose name is valid for both a Cargo package and a topology.
#[derive(Clone, Debug)]
struct Project {
    folder: PathBuf,
    name: String,
}

fn project(text: &str) -> Result<Project, &'static str> {
    let folder = PathBuf::from(text);
    let name = folder.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
    let good = name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.len() <= 64
        && name.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || matches!(it, '-' | '_'));
    if good {
        Ok(Project { folder, name })
    } else {
        Err("use up to 64 lower-case letters, digits, - and _, starting with a letter")
    }
}

struct Created {
    project: Project,
    sdk: String,
}

impl View for Created {
    fn text(&self, _: bool) -> String {
        let Project { folder, name } = &self.project;
        let folder = folder.display();
        format!(
            "created {folder}, with squall = {}\nnext:\n  cd {folder}\n  cargo test\n  cargo run --release\n  squall submit target/release/{name}\n",
            self.sdk
        )
    }

    fn json(&self) -> Value {
        json!({ "folder": self.project.folder, "name": self.project.name, "squall": self.sdk })
    }
}

struct CreatedFile<'a> {
    file: &'a Path,
    name: &'a str,
    content: &'a str,
}

impl CreatedFile<'_> {
    /// Returns the guesses about the sample, which the file holds as comments.
    fn notes(&self) -> Vec<&str> {
        self.content.lines().filter_map(|line| line.strip_prefix("# Check: ")).collect()
    }
}

impl View for CreatedFile<'_> {
    fn text(&self, _: bool) -> String {
        let file = self.file.display();
        let notes: String = self.notes().iter().map(|note| format!("check: {note}\n")).collect();
        let input = if self.content.lines().any(|line| line == "type = \"stdin\"") { "< FILE" } else { "" };
        let run = format!("squall run {file} --ui {input}");
        format!("created {file}\n{notes}next:\n  squall check {file}\n  {}\n", run.trim_end())
    }

    fn json(&self) -> Value {
        json!({ "file": self.file, "name": self.name, "notes": self.notes() })
    }
}

/// Writes a pipeline that reads `sample`, or `table` if that is a database. Fails if the file exists.
fn create_file(project: &Project, sample: &Path, table: Option<&str>, output: Output) -> Result<ExitCode, CliError> {
    let file = project.folder.with_extension("toml");
    if file.symlink_metadata().is_ok() {
        return Err(CliError::Exists(file));
    }
    let text = match sample.to_str().filter(|from| postgres::is_url(from)) {
        Some(url) => {
            postgres::scaffold(&project.name, url, table.unwrap_or(&project.name)).map_err(PipelineError::Table)
        }
        None if table.is_some() => Err(PipelineError::Table("--from is not a postgres:// URL".to_owned())),
        // The error must not repeat the URL, which may have a password.
        None if sample.to_str().is_some_and(squall_connectors::TopicUrl::matches) => {
            squall_pipeline::scaffold(&project.name, sample).map_err(PipelineError::Topic)
        }
        None => squall_pipeline::scaffold(&project.name, sample)
            .map_err(|cause| PipelineError::Sample { sample: sample.to_owned(), cause }),
    }?;
    write(file.clone(), text.as_bytes())?;
    show(&CreatedFile { file: &file, name: &project.name, content: &text }, output)?;
    Ok(ExitCode::SUCCESS)
}

/// Creates the project or the file. Fails if it exists.
pub fn run(args: &NewArgs, output: Output) -> Result<ExitCode, CliError> {
    if let Some(sample) = &args.from {
        return create_file(&args.project, sample, args.table.as_deref(), output);
    }
    let sdk = Sdk::choose(args)?;
    let Project { folder, name } = &args.project;
    if folder.exists() {
        return Err(CliError::Exists(folder.clone()));
    }
    for (file, text) in files(name, &sdk) {
        write(folder.join(file), text.as_bytes())?;
    }
    if matches!(sdk, Sdk::Vendored) {
        vendor(folder)?;
    }
    show(&Created { project: args.project.clone(), sdk: sdk.dependency() }, output)?;
    Ok(ExitCode::SUCCESS)
}

fn write(path: PathBuf, contents: &[u8]) -> Result<(), CliError> {
    let written = path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| std::fs::write(&path, contents));
    written.map_err(|source| CliError::File { what: "write", path, source })
}

/// The source of the project's SDK. The SDK is not published, so a plain version would name an unrelated crate.
enum Sdk {
    Git(String),
    Path(PathBuf),
    Vendored,
}

impl Sdk {
    fn choose(args: &NewArgs) -> Result<Self, CliError> {
        let found = match (&args.git, &args.path) {
            (Some(url), _) => Some(Self::Git(url.clone())),
            (None, Some(path)) => sdk_below(path).map(Self::Path),
            (None, None) => enclosing_clone().map(Self::Path).or_else(|| SDK_FILES.first().map(|_| Self::Vendored)),
        };
        found.ok_or_else(|| CliError::NoSdk { looked_in: args.path.clone() })
    }

    /// Returns the value of the `squall` dependency in `Cargo.toml`.
    fn dependency(&self) -> String {
        format!("{{ {} }}", self.location("squall"))
    }

    /// Returns the `git` or `path` key of the crate in Squall's `crates/{folder}`.
    fn location(&self, folder: &str) -> String {
        let (key, value) = match self {
            Self::Git(url) => ("git", url.clone()),
            Self::Path(path) => ("path", path.with_file_name(folder).display().to_string()),
            Self::Vendored => ("path", format!("{VENDOR}/crates/{folder}")),
        };
        format!("{key} = {}", toml::Value::from(value))
    }
}

/// Copies the embedded SDK into the project.
fn vendor(project: &Path) -> Result<(), CliError> {
    SDK_FILES.iter().try_for_each(|&(file, contents)| match file {
        // The project starts with the dependency versions that Squall was tested with. Cargo prunes the unused ones.
        "Cargo.lock" => write(project.join(file), contents),
        "Cargo.toml" => write(project.join(VENDOR).join(file), sdk_workspace(contents).as_bytes()),
        _ => write(project.join(VENDOR).join(file), contents),
    })
}

/// Reduces Squall's workspace manifest to the vendored crates, which inherit their settings from it.
fn sdk_workspace(manifest: &[u8]) -> String {
    let mut manifest: toml::Table = toml::from_slice(manifest).expect("cargo parsed this manifest to build the binary");
    manifest.remove("profile");
    manifest["workspace"]["members"] = vec!["crates/*"].into();
    manifest.to_string()
}

/// Returns the absolute path of the SDK, given a clone of Squall or the SDK's own folder.
fn sdk_below(path: &Path) -> Option<PathBuf> {
    let is_sdk = |path: &PathBuf| {
        let manifest = std::fs::read_to_string(path.join("Cargo.toml")).unwrap_or_default();
        let manifest: toml::Table = manifest.parse().unwrap_or_default();
        manifest.get("package").and_then(|it| it.get("name")).and_then(toml::Value::as_str) == Some("squall")
    };
    [path.join("crates/squall"), path.to_owned()].into_iter().find(is_sdk)?.canonicalize().ok()
}

/// Returns the SDK of the clone that contains this binary, as after `cargo build`.
fn enclosing_clone() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    program.ancestors().find_map(|folder| sdk_below(folder).filter(|_| folder.join("Cargo.toml").exists()))
}

/// Returns the project's files.
fn files(name: &str, sdk: &Sdk) -> [(&'static str, String); 4] {
    let [formats, connectors, sql, operators] =
        ["formats", "connectors", "sql", "operators"].map(|it| sdk.location(it));
    let sdk = sdk.dependency();
    let manifest = format!(
        r#"[package]
name = "{name}"
version = "0.1.0"
edition = "2024"

[dependencies]
squall = {sdk}
mimalloc = {{ version = "0.1", default-features = false, features = ["v2"] }}
# Uncomment these for formats, connectors and SQL. The feature "kafka" adds Kafka, which takes minutes to build.
# squall-formats = {{ {formats} }}
# squall-connectors = {{ {connectors}, default-features = false, features = ["postgres"] }}
# squall-sql = {{ {sql} }}
# squall-operators = {{ {operators} }}

# These settings let the compiler inline the SDK's per-row code across crates.
[profile.release]
lto = "thin"
codegen-units = 1
"#
    );
    let (_, program) = PROGRAM.split_once("\n\n").unwrap_or_default();
    let program = program.replace(&format!("{NAME:?}"), &format!("{name:?}"));
    let program = format!(
        "//! Sentences are split into words, and words are counted by key. Prints the counts once the input has ended.\n\n{program}"
    );
    let readme = format!(
        "# {name}\n\nA Squall topology that splits sentences into words and counts them.\n\n\
         ```sh\ncargo test                                  # test in simulated time\ncargo run --release                         # run locally, on all cores\n\
         squall up                                   # start a cluster, in another terminal\nsquall submit target/release/{name}        # run on the cluster\nsquall top {name}\n```\n"
    );
    [("Cargo.toml", manifest), ("src/main.rs", program), ("README.md", readme), (".gitignore", "/target\n".to_owned())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_name_must_suit_a_package_and_a_topology() {
        assert_eq!(project("some/where/word-count2").unwrap().name, "word-count2");
        for name in ["", "Word", "2words", "a b", "..", "/", "a.b", "ä"] {
            assert!(project(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn the_program_is_the_tutorials_with_the_projects_name() {
        let files = files("mine", &Sdk::Vendored);
        let program = &files[1].1;
        assert!(
            program.starts_with("//! Sentences") && program.contains("\n\nuse std::process::ExitCode;\n\n"),
            "{program}"
        );
        assert!(program.contains("TopologyBuilder::new(\"mine\")") && !program.contains(NAME), "{program}");
        assert!(program.contains("#[cfg(test)]") && program.contains("squall::main(topology())"), "{program}");
    }
}
