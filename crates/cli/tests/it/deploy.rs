//! Tests the configuration files, units and scripts in `deploy/`.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use squall_test_servers::{Port, wait_for};
use squall_tests::Daemon;

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy").canonicalize().unwrap()
}

fn squall(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_squall")).env_clear().env("HOME", "/nowhere").args(args).output().unwrap()
}

/// Returns a shell that has `squall` on its path, as the image does.
pub fn shell() -> Command {
    let programs = Path::new(env!("CARGO_BIN_EXE_squall")).parent().unwrap();
    let mut shell = Command::new("sh");
    shell.env_clear().env("HOME", "/nowhere").env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
    shell
}

/// Checks that a master and a worker form a cluster that admits the token in `data`, and nobody without it. `master` and
/// `worker` are the paths of their certificates, without the extension.
pub fn check_credentials(master: &Path, worker: &Path, data: &Path) {
    let port = Port::reserve();
    let address = port.address();
    let start = |role: &str, files: &Path, listen: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_squall"));
        command.env_clear().args([role, "--listen", listen, "--masters", &address, "--http-listen", ""]);
        command.arg("--data-dir").arg(data.join(role)).arg("--tls-ca").arg(files.with_file_name("ca.crt"));
        command.arg("--tls-cert").arg(files.with_extension("crt")).arg("--tls-key").arg(files.with_extension("key"));
        command.arg("--name").arg(files.file_name().unwrap());
        if role == "master" {
            command.arg("--tokens-required");
        }
        Daemon::start(&mut command, &data.join(format!("{role}.log"))).unwrap()
    };
    let daemons = [start("master", master, &address), start("worker", worker, "127.0.0.1:0")];

    let ca = master.with_file_name("ca.crt");
    let connect = ["--connect", &address, "--ca", ca.to_str().unwrap()];
    let token = std::fs::read_to_string(data.join("admin.token")).unwrap();
    wait_for("a green cluster", || {
        let status = squall(&[&connect[..], &["--token", token.trim(), "status", "--check"]].concat());
        let is_green = status.status.success() && String::from_utf8_lossy(&status.stdout).contains("workers    1 of 1");
        is_green.then_some(()).ok_or_else(|| format!("{status:?} {} {}", daemons[0].said(9), daemons[1].said(9)))
    });
    assert_eq!(squall(&[&connect[..], &["status"]].concat()).status.code(), Some(5));
}

fn files(folder: &Path, extension: &str, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files(&path, extension, found);
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
}

#[test]
fn every_configuration_is_read_by_the_daemon_that_it_is_for() {
    let mut configs = Vec::new();
    files(&deploy(), "toml", &mut configs);
    assert!(configs.len() >= 13, "{configs:?}");
    for path in configs {
        assert!(!std::fs::read_to_string(&path).unwrap().contains("insecure"), "{}", path.display());
        let name = path.file_stem().unwrap().to_str().unwrap();
        let role = ["master", "worker", "node"].into_iter().find(|role| name.starts_with(role)).unwrap();
        let output = squall(&["config", "check", "--role", role, path.to_str().unwrap()]);
        assert!(output.status.success(), "{}: {}", path.display(), String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn an_invalid_configuration_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    std::fs::write(&path, "[worker.slots]\ncuont = 3\n").unwrap();
    let output = squall(&["config", "check", "--role", "node", path.to_str().unwrap()]);
    let printed = String::from_utf8(output.stderr).unwrap();
    assert!(printed.contains("slots.cuont") && printed.contains("did you mean slots.count"), "{printed}");
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn the_variables_of_kubernetes_services_are_ignored() {
    let show = |verb: &str, variables: &[(String, &str)]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_squall"));
        command.env_clear().env("HOME", "/nowhere").envs(variables.iter().cloned());
        command.args(["config", verb, "--effective"]).output().unwrap()
    };
    let links = [
        ("SERVICE_HOST", "10.0.0.1"),
        ("SERVICE_PORT", "80"),
        ("SERVICE_PORT_HTTP", "80"),
        ("PORT", "tcp://10.0.0.1:80"),
        ("PORT_80_TCP", "tcp://10.0.0.1:80"),
        ("PORT_80_TCP_PORT", "80"),
    ];
    let services = ["DASHBOARD", "MASTER", "SLOTS", "TLS", "LOG", "CHECKPOINTS_KEEP_KILLED"];
    let of_service = |service: &str| links.map(|(suffix, value)| (format!("SQUALL_{service}_{suffix}"), value));
    let variables: Vec<_> = services.into_iter().flat_map(of_service).collect();

    for verb in ["show", "show-worker"] {
        let output = show(verb, &variables);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(output.stdout, show(verb, &[]).stdout);
    }

    let mistake = show("show", &[("SQUALL_DASHBOARD_PORT".to_owned(), "8080")]);
    assert!(String::from_utf8_lossy(&mistake.stderr).contains("SQ6003"), "{mistake:?}");
}

#[test]
fn units_use_existing_commands_and_flags() {
    let mut units = Vec::new();
    files(&deploy(), "service", &mut units);
    // The tests of `--service` run the backup's command.
    units.retain(|path| !path.ends_with("squall-backup.service"));
    assert_eq!(units.len(), 3);
    for path in units {
        let unit = std::fs::read_to_string(&path).unwrap();
        let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/squall ")).unwrap();
        let words: Vec<_> = start.split(' ').collect();
        let [verb, "--config", file] = words[..] else { panic!("{start}") };
        assert!(file.starts_with("/etc/squall/"), "{file}");
        let output = squall(&[verb, "--config", file]);
        let printed = String::from_utf8(output.stderr).unwrap();
        // The command and its flag are valid; only the file is missing.
        assert!(printed.contains(file) && printed.contains("cannot read"), "{printed}");
        assert!(unit.contains("\nExecReload=/bin/kill -HUP $MAINPID\n"), "{}", path.display());
        let slots_outlive = unit.contains("\nKillMode=process\n");
        assert_eq!(slots_outlive, verb != "master", "{}", path.display());
    }
}

#[test]
fn every_deployment_runs_slots_as_another_user() {
    let occurrences =
        |path: &str, text: &str| std::fs::read_to_string(deploy().join(path)).unwrap().matches(text).count();
    assert_eq!(occurrences("systemd/squall-worker.service", "\nEnvironment=SQUALL_SLOTS_RUN_AS=squall-slots\n"), 1);
    (1..=3).for_each(|node| {
        assert_eq!(occurrences(&format!("three-by-three/node-{node}.toml"), "\nrun_as = \"squall-slots\"\n"), 1);
    });
    assert_eq!(occurrences("docker/compose.yaml", "SQUALL_SLOTS_RUN_AS: squall-slots"), 3);
    assert_eq!(occurrences("helm/squall/values.yaml", "\n  slotsRunAs: squall-slots\n"), 1);
    // Only root can start processes as another user.
    for unit in ["squall-worker", "squall-node"] {
        assert_eq!(occurrences(&format!("systemd/{unit}.service"), "\nUser="), 0);
    }
}

#[test]
#[ignore = "needs root"]
fn compose_makes_credentials_once_and_they_run_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let at = |path: &str| dir.path().join(path);
    for volume in ["authority", "master-tls", "worker-tls", "data"] {
        std::fs::create_dir(at(volume)).unwrap();
    }

    let make = || {
        let output =
            shell().arg(deploy().join("docker/credentials.sh")).arg("data").current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        ["data/admin.token", "master-tls/ca.crt", "worker-tls/worker-3.key"].map(|it| std::fs::read(at(it)).unwrap())
    };
    assert_eq!(make(), make());
    assert!(!at("master-tls/ca.key").exists() && !at("worker-tls/ca.key").exists());
    check_credentials(&at("master-tls/master-1"), &at("worker-tls/worker-1"), &at("data"));
}

#[test]
fn the_example_issues_a_certificate_for_each_daemon() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(deploy().join("three-by-three/certs.sh"))
        .arg(dir.path().join("certs"))
        .env("SQUALL", env!("CARGO_BIN_EXE_squall"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for name in ["master-1", "master-3", "worker-1", "worker-3", "operator"] {
        assert!(
            dir.path().join(format!("certs/{name}.crt")).exists()
                && dir.path().join(format!("certs/{name}.key")).exists()
        );
    }
}

#[test]
fn the_example_runs_on_a_single_machine_and_stops_on_request() {
    let dir = tempfile::tempdir().unwrap();
    // Derive addresses from the process id, so that concurrent runs do not collide.
    let id = std::process::id();
    let mut here = Command::new(deploy().join("three-by-three/here.sh"));
    here.arg(dir.path().join("all")).env("SQUALL", env!("CARGO_BIN_EXE_squall"));
    here.env("NET", format!("127.{}.{}", 1 + (id >> 8) % 250, id % 256)).stdout(Stdio::piped());
    let mut here = here.spawn().unwrap();
    let mut printed = BufReader::new(here.stdout.take().unwrap()).lines().map(Result::unwrap);
    let exports = printed.next().unwrap();
    let client = exports.strip_prefix("export ").unwrap().split(' ').map(|it| it.split_once('=').unwrap());
    let client: Vec<_> = client.collect();
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    loop {
        let mut status = Command::new(env!("CARGO_BIN_EXE_squall"));
        let output = status.args(["status", "--check"]).envs(client.clone()).output().unwrap();
        let status = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() && ["masters    3 of 3", "workers    3 of 3"].iter().all(|it| status.contains(it)) {
            break;
        }
        assert!(std::time::Instant::now() < deadline, "{status}{}", String::from_utf8_lossy(&output.stderr));
    }
    let nobody = client.iter().copied().filter(|(name, _)| !["SQUALL_CERT", "SQUALL_KEY"].contains(name));
    let refused = Command::new(env!("CARGO_BIN_EXE_squall")).arg("list").envs(nobody).output().unwrap();
    assert!(Command::new("kill").arg(here.id().to_string()).status().unwrap().success());
    assert_eq!(here.wait().unwrap().code(), Some(0));
    assert_eq!(refused.status.code(), Some(5), "who shows no certificate isn't let in");
}

/// Runs a shell command under the script that supervises the image's worker.
fn kept(line: &str, folder: &Path) -> Command {
    let mut keep = Command::new("sh");
    keep.arg(deploy().join("docker/keep.sh")).args(["sh", "-c", line, "squall", "worker"]).current_dir(folder);
    keep
}

#[test]
fn the_image_restarts_a_killed_worker_but_not_one_that_exits() {
    let dir = tempfile::tempdir().unwrap();
    let killed_once = "if [ -e once ]; then exit 7; fi; touch once; kill -KILL $$";
    let output = kept(killed_once, dir.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("killed by signal 9"), "{output:?}");
    assert_eq!(kept("exit 2", dir.path()).status().unwrap().code(), Some(2));
}

#[test]
fn the_image_forwards_a_stop_and_waits_for_the_worker() {
    let dir = tempfile::tempdir().unwrap();
    let leaves = "trap 'echo leaving; sleep 0.2; echo left; exit 0' TERM; echo up; while :; do sleep 0.02; done";
    let mut keep = kept(leaves, dir.path()).stdout(Stdio::piped()).spawn().unwrap();
    let mut printed = BufReader::new(keep.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(printed.next().unwrap(), "up");
    assert!(Command::new("kill").arg(keep.id().to_string()).status().unwrap().success());
    assert_eq!(printed.collect::<Vec<_>>(), ["leaving", "left"]);
    assert_eq!(keep.wait().unwrap().code(), Some(0));
}

#[test]
fn in_the_image_sighup_reaches_the_worker_and_does_not_stop_it() {
    let dir = tempfile::tempdir().unwrap();
    let killed_after_reload = "if [ -e once ]; then exit 7; fi; touch once; \
                               trap 'echo reloaded; kill -KILL $$' HUP; echo up; while :; do sleep 0.02; done";
    let mut keep = kept(killed_after_reload, dir.path()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(keep.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "up");
    assert!(Command::new("kill").args(["-HUP", &keep.id().to_string()]).status().unwrap().success());
    assert_eq!(lines.next().unwrap(), "reloaded");
    assert_eq!(keep.wait().unwrap().code(), Some(7), "a later crash is still followed by a restart");
}
