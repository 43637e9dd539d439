//! Tests the public API with a Python client that is generated from the proto files.
//!
//! It needs `python3` with `venv`. The first run installs packages from PyPI below cargo's target folder.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use squall_tests::client::submission;
use squall_tests::whole::Whole;
use squall_tests::{Cluster, binary};
use tempfile::TempDir;

/// The packages that the client needs.
const PACKAGES: [&str; 3] = ["grpcio==1.86.1", "grpcio-status==1.86.1", "grpcio-tools==1.86.1"];

fn run(what: &str, command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{what}: {command:?}: {error}"));
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{what}\n{command:?}: {}\n{out}\n{err}", output.status);
    out.into_owned()
}

/// Returns a Python that has grpcio. The first test installs it, and the others wait, even those of other runs.
fn python(target: &Path) -> PathBuf {
    let making = File::create(target.join("python-grpcio.lock")).unwrap();
    making.lock().unwrap();
    let venv = target.join("python-grpcio");
    let python = venv.join("bin/python");
    let imports = || Command::new(&python).args(["-c", "import grpc, grpc_status, grpc_tools"]).output();
    if !imports().is_ok_and(|output| output.status.success()) {
        run(
            "python3 can't make a virtual environment; install it with its module venv",
            Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv),
        );
        run(
            "grpcio can't be installed; let pip reach a package index (PIP_INDEX_URL)",
            Command::new(&python)
                .args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"])
                .args(PACKAGES),
        );
    }
    python
}

/// Returns a Python, and a folder with the files that it needs to call Squall.
pub fn client() -> (PathBuf, TempDir) {
    let python = python(Path::new(env!("CARGO_TARGET_TMPDIR")));
    let generated = tempfile::tempdir().unwrap();
    let protos = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
    let mut compile = Command::new(&python);
    compile.args(["-m", "grpc_tools.protoc"]).arg("-I").arg(&protos);
    compile.arg("--python_out").arg(generated.path()).arg("--grpc_python_out").arg(generated.path());
    let files = [
        "common",
        "stats",
        "scaling",
        "topologies",
        "cluster",
        "blobs",
        "worker_link",
        "pipelines",
        "results",
        "secrets",
    ];
    compile.args(files.map(|file| protos.join("squall/v1").join(file).with_extension("proto")));
    run("the protos don't compile", &mut compile);
    (python, generated)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_python_client_made_of_the_protos_alone_uses_the_whole_public_api() {
    let (python, generated) = client();
    let cluster = Cluster::start(3).await;
    let addresses: Vec<_> = (0..3).map(|master| cluster.network().address(master).to_string()).collect();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/processes/client.py");
    let mut command = Command::new(&python);
    command.arg(script).args(addresses).env("PYTHONPATH", generated.path());
    command.env("DESCRIPTION", submission("words", 0, None).description);
    let said = run("the client failed", &mut command);
    assert!(said.ends_with("all of it works\n"), "{said}");
}

#[test]
fn the_script_of_the_docs_submits_the_demo_over_tls_and_sees_it_run() {
    let (python, generated) = client();
    let page = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/api.md")).unwrap();
    let script = page.split("```python\n").last().unwrap().split("```").next().unwrap();
    let file = |name: &str| generated.path().join(name);
    std::fs::write(file("submit.py"), script).unwrap();
    let described = run("the demo", Command::new(binary::squall()).args(["demo", "--describe", "--rate", "1000"]));
    std::fs::write(file("demo.json"), described).unwrap();

    let cluster = Whole::secured(1, 1);
    let [_, certificate, _, key, _, authority] = &cluster.certs().flags("", "ann")[..] else { panic!("three files") };
    // The second submission creates a new version.
    for version in 1..=2 {
        let mut command = Command::new(&python);
        command.arg(file("submit.py")).arg(&cluster.member("master-1").address).arg(binary::squall());
        command.arg(file("demo.json")).args([authority, certificate, key]).env("PYTHONPATH", generated.path());
        let mut submitting = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut said = BufReader::new(submitting.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert_eq!(said.next().unwrap(), format!("submitted: trending, version {version}"));
        // The script prints one line per second.
        assert!(said.take(60).any(|line| line.contains("'merge': ") && !line.contains("'merge': 0")));
        submitting.kill().unwrap();
        submitting.wait().unwrap();
    }
}
