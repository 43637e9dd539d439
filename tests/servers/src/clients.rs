//! PostgreSQL's client libraries for Python, Java and Node.js.

use std::process::Command;

use crate::install::{java_compiler, lock, maven_install, npm_install, pip_install_with_dependencies};

/// Returns a command that runs Python with psycopg 3.
///
/// # Panics
/// If the library cannot be installed.
pub fn python_with_psycopg() -> Command {
    let packages = pip_install_with_dependencies("psycopg-3.3.11", &["psycopg[binary]==3.3.11"]);
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", packages);
    python
}

/// Returns a command that runs a Java source file with pgJDBC.
///
/// # Panics
/// If the library cannot be installed.
pub fn java_with_pgjdbc() -> Command {
    let _lock = lock("pgjdbc");
    java_compiler();

    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-Duser.timezone=UTC", "-Dstdout.encoding=UTF-8", "-cp"]);
    java.arg(maven_install("pgjdbc", "42.7.15", include_str!("pgjdbc.pom.xml")));
    java
}

/// Returns a command that runs Node.js with node-postgres.
///
/// # Panics
/// If the library cannot be installed.
pub fn node_with_pg() -> Command {
    let mut node = Command::new("node");
    node.env("NODE_PATH", npm_install("pg", "8.16.3"));
    node
}
