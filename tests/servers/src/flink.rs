//! An embedded Flink, which answers queries.

use std::fs;
use std::process::Command;

use crate::install;
use crate::process::run;

/// Flink takes its time zone and the start of a week from the JVM.
const JVM_OPTIONS: [&str; 6] = [
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Duser.timezone=UTC",
    "-Duser.language=en",
    "-Duser.country=US",
    "-Dfile.encoding=UTF-8",
];

/// Runs the queries of a request, and returns their answers. `FlinkOracle.java` describes both JSON documents. Installs
/// Java and Flink if they are missing.
pub fn ask_flink(request: &str) -> String {
    let (java, jars) = install::flink();
    let dir = tempfile::Builder::new().prefix("squall-flink-").tempdir().expect("create a directory");
    fs::write(dir.path().join("FlinkOracle.java"), include_str!("FlinkOracle.java")).expect("write the program");
    fs::write(dir.path().join("request.json"), request).expect("write the request");

    let mut javac = Command::new(java.with_file_name("javac"));
    javac.current_dir(dir.path()).args(["-proc:none", "-cp"]).arg(&jars).arg("FlinkOracle.java");
    run(&mut javac, b"").unwrap_or_else(|error| panic!("cannot compile the program: {error}"));

    let mut java = Command::new(java);
    java.current_dir(dir.path()).args(JVM_OPTIONS).arg("-Djava.io.tmpdir=.");
    java.arg("-cp").arg(format!(".:{}", jars.display())).args(["FlinkOracle", "request.json", "answers.json"]);
    run(&mut java, b"").unwrap_or_else(|error| panic!("Flink has failed: {error}"));

    fs::read_to_string(dir.path().join("answers.json")).expect("read the answers")
}
