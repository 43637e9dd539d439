//! Tests the manifests that Helm renders from the chart.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use squall_test_servers::{helm_template, wait_for};
use squall_tests::Daemon;

use crate::deploy::{check_credentials, shell};

fn chart() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/helm/squall")
}

fn render(values: &[&str]) -> Result<String, String> {
    helm_template(&chart(), values)
}

/// Returns the manifest of this kind for a role.
fn manifest<'a>(rendered: &'a str, kind: &str, role: &str) -> &'a str {
    let head = format!("\nkind: {kind}\nmetadata:\n  name: test-squall-{role}\n");
    rendered.split("\n---").find(|it| it.contains(&head)).unwrap_or_else(|| panic!("no {head} in {rendered}"))
}

/// Returns the values of all entries with this key.
fn values<'a>(manifest: &'a str, key: &str) -> Vec<&'a str> {
    let value = |line: &'a str| line.trim_start_matches([' ', '-']).strip_prefix(key)?.strip_prefix(": ");
    manifest.lines().filter_map(value).collect()
}

/// Returns the shell script of a manifest's first command. Kubernetes turns each `$$` in it into `$`.
fn script(manifest: &str) -> String {
    let command = values(manifest, "command")[0].strip_prefix("[sh, -c, ").unwrap();
    serde_json::from_str::<String>(command.rsplit_once(", ").unwrap().0).unwrap().replace("$$", "$")
}

#[test]
fn by_default_the_pods_make_credentials_that_run_a_cluster() {
    let rendered = render(&[]).unwrap();
    assert!(!rendered.to_lowercase().contains("insecure"), "{rendered}");

    let dir = tempfile::tempdir().unwrap();
    let [authority, tls, data] = ["authority", "tls", "data"].map(|name| dir.path().join(name));
    for folder in [&authority, &tls, &data] {
        fs::create_dir(folder).unwrap();
    }
    for file in ["ca.crt", "ca.key"] {
        let encoded = values(manifest(&rendered, "Secret", "authority"), file)[0];
        fs::write(authority.join(file), BASE64_STANDARD.decode(encoded).unwrap()).unwrap();
    }

    // The second start of the master must keep its token.
    let mut tokens = Vec::new();
    for role in ["master", "worker", "master"] {
        let pods = manifest(&rendered, "StatefulSet", role);
        let daemon = pods.split_once("      containers:").unwrap().1.split_once("      volumes:").unwrap().0;
        assert!(!daemon.contains("authority"), "{daemon}");

        let args = values(pods, "args")[0].replace("$(POD_NAME)", &format!("{role}-0"));
        let mut args: Vec<String> = serde_json::from_str(&args).unwrap();
        assert!(args[2].split(',').any(|host| host == format!("{role}-0.test-squall-{role}")), "{args:?}");
        if role == "worker" {
            // The pod's name does not resolve here.
            args[2] += ",127.0.0.1";
        }

        let mut init = shell();
        init.args(["-c", &script(pods), "credentials"]).args(&args[..3]).args([&authority, &tls, &data]);
        let output = init.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        tokens.push(fs::read_to_string(data.join("admin.token")).unwrap());
    }

    assert_eq!(tokens[0], tokens[2]);
    assert!(!tls.join("ca.key").exists());
    assert_eq!(tls.join("worker-0.key").metadata().unwrap().permissions().mode() & 0o077, 0);
    check_credentials(&tls.join("master-0"), &tls.join("worker-0"), &data);
}

#[test]
fn plain_text_must_be_asked_for() {
    let rendered = render(&["insecure=true"]).unwrap();
    assert!(!rendered.contains("authority"), "{rendered}");
    assert!(render(&["insecure=true", "tls.secretName=all"]).unwrap_err().contains("turns TLS off"));

    for (role, verb) in [("master", "show"), ("worker", "show-worker")] {
        let mut show = Command::new(env!("CARGO_BIN_EXE_squall"));
        show.env_clear()
            .args(["config", verb, "--effective", "--config"])
            .arg(chart().join(format!("files/{role}.toml")));

        let pods = manifest(&rendered, "StatefulSet", role);
        for name in ["SQUALL_INSECURE", "SQUALL_TLS_CA", "SQUALL_TLS_CERT", "SQUALL_TLS_KEY"] {
            show.env(
                name,
                values(pods.split_once(&format!("name: {name}\n")).unwrap().1, "value")[0].trim_matches('"'),
            );
        }
        let output = show.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(!String::from_utf8_lossy(&output.stdout).contains("/etc/squall/tls"), "{output:?}");
    }
}

#[test]
fn each_role_gets_only_its_own_keys() {
    let shared = render(&["tls.secretName=all", "masters.replicas=1", "workers.replicas=2"]).unwrap();
    let separate = render(&["tls.masterSecretName=of-master", "tls.workerSecretName=of-worker"]).unwrap();
    for (role, replicas) in [("master", 1), ("worker", 2)] {
        let files = (0..replicas).flat_map(|pod| ["crt", "key"].map(|it| format!("test-squall-{role}-{pod}.{it}")));
        let files: Vec<_> = ["ca.crt".to_owned()].into_iter().chain(files).collect();
        let pods = manifest(&shared, "StatefulSet", role);
        assert_eq!(values(pods, "secretName"), ["all"]);
        assert_eq!(values(pods, "key"), files, "{pods}");
        let pods = manifest(&separate, "StatefulSet", role);
        assert_eq!(values(pods, "secretName"), [format!("of-{role}")]);
        assert_eq!(values(pods, "automountServiceAccountToken"), ["false"]);
        // Kubernetes does not update a file that is mounted with `subPath`, so a renewal would never arrive.
        assert!(pods.contains("- { name: tls, mountPath: /etc/squall/tls, readOnly: true }\n"), "{pods}");
    }
    assert!(render(&["tls.masterSecretName=one"]).unwrap_err().contains("both roles need a secret"));
    let same = render(&["tls.masterSecretName=one", "tls.workerSecretName=one"]);
    assert!(same.unwrap_err().contains("must not contain the other role's keys"));
    assert!(render(&["tls.secretName=one", "tls.workerSecretName=one"]).is_err());
}

#[test]
fn readiness_probes_do_not_block_bootstrap_and_each_role_has_a_disruption_budget() {
    for (settings, scheme) in [(&[][..], "HTTPS"), (&["insecure=true"], "HTTP"), (&["tls.secretName=all"], "HTTPS")] {
        let rendered = render(settings).unwrap();
        for role in ["master", "worker"] {
            let pods = manifest(&rendered, "StatefulSet", role);
            let probe = pods.split_once("readinessProbe:").unwrap().1;
            assert_eq!(values(probe, "httpGet"), [format!("{{ path: /readyz, port: http, scheme: {scheme} }}")]);
            // Masters become ready only once they have found each other.
            assert_eq!(values(pods, "podManagementPolicy"), ["Parallel"]);
            assert_eq!(values(manifest(&rendered, "Service", role), "publishNotReadyAddresses"), ["true"]);
            let budget = manifest(&rendered, "PodDisruptionBudget", role);
            assert_eq!(values(budget, "maxUnavailable"), ["1"]);
            assert_eq!(values(budget, "app.kubernetes.io/component"), [role]);
        }
    }
}

#[test]
fn the_dashboard_accepts_the_names_of_the_service() {
    let rendered = render(&["masters.dashboardHosts={squall.example}"]).unwrap();
    let rest = manifest(&rendered, "StatefulSet", "master").split_once("SQUALL_DASHBOARD_HOSTS").unwrap().1;
    let hosts = values(rest, "value")[0];
    assert!(hosts.starts_with("\"squall.example,test-squall-master,test-squall-master."), "{hosts}");
    assert!(!manifest(&rendered, "StatefulSet", "worker").contains("SQUALL_DASHBOARD_HOSTS"));
}

#[test]
fn each_role_restarts_when_its_own_configuration_changes() {
    let rendered = render(&[]).unwrap();
    let [master, worker] =
        ["master", "worker"].map(|it| values(manifest(&rendered, "StatefulSet", it), "checksum/config"));
    assert!(master.len() == 1 && worker.len() == 1 && master != worker, "{master:?} {worker:?}");
    assert!(!rendered.contains("HorizontalPodAutoscaler"));
}

#[test]
fn the_autoscaler_owns_the_number_of_workers() {
    let on = ["workers.autoscaling.enabled=true", "workers.autoscaling.maxReplicas=4"];
    let rendered =
        render(&[&on[..], &["tls.secretName=all", "workers.resources.requests.cpu=1500m"]].concat()).unwrap();
    let autoscaler = manifest(&rendered, "HorizontalPodAutoscaler", "worker");
    assert!(values(autoscaler, "name").contains(&"squall_master_workers_wanted"), "{autoscaler}");
    let pods = manifest(&rendered, "StatefulSet", "worker");
    assert_eq!(values(pods, "replicas"), [""; 0]);
    assert_eq!(values(pods.split_once("SQUALL_CAPACITY_CPU_PERCENT").unwrap().1, "value")[0], "\"150\"");
    assert!(values(pods, "key").contains(&"test-squall-worker-3.key"), "{pods}");
    let inverted = render(&[&on[..], &["workers.autoscaling.minReplicas=5"]].concat());
    assert!(inverted.unwrap_err().contains("minReplicas <= maxReplicas"));
}

#[test]
fn pod_values_reach_only_their_own_role() {
    let rendered = render(&[
        "workers.env[0].name=TZ,workers.env[0].value=UTC",
        "workers.envFrom[0].secretRef.name=variables",
        "workers.secrets={plant.db}",
        "workers.nodeSelector.pool=streams",
        "workers.tolerations[0].key=spot",
    ])
    .unwrap();
    let expected = [
        "- name: TZ",
        r#"envFrom: [{"secretRef":{"name":"variables"}}]"#,
        "SQUALL_SECRETS_FOLDERS",
        r#"mountPath: "/etc/squall/secrets/plant.db""#,
        r#"secretName: "plant.db""#,
        r#"nodeSelector: {"pool":"streams"}"#,
        r#"tolerations: [{"key":"spot"}]"#,
    ];

    for text in expected {
        let found = ["master", "worker"].map(|role| manifest(&rendered, "StatefulSet", role).contains(text));
        assert_eq!(found, [false, true], "{text} in {rendered}");
    }
}

#[test]
fn every_pod_gets_the_pull_secrets_and_no_service_variables() {
    let rendered = render(&["imagePullSecrets[0].name=registry", "ingest.ports.readings=8080"]).unwrap();

    assert_eq!(values(&rendered, "imagePullSecrets"), [r#"[{"name":"registry"}]"#; 3]);
    assert_eq!(values(&rendered, "enableServiceLinks"), ["false"; 3]);
}

#[test]
fn daemons_use_a_new_or_an_existing_service_account() {
    let new = render(&["serviceAccount.create=true"]).unwrap();
    assert_eq!(values(&new, "serviceAccountName"), ["\"test-squall\""; 2]);
    assert!(values(&new, "kind").contains(&"ServiceAccount"));

    let existing = render(&["serviceAccount.name=streams"]).unwrap();
    assert_eq!(values(&existing, "serviceAccountName"), ["\"streams\""; 2]);
    assert!(!values(&existing, "kind").contains(&"ServiceAccount"));
}

#[test]
fn an_aws_role_reaches_only_slots_with_a_token_that_they_can_read() {
    assert!(!render(&["tls.secretName=all"]).unwrap().contains("aws"));
    assert!(render(&["workers.awsRoleArn=streams"]).unwrap_err().contains("awsRoleArn"));

    let rendered =
        render(&["tls.secretName=all", "workers.awsRoleArn=arn:aws:iam::111122223333:role/streams"]).unwrap();
    assert!(!manifest(&rendered, "StatefulSet", "master").contains("aws"));
    let pods = manifest(&rendered, "StatefulSet", "worker");
    let variable = |name: &str| values(pods.split_once(&format!("name: {name}\n")).unwrap().1, "value")[0];
    assert_eq!(variable("AWS_ROLE_ARN"), "\"arn:aws:iam::111122223333:role/streams\"");
    assert!(variable("SQUALL_SLOTS_ENVIRONMENT").starts_with("AWS_ROLE_ARN,AWS_WEB_IDENTITY_TOKEN_FILE,"));
    assert!(values(pods, "args")[1].contains(&format!(", {}, ", variable("AWS_WEB_IDENTITY_TOKEN_FILE"))), "{pods}");

    let script = script(pods);
    let dir = tempfile::tempdir().unwrap();
    let [token, copy] = ["token", "copy"].map(|name| dir.path().join(name));
    fs::write(&token, "").unwrap();
    fs::set_permissions(&token, fs::Permissions::from_mode(0o640)).unwrap();

    let mut command = Command::new("sh");
    command.args(["-c", &script, "share-token"]).args([&token, &copy]).arg("0.05");
    let _sidecar = Daemon::start(&mut command, &dir.path().join("log")).unwrap();
    for value in ["first", "renewed"] {
        fs::write(&token, value).unwrap();
        wait_for(value, || fs::read_to_string(&copy).ok().filter(|text| text == value).ok_or("it is not copied"));
        assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, 0o644);
    }
}

#[test]
fn a_worker_pod_is_not_killed_before_its_drain_timeout() {
    for (settings, grace) in [(&[][..], "150"), (&["workers.drainTimeoutSeconds=600"], "630")] {
        let rendered = render(settings).unwrap();
        let workers = manifest(&rendered, "StatefulSet", "worker");

        assert_eq!(values(workers, "terminationGracePeriodSeconds"), [grace]);
        assert_eq!(workers.contains("value: \"600s\""), !settings.is_empty());
    }
}

#[test]
fn each_ingest_port_is_forwarded_to_the_workers() {
    assert!(!render(&[]).unwrap().contains("test-squall-ingest"));

    let rendered = render(&["ingest.ports.a=8080,ingest.ports.b=8081", "ingest.clusterDomain=example"]).unwrap();
    assert_eq!(values(manifest(&rendered, "Service", "ingest"), "port"), ["8080", "8081"]);
    let config = manifest(&rendered, "ConfigMap", "ingest");
    assert!(config.contains(".svc.example:8080 ") && config.contains(".svc.example:8081 "), "{config}");
    assert!(config.contains("port 7501 linger ssl"), "{config}");
    assert_eq!(values(manifest(&rendered, "StatefulSet", "worker"), "initialDelaySeconds"), ["35"]);

    for (setting, advice) in [
        ("ingest.ports.a=80", "its own port"),
        ("ingest.ports.a=7500", "its own port"),
        ("ingest.ports.a=8080,ingest.ports.b=8080", "its own port"),
        ("ingest.ports.a_b=8080", "invalid name"),
        ("ingest.ports={8080}", "object"),
    ] {
        assert!(render(&[setting]).unwrap_err().contains(advice), "{setting}");
    }
}

#[test]
fn unknown_and_invalid_values_are_refused() {
    for (setting, key) in [
        ("tls.enabled=true", "enabled"),
        ("worker.replicas=5", "worker"),
        ("masters.replicas=0", "replicas"),
        ("workers.storage=20", "storage"),
        ("workers.secrets=plant-db", "secrets"),
    ] {
        let error = render(&[setting]).unwrap_err();
        assert!(error.contains("schema") && error.contains(key), "{setting}: {error}");
    }
}
