//! Finds the servers' programs, and installs those that are missing.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::run;

const DEBEZIUM_VERSION: &str = "3.6.1.Final";
const FLINK_VERSION: &str = "2.3.0";
const KAFKA_VERSION: &str = "4.3.1";
const MYSQL_VERSION: &str = "9.6";
/// Later major versions need Java 21.
const OPENSEARCH_VERSION: &str = "2.19.6";
const SEAWEEDFS_VERSION: &str = "4.18";
const STORM_VERSION: &str = "2.8.0";
/// The folder in the cache that has Debian's PostgreSQL packages, for a user who cannot install them.
const UNPACKED_POSTGRES: &str = "postgresql-unpacked";
const COPY_DEPENDENCIES: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies";
const COPY_ARTIFACT: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy";

/// Returns the folder with Storm's `storm.py` and `storm.js`. Downloads them from Maven Central if needed.
pub(crate) fn storm_multilang() -> PathBuf {
    let _lock = lock("storm-multilang");
    let folder = cache().join(format!("storm-multilang-{STORM_VERSION}"));
    if folder.is_dir() {
        return folder;
    }

    require("mvn", "maven");
    eprintln!("downloading Storm's multilang libraries into {}", folder.display());
    let work = tempfile::tempdir_in(cache()).expect("create a download directory");
    for language in ["python", "javascript"] {
        let mut maven = Command::new("mvn");
        maven.current_dir(work.path()).args(["--batch-mode", "--quiet", COPY_ARTIFACT, "-DoutputDirectory=."]);
        maven.arg(format!("-Dartifact=org.apache.storm:multilang-{language}:{STORM_VERSION}"));
        maven.arg(format!("-Dmaven.repo.local={}", work.path().join("repository").display()));
        run(&mut maven, b"").unwrap_or_else(|error| panic!("cannot download Storm from Maven Central: {error}"));

        let jar = format!("multilang-{language}-{STORM_VERSION}.jar");
        let mut unzip = Command::new("python3");
        run(unzip.current_dir(work.path()).args(["-m", "zipfile", "-e", &jar, "."]), b"").expect("unpack the jar");
    }
    fs::rename(work.path().join("resources"), &folder).expect("move the libraries into the cache");
    folder
}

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

/// Installs packages from PyPI with their dependencies, unless the folder `name` exists, and returns that folder.
pub(crate) fn pip_install_with_dependencies(name: &str, requirements: &[&str]) -> PathBuf {
    let _lock = lock(name);
    let folder = cache().join(name);
    if !folder.is_dir() {
        eprintln!("installing {name} into {}", folder.display());
        let work = tempfile::tempdir_in(cache()).expect("create a download directory");
        let packages = work.path().join("packages");

        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--no-compile", "--only-binary=:all:", "--target"]);
        let installed = run(pip.arg(&packages).args(requirements), b"");
        installed.unwrap_or_else(|error| panic!("this test needs `python3` with `pip` to install {name}: {error}"));
        fs::rename(packages, &folder).expect("move the packages into the cache");
    }
    folder
}

/// Installs a package from npm with its dependencies unless it is cached, and returns the folder of the modules.
pub(crate) fn npm_install(package: &str, version: &str) -> PathBuf {
    let _lock = lock(package);
    let folder = cache().join(format!("npm-{package}-{version}"));
    require("npm", "npm");
    if !folder.is_dir() {
        eprintln!("installing {package} {version} into {}", folder.display());
        let work = tempfile::tempdir_in(cache()).expect("create a download directory");

        let mut npm = Command::new("npm");
        npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"]).arg(work.path());
        let installed = run(npm.arg(format!("{package}@{version}")), b"");
        installed.unwrap_or_else(|error| panic!("cannot install {package} from npm: {error}"));
        fs::rename(work.path().join("node_modules"), &folder).expect("move the packages into the cache");
    }
    folder
}

/// Returns the directory that holds `initdb`, `postgres` and `psql`.
pub(crate) fn postgres() -> PathBuf {
    let _lock = lock("postgres");
    if let Some(programs) = find_postgres() {
        return programs;
    }

    if rustix::process::geteuid().is_root() {
        // Without this setting, the package creates a cluster and leaves it running on port 5432.
        let settings = Path::new("/etc/postgresql-common/createcluster.d");
        let setting = settings.join("squall-tests.conf");
        fs::create_dir_all(settings)
            .and_then(|()| fs::write(&setting, "create_main_cluster = false\n"))
            .expect("disable the default PostgreSQL cluster");
        let installed = apt_install("postgresql");
        fs::remove_file(setting).expect("restore the PostgreSQL package settings");
        installed.unwrap_or_else(|error| panic!("{error}"));
    } else {
        let unpacked = unpack_with_dependencies(&["postgresql"], &cache().join(UNPACKED_POSTGRES));
        unpacked.unwrap_or_else(|error| panic!("this test needs PostgreSQL; put `initdb` on the PATH: {error}"));
    }
    find_postgres().expect("the postgresql package installs /usr/lib/postgresql/VERSION/bin")
}

/// Returns the directory that holds the programs of PostgreSQL 18.
pub(crate) fn postgres_18() -> PathBuf {
    let _lock = lock("postgres-18");
    let mut folder = cache();
    if rustix::process::geteuid().is_root() {
        // Debian's package creates the user that runs the server, who cannot enter root's home directory.
        postgres();
        folder = PathBuf::from("/var/cache/squall-tools");
    }

    let initdb = conda_install("postgresql", "18", &folder, "initdb");
    let mut programs = initdb.expect("this test needs PostgreSQL 18: put `micromamba`, `mamba` or `conda` on the PATH");
    programs.pop();
    programs
}

/// Returns the path of a program in one of conda-forge's packages of MySQL.
pub(crate) fn mysql(package: &str, program: &str) -> PathBuf {
    let _lock = lock("mysql");
    let program = conda_install(package, MYSQL_VERSION, &cache(), program);
    program.expect("this test needs MySQL: put `micromamba`, `mamba` or `conda` on the PATH")
}

/// Returns the folder whose `usr` has Debian's MariaDB. It is only unpacked, because it conflicts with MySQL's packages.
pub(crate) fn mariadb() -> PathBuf {
    let _lock = lock("mariadb");
    if Path::new("/usr/bin/mariadb-install-db").is_file() {
        return PathBuf::from("/");
    }

    let folder = cache().join("mariadb-unpacked");
    if !folder.is_dir() {
        let unpacked = unpack_with_dependencies(&["mariadb-server-core", "mariadb-client-core"], &folder);
        unpacked.unwrap_or_else(|error| panic!("this test needs MariaDB; install `mariadb-server`: {error}"));
    }
    folder
}

/// Unpacks Debian packages, and those of their dependencies that are not installed. This needs no root.
fn unpack_with_dependencies(packages: &[&str], into: &Path) -> Result<(), String> {
    eprintln!("unpacking {} into {}", packages.join(" and "), into.display());
    let work = tempfile::tempdir_in(cache()).expect("create a download directory");
    for folder in ["lists/partial", "archives/partial"] {
        fs::create_dir_all(work.path().join(folder)).expect("create apt's directories");
    }

    let download = [&["install", "--yes", "--download-only", "--no-install-recommends"], packages].concat();
    for args in [&["update"][..], &download] {
        let mut apt = Command::new("apt-get");
        apt.args(["-o", "Debug::NoLocking=1"]);
        apt.args(["-o", &format!("Dir::Cache={}", work.path().display())]);
        apt.args(["-o", &format!("Dir::State::Lists={}/lists", work.path().display())]);
        run(apt.args(args), b"")?;
    }

    // If the client package is installed, its programs are not among the downloads.
    let extract = r#"
        for deb in archives/*.deb; do dpkg-deb --extract "$deb" files; done
        for bin in files/usr/lib/"$1"/*/bin; do
            for program in "${bin#files}"/*; do
                if [ -f "$program" ] && [ ! -e "files$program" ]; then ln -s "$program" "$bin"; fi
            done
        done"#;
    run(Command::new("sh").args(["-ec", extract, "extract", packages[0]]).current_dir(work.path()), b"")?;
    fs::rename(work.path().join("files"), into).map_err(|error| format!("cannot create {}: {error}", into.display()))
}

/// Returns the folder with the shared libraries of PostgreSQL's `programs`, if they are unpacked and not installed.
pub(crate) fn unpacked_libraries(programs: &Path) -> Option<PathBuf> {
    let root = programs.ancestors().find(|folder| folder.ends_with(UNPACKED_POSTGRES))?;
    Some(root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH)))
}

/// Returns the newest of Debian's installations, or else one on the `PATH`.
fn find_postgres() -> Option<PathBuf> {
    let roots = [PathBuf::from("/"), cache().join(UNPACKED_POSTGRES)];
    let versions = roots.iter().flat_map(|root| fs::read_dir(root.join("usr/lib/postgresql"))).flatten().flatten();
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
    maven_install("kafka", KAFKA_VERSION, include_str!("kafka.pom.xml"))
}

/// Installs Java's compiler.
pub(crate) fn java_compiler() {
    require("javac", "default-jdk-headless");
}

/// Installs Java with its compiler and Debezium, and returns Debezium's class path.
pub(crate) fn debezium() -> PathBuf {
    let _lock = lock("debezium");
    java_compiler();
    maven_install("debezium", DEBEZIUM_VERSION, include_str!("debezium.pom.xml"))
}

/// Installs Java with its compiler, `curl` and OpenSearch, and returns OpenSearch's class path.
pub(crate) fn opensearch() -> PathBuf {
    let _lock = lock("opensearch");
    java_compiler();
    require("curl", "curl");
    maven_install("opensearch", OPENSEARCH_VERSION, include_str!("opensearch.pom.xml"))
}

/// Installs Flink and a Java for it, and returns the path of `java` and Flink's class path.
pub(crate) fn flink() -> (PathBuf, PathBuf) {
    let _lock = lock("flink");
    java_compiler();

    // Before version 19, Java writes some floats with more digits than they need.
    let java = conda_install("openjdk", "21", &cache(), "java").expect("this test needs `micromamba` on the PATH");
    (java, maven_install("flink", FLINK_VERSION, include_str!("flink.pom.xml")))
}

/// Returns the path of SeaweedFS's `weed`: conda-forge's build, or else the one on the `PATH`.
pub(crate) fn seaweedfs() -> PathBuf {
    let _lock = lock("seaweedfs");
    let weed = conda_install("seaweedfs", SEAWEEDFS_VERSION, &cache(), "weed").or_else(|| find_program("weed"));
    weed.expect("this test needs SeaweedFS: put `weed` or `micromamba` on the PATH")
}

/// Installs a package from conda-forge below `folder` unless its `program` exists, and returns the path of that program.
/// Returns `None` if there is no installer.
fn conda_install(package: &str, version: &str, folder: &Path, program: &str) -> Option<PathBuf> {
    let prefix = folder.join(format!("{package}-{version}"));
    let program = prefix.join("bin").join(program);
    if program.is_file() {
        return Some(program);
    }

    let installer = ["micromamba", "mamba", "conda"].into_iter().find_map(find_program)?;
    eprintln!("installing {package} {version} into {}", prefix.display());
    // An interrupted installation may have left the folder.
    let _ = fs::remove_dir_all(&prefix);

    let mut create = Command::new(installer);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"]);
    create.arg(&prefix).arg(format!("{package}={version}"));
    run(&mut create, b"").unwrap_or_else(|error| panic!("cannot install {package} from conda-forge: {error}"));
    Some(program)
}

fn find_program(program: &str) -> Option<PathBuf> {
    search_path().into_iter().map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Downloads the jars that `pom` lists unless they are cached, and returns their class path. `pom` gets the property
/// `NAME.version`.
pub(crate) fn maven_install(name: &str, version: &str, pom: &str) -> PathBuf {
    let jars = cache().join(format!("{name}-{version}"));
    if jars.is_dir() {
        return jars.join("*");
    }

    require("mvn", "maven");
    eprintln!("downloading {name} {version} into {}", jars.display());
    // An interrupted download must not be taken for an installation.
    let work = tempfile::tempdir_in(cache()).expect("create a download directory");
    fs::write(work.path().join("pom.xml"), pom).expect("write pom.xml");

    let mut maven = Command::new("mvn");
    maven.current_dir(work.path()).args(["--batch-mode", "--quiet", COPY_DEPENDENCIES]);
    maven.arg(format!("-D{name}.version={version}"));
    maven.arg(format!("-Dmaven.repo.local={}", work.path().join("repository").display()));
    maven.args(["-DincludeScope=runtime", "-DoutputDirectory=jars"]);
    run(&mut maven, b"").unwrap_or_else(|error| panic!("cannot download {name} from Maven Central: {error}"));
    fs::rename(work.path().join("jars"), &jars).expect("move the jars into the cache");
    jars.join("*")
}

/// Installs a package of shared libraries, unless it is present.
pub(crate) fn require_library(package: &str) {
    if run(Command::new("dpkg-query").args(["--listfiles", package]), b"").is_err() {
        require_root(package);
        apt_install(package).unwrap_or_else(|error| panic!("{error}"));
    }
}

pub(crate) fn require(program: &str, package: &str) {
    refuse_in_quick_tier(package);
    if find_program(program).is_none() {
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

/// Fails a test of the quick tier, even on a machine that has `tool`. That tier must pass without root, conda or pip.
fn refuse_in_quick_tier(tool: &str) {
    let is_quick = std::env::var_os("NEXTEST_PROFILE").is_some_and(|profile| profile == "quick");
    assert!(!is_quick, "this test installs a tool ({tool}); exclude it in .config/quick-tests.filter");
}

/// Takes the lock for an installation, which other test processes see, until the file is dropped.
pub(crate) fn lock(name: &str) -> File {
    if !["postgres", "apt"].contains(&name) {
        refuse_in_quick_tier(name);
    }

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
