//! Finds or installs the programs that tests need.

use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::shell::Cmd;
use crate::workspace::Metadata;

const NEXTEST_VERSION: &str = "0.9.132";
const DENY_VERSION: &str = "0.19.0";
const MDBOOK_VERSION: &str = "0.5.2";
/// The kubelet must support the containerd of the virtual machine's Debian release.
const KUBERNETES_VERSION: &str = "1.34";
const PYTHON_LINTERS: [&str; 2] = ["ruff==0.17.8", "mypy==2.5.0"];

/// The reason shown for tests that [`can_create_hosts`] rules out.
pub const NEEDS_ROOT: &str = "needs root on Linux, with permission to create namespaces";

/// Returns `cargo nextest run`.
pub fn nextest() -> Result<Cmd, Error> {
    Ok(nextest_program()?.args(["run", "--locked"]))
}

/// Returns `cargo nextest run` for the soak tests, which are marked as ignored.
pub fn soak_nextest() -> Result<Cmd, Error> {
    Ok(nextest()?.args(["--profile=soak", "--run-ignored=all"]))
}

/// Returns `cargo nextest`.
pub fn nextest_program() -> Result<Cmd, Error> {
    let features = ["--no-default-features", "--features=default-no-update"];
    let nextest = cargo_tool("nextest", NEXTEST_VERSION, &features)?.system_openssl();

    // The script passes each call on to the user's own wrapper, such as sccache.
    let wrapper = Metadata::read()?.workspace_root.join("xtask/rustc-for-tests");
    let users_wrapper = std::env::var_os("RUSTC_WRAPPER").unwrap_or_default();
    Ok(nextest.env("RUSTC_WRAPPER", wrapper).env("SQUALL_RUSTC_WRAPPER", users_wrapper))
}

/// Returns `cargo deny`.
pub fn deny() -> Result<Cmd, Error> {
    cargo_tool("deny", DENY_VERSION, &[])
}

/// Returns `cargo NAME`. If the tool is not on the PATH, installs it once into the user's cache.
fn cargo_tool(name: &str, version: &str, build_args: &[&str]) -> Result<Cmd, Error> {
    let package = format!("cargo-{name}");
    let on_path = Cmd::at(Path::new(&package), &[name]);
    if on_path.clone().arg("--version").succeeds() {
        return Ok(on_path);
    }

    Ok(Cmd::at(&install(&package, version, build_args)?, &[name]))
}

/// Returns `mdbook`. A copy on the PATH is not used, because other versions give headings other anchors.
pub fn mdbook() -> Result<Cmd, Error> {
    Ok(Cmd::at(&install("mdbook", MDBOOK_VERSION, &[])?, &[]))
}

/// Installs the program of a Rust package once into the user's cache, and returns its path.
fn install(package: &str, version: &str, build_args: &[&str]) -> Result<PathBuf, Error> {
    let root = cache().join(format!("{}-{version}", package.trim_start_matches("cargo-")));
    let program = root.join("bin").join(package);
    if !program.exists() && !install_from_conda_forge(&format!("{package}={version}"), &root) {
        println!("building {package} into {}; this can take a quarter of an hour, once", root.display());
        // An optimised build would take longer than it saves.
        Cmd::cargo(&["install", "--quiet", "--locked", "--debug", package, "--version", version])
            .args(build_args)
            .arg("--root")
            .arg(root)
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .run()?;
    }
    Ok(program)
}

/// Installs a prebuilt package into the folder `prefix`. Returns `false` if no installer is present or succeeds.
fn install_from_conda_forge(package: &str, prefix: &Path) -> bool {
    let create = ["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"];
    let install = |installer| Cmd::at(Path::new(installer), &create).arg(prefix).arg(package).succeeds();
    ["micromamba", "mamba", "conda"].into_iter().any(install)
}

/// Returns the folder for the tools that development tasks install.
pub fn cache() -> PathBuf {
    let home = || std::env::home_dir().map_or_else(|| "target".into(), |home| home.join(".cache"));
    std::env::var_os("XDG_CACHE_HOME").map_or_else(home, PathBuf::from).join("squall-tools")
}

/// Returns whether tests can create hosts in network namespaces. If so, installs the tools that connect them.
pub fn can_create_hosts() -> Result<bool, Error> {
    if !Cmd::at(Path::new("unshare"), &["--net", "--pid", "--mount", "--fork", "--mount-proc", "true"]).succeeds() {
        return Ok(false);
    }
    require(&Cmd::at(Path::new("tc"), &["-V"]), "iproute2")?;
    Ok(true)
}

/// Ensures that Python can create the virtual environment for the gRPC client tests.
pub fn python() -> Result<(), Error> {
    require(&Cmd::at(Path::new("python3"), &["-c", "import ensurepip, venv"]), "python3-venv")
}

/// Returns a Python interpreter that has Ruff and mypy. They are installed once into the user's cache.
pub fn python_linters() -> Result<PathBuf, Error> {
    let root = cache().join("python-linters");
    let program = root.join("bin/python");
    if !Cmd::at(&program, &["-m", "pip", "--version"]).succeeds() {
        python()?;
        Cmd::at(Path::new("python3"), &["-m", "venv", "--clear"]).arg(root).run()?;
    }
    Cmd::at(&program, &["-m", "pip", "install", "--quiet", "--disable-pip-version-check"])
        .args(PYTHON_LINTERS)
        .run()?;
    Ok(program)
}

/// Ensures that the browser tests find Chromium, on the PATH or at `$CHROMIUM`.
pub fn chromium() -> Result<(), Error> {
    let program = std::env::var_os("CHROMIUM").unwrap_or_else(|| "chromium".into());
    require(&Cmd::at(Path::new(&program), &["--version"]), "chromium")
}

/// Ensures that `perf` is installed.
pub fn perf() -> Result<(), Error> {
    require(&Cmd::at(Path::new("perf"), &["--version"]), "linux-perf")
}

/// Ensures that the tools that build the images and run the virtual machine are installed.
pub fn virtual_machine() -> Result<(), Error> {
    require(&Cmd::at(Path::new("qemu-system-x86_64"), &["--version"]), "qemu-system-x86")?;
    require(&Cmd::at(Path::new("mke2fs"), &["-V"]), "e2fsprogs")?;

    let packages = ["podman", "buildah", "crun", "debootstrap"];
    packages.into_iter().try_for_each(|name| require(&Cmd::at(Path::new(name), &["--version"]), name))
}

/// Returns a folder with Kubernetes, etcd, CoreDNS and Helm. They are installed once from conda-forge into the user's
/// cache.
pub fn kubernetes() -> Result<PathBuf, Error> {
    let root = cache().join(format!("kubernetes-{KUBERNETES_VERSION}"));
    if !root.join("bin/kube-apiserver").exists() {
        let create = Cmd::at(Path::new("micromamba"), &["create", "--yes", "--quiet", "--channel", "conda-forge"]);
        let packages = ["server", "node", "client"].map(|part| format!("kubernetes-{part}={KUBERNETES_VERSION}"));
        create.arg("--prefix").arg(&root).args(packages).args(["etcd", "coredns", "kubernetes-helm"]).run()?;
    }
    Ok(root.join("bin"))
}

/// Installs a Debian package unless `probe` succeeds.
fn require(probe: &Cmd, package: &'static str) -> Result<(), Error> {
    if probe.succeeds() {
        return Ok(());
    }
    let apt = |args: &[&str]| Cmd::at(Path::new("apt-get"), args).run();
    let installed = apt(&["update"]).and_then(|()| apt(&["install", "--yes", "--no-install-recommends", package]));
    installed.map_err(|source| Error::MissingPackage { package, source: Box::new(source) })
}
