//! Bundles the web UI into `$OUT_DIR/assets`, from where the crate embeds it.
//!
//! The sources are copied to `$OUT_DIR` first, because a build script must not write to the package. If the UI cannot
//! be built, the script prints a warning and embeds a page that explains how to add it. `SQUALL_UI=required` makes
//! that an error, and `SQUALL_UI=skip` does not try.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io};

const MODE: &str = "SQUALL_UI";
const LOCK_FILE: &str = "package-lock.json";

/// The files and folders in `ui` that the bundle depends on.
const INPUTS: [&str; 6] = ["package.json", LOCK_FILE, "tsconfig.json", "bundle.js", "public", "src"];

/// The number of lines of a failed command's output to show.
const OUTPUT_LINES: usize = 8;

fn main() -> ExitCode {
    match build() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cannot build the dashboard's web UI: {error}");
            ExitCode::FAILURE
        }
    }
}

fn build() -> io::Result<()> {
    println!("cargo::rerun-if-env-changed={MODE}");
    for input in INPUTS.iter().chain(&["fallback"]) {
        println!("cargo::rerun-if-changed=ui/{input}");
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?);
    let (work, assets) = (out.join("ui"), out.join("assets"));
    match env::var(MODE).unwrap_or_default().as_str() {
        "required" => bundle(&work, &assets),
        "skip" => write_fallback(&assets),
        "" => bundle(&work, &assets).or_else(|error| {
            let warning = format!(
                "building without the dashboard's web UI: {error}\n\
                 to add it, install Node.js 26 or later with npm, and build again with {MODE}=required"
            );
            warning.lines().for_each(|line| println!("cargo::warning={line}"));
            write_fallback(&assets)
        }),
        other => Err(io::Error::other(format!("{MODE} is `{other}`; set it to `required` or `skip`, or unset it"))),
    }
}

fn bundle(work: &Path, assets: &Path) -> io::Result<()> {
    fs::create_dir_all(work)?;
    for input in INPUTS {
        copy(&Path::new("ui").join(input), &work.join(input))?;
    }
    // `npm ci` deletes `node_modules` first, so this copy exists only after a complete installation.
    let installed = work.join("node_modules/.installed-lock.json");
    let lock = fs::read(work.join(LOCK_FILE))?;
    if fs::read(&installed).ok().as_ref() != Some(&lock) {
        // Without retries and a long timeout, a build on a machine that has no registry falls back quickly.
        let network = ["--prefer-offline", "--fetch-retries=0", "--fetch-timeout=30000", "--no-audit", "--no-fund"];
        run(Command::new("npm").args(["ci", "--omit=dev", "--ignore-scripts"]).args(network).current_dir(work))?;
        fs::write(installed, lock)?;
    }
    run(Command::new("node").arg("bundle.js").arg(assets).current_dir(work))
}

fn write_fallback(assets: &Path) -> io::Result<()> {
    copy(Path::new("ui/fallback"), assets)?;
    copy(Path::new("ui/public/icon.svg"), &assets.join("icon.svg"))?;
    fs::write(assets.join("app.js"), "")
}

/// Replaces `to` with a copy of the file or folder `from`.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        // `fs::copy` would keep the permissions of read-only sources, and the next build could not overwrite the copy.
        return fs::write(to, fs::read(from)?);
    }
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir_all(to)?;
    fs::read_dir(from)?.try_for_each(|entry| {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))
    })
}

fn run(command: &mut Command) -> io::Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| io::Error::other(format!("cannot run `{program}`: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<_> = stderr.lines().filter(|line| !line.trim().is_empty()).take(OUTPUT_LINES).collect();
    Err(io::Error::other(format!("`{program}` failed ({})\n{}", output.status, lines.join("\n"))))
}
