//! Finds the servers' programs, and installs those that are missing.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::run;

const KAFKA_VERSION: &str = "4.3.1";
const SEAWEEDFS_VERSION: &str = "4.18";
const COPY_DEPENDENCIES: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies";

/// Installs a package from PyPI unless its `program` exists, and returns the path of that program.
pub(crate) fn pip_install(package: &str, version: &str, program: &str) -> PathBuf {
    let _lock = lock(package);
    let folder = cache().join(format!("{package}-{version}"));
    let program = folder.join(program);
    if !program.is_file() {
        eprintln!("installing {package} {version} into {}", folder.display());
        // Pip moves the package into the folder only when it is complete.
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--upgrade", "--no-deps", "--only-binary=:all:", "--target"]);
        let installed = run(pip.arg(&folder).arg(format!("{package}=={version}")), b"");
        installed.unwrap_or_else(|error| panic!("this test needs `python3` with `pip` to install {package}: {error}"));
    }
    program
}

/// Returns the directory that holds `initdb`, `postgres` and `psql`.
pub(crate) fn postgres() -> PathBuf {
    let _lock = lock("postgres");
    if find_postgres().is_none() {
        require_root("postgresql");
        // Without this setting, the package creates a cluster and leaves it running on port 5432.
        let settings = Path::new("/etc/postgresql-common/createcluster.d");
        let setting = settings.join("squall-tests.conf");
        fs::create_dir_all(settings)
            .and_then(|()| fs::write(&setting, "create_main_cluster = false\n"))
            .expect("disable the default PostgreSQL cluster");
        let installed = apt_install("postgresql");
        fs::remove_file(setting).expect("restore the PostgreSQL package settings");
        installed.unwrap_or_else(|error| panic!("{error}"));
    }
    find_postgres().expect("the postgresql package installs /usr/lib/postgresql/VERSION/bin")
}

/// Returns the newest of Debian's installations, or else one on the `PATH`.
fn find_postgres() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut debian: Vec<_> = versions.map(|version| version.path().join("bin")).collect();
    debian.sort();
    let complete = |dir: &PathBuf| ["initdb", "postgres", "psql"].iter().all(|program| dir.join(program).is_file());
    debian.into_iter().rev().chain(search_path()).find(complete)
}

/// Installs Java, `kcat` and Kafka, and returns Kafka's class path.
pub(crate) fn kafka() -> PathBuf {
    let _lock = lock("kafka");
    require("java", "default-jre-headless");
    require("kcat", "kcat");
    let jars = cache().join(format!("kafka-{KAFKA_VERSION}"));
    if !jars.is_dir() {
        require("mvn", "maven");
        download_kafka(&jars);
    }
    jars.join("*")
}

/// Returns the path of SeaweedFS's `weed`: conda-forge's build, or else the one on the `PATH`.
pub(crate) fn seaweedfs() -> PathBuf {
    let _lock = lock("seaweedfs");
    let find = |program: &str| search_path().into_iter().map(|dir| dir.join(program)).find(|path| path.is_file());
    let prefix = cache().join(format!("seaweedfs-{SEAWEEDFS_VERSION}"));
    let weed = prefix.join("bin/weed");
    if weed.is_file() {
        return weed;
    }
    let Some(installer) = ["micromamba", "mamba", "conda"].into_iter().find_map(find) else {
        return find("weed").expect("this test needs SeaweedFS: put `weed` or `micromamba` on the PATH");
    };
    eprintln!("installing SeaweedFS {SEAWEEDFS_VERSION} into {}", prefix.display());
    // An interrupted installation may have left the folder.
    let _ = fs::remove_dir_all(&prefix);
    let mut create = Command::new(installer);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"]);
    create.arg(&prefix).arg(format!("seaweedfs={SEAWEEDFS_VERSION}"));
    run(&mut create, b"").unwrap_or_else(|error| panic!("cannot install SeaweedFS from conda-forge: {error}"));
    weed
}

/// Downloads into a temporary directory first, so that an interrupted download is not taken for an installation.
fn download_kafka(jars: &Path) {
    eprintln!("downloading Kafka {KAFKA_VERSION} into {}", jars.display());
    let work = tempfile::tempdir_in(cache()).expect("create a download directory");
    let pom = include_str!("kafka.pom.xml");
    fs::write(work.path().join("pom.xml"), pom).expect("write pom.xml");
    let mut maven = Command::new("mvn");
    maven.current_dir(work.path()).args(["--batch-mode", "--quiet", COPY_DEPENDENCIES]);
    maven.arg(format!("-Dkafka.version={KAFKA_VERSION}"));
    maven.arg(format!("-Dmaven.repo.local={}", work.path().join("repository").display()));
    maven.args(["-DincludeScope=runtime", "-DoutputDirectory=jars"]);
    run(&mut maven, b"").unwrap_or_else(|error| panic!("cannot download Kafka from Maven Central: {error}"));
    fs::rename(work.path().join("jars"), jars).expect("move Kafka into the cache");
}

/// Installs a package of shared libraries, unless it is present.
pub(crate) fn require_library(package: &str) {
    if run(Command::new("dpkg-query").args(["--listfiles", package]), b"").is_err() {
        require_root(package);
        apt_install(package).unwrap_or_else(|error| panic!("{error}"));
    }
}

pub(crate) fn require(program: &str, package: &str) {
    if !search_path().iter().any(|dir| dir.join(program).is_file()) {
        require_root(package);
        apt_install(package).unwrap_or_else(|error| panic!("{error}"));
    }
}

pub(crate) fn require_root(package: &str) {
    assert!(
        rustix::process::geteuid().is_root(),
        "this test needs the package `{package}`, and only root can install it: \
         run `sudo apt-get install --no-install-recommends {package}`, or the equivalent for your system"
    );
}

fn apt_install(package: &str) -> Result<(), String> {
    eprintln!("installing the package {package}");
    apt(&["install", "--yes", "--no-install-recommends", package], Path::new("/"))
        .map_err(|error| format!("this test needs the package `{package}`; install it and retry: {error}"))
}

/// Updates the package lists, then runs `apt-get` in `dir`.
pub(crate) fn apt(args: &[&str], dir: &Path) -> Result<(), String> {
    let _lock = lock("apt");
    [&["update"], args].into_iter().try_for_each(|args| {
        let mut command = Command::new("apt-get");
        command.env("DEBIAN_FRONTEND", "noninteractive").args(["-o", "DPkg::Lock::Timeout=300"]).args(args);
        run(command.current_dir(dir), b"").map(drop)
    })
}

pub(crate) fn search_path() -> Vec<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect()
}

/// Takes a lock that other test processes see, until the file is dropped.
pub(crate) fn lock(name: &str) -> File {
    let path = cache().join(format!("{name}.lock"));
    let locked = File::create(&path).and_then(|file| file.lock().map(|()| file));
    locked.unwrap_or_else(|error| panic!("cannot lock {}: {error}", path.display()))
}

pub(crate) fn cache() -> PathBuf {
    let home = || std::env::home_dir().map_or_else(std::env::temp_dir, |home| home.join(".cache"));
    let cache = std::env::var_os("XDG_CACHE_HOME").map_or_else(home, PathBuf::from).join("squall-tools");
    fs::create_dir_all(&cache).unwrap_or_else(|error| {
        panic!("cannot create {}: {error}; set XDG_CACHE_HOME to a writable directory", cache.display())
    });
    cache
}
