//! Descriptions of pipeline files, and their reconstruction in a slot.

use std::path::Path;

use squall_pipeline::{Attachment, Deployment, InvalidFile, Worker, rebuild};
use squall_types::topology::{Grouping, Topology};

use crate::{valid, with_query};

fn worker(host: &str, tag: &str) -> Worker {
    Worker { host: host.to_owned(), cores: 3, tags: vec![tag.to_owned()] }
}

fn deploy(text: &str, params: &[(&str, &str)], workers: &[Worker]) -> Result<Deployment, InvalidFile> {
    valid(text, params).deploy(workers, Path::new("/data"), 7)
}

fn topology(deployment: &Deployment) -> Topology {
    serde_json::from_value(deployment.description.clone()).unwrap()
}

#[test]
fn a_slot_rebuilds_the_submitted_topology() {
    let sql = "SELECT k, window_start, count(*) AS c FROM TUMBLE(s, at, INTERVAL '1 minute') \
               WHERE k <> $skip GROUP BY k, window_start";
    let text = with_query(sql, "[params]\nskip = ''\nname = 1").replace("in.jsonl", "${name}");
    let deployment = deploy(&text, &[("skip", "${x}'\""), ("name", "2")], &[worker("a", "x")]).unwrap();
    let mut submitted = topology(&deployment);
    assert!(submitted.config["squall.pipeline"]["file"].as_str().unwrap().contains("path = \"/data/2\""));
    let rebuilt = rebuild(&submitted.config).unwrap().unwrap();
    submitted.config.remove("squall.pipeline");
    let outline = submitted.config.remove("squall.outline").unwrap();
    assert_eq!((&outline[1]["type"], &outline[1]["columns"][2]["type"]), (&"sql".into(), &"int".into()), "{outline}");
    submitted.config.remove(squall::GUARANTEES_SETTING);
    submitted.config.remove("squall.plan").unwrap();
    for component in &mut submitted.components {
        let is_single = component.config.remove("squall.single_task").is_some();
        assert_eq!(is_single, ["s", "out"].contains(&component.id.as_str()));
    }
    assert_eq!(rebuilt.topology(), &submitted);
    let bolt = submitted.components.iter().find(|it| it.id.as_str() == "q").unwrap();
    assert_eq!((submitted.components[0].parallelism, bolt.parallelism, bolt.tasks), (1, 3, 12));
    assert!(rebuild(&submitted.config).is_none());
}

#[test]
fn only_stateful_bolts_use_all_cores_of_a_large_cluster() {
    let workers: Vec<_> = (0..100).map(|number| worker(&format!("host{number}"), "x")).collect();
    let sizes = |top: &str, sql: &str| {
        let text =
            format!("{top}\n{}", with_query(sql, "")).replace("type = \"file\"", "type = \"file\"\nshared = true");
        let topology = topology(&deploy(&text, &[], &workers).unwrap());
        let bolt = topology.components.iter().find(|it| it.id.as_str() == "q").unwrap();
        (bolt.parallelism, bolt.tasks, topology.key_groups)
    };

    let keyed = "SELECT k, count(*) AS c FROM s GROUP BY k";
    assert_eq!(sizes("", keyed), (128, 512, 1_024));
    assert_eq!(sizes("key_groups = 32", keyed), (32, 32, 32));
    assert_eq!(sizes("key_groups = 4096\nparallelism = 300", keyed), (300, 1_024, 4_096));
    assert!(sizes("", "SELECT n FROM s").0 <= 16);
}

#[test]
fn the_isolation_limit_reaches_the_description() {
    let limit = |section| topology(&deploy(&with_query("SELECT n FROM s", section), &[], &[]).unwrap()).isolated;

    assert_eq!(limit(""), None);
    assert_eq!(limit("[deploy]\nstop_when_isolated = '5s'").map(|it| it.as_secs()), Some(5));
    assert_eq!(limit("[deploy]\nstop_when_isolated = '1ms'").map(|it| it.as_secs()), Some(2));
}

#[test]
fn checkpoint_settings_reach_the_description_and_the_slot() {
    let section = "[params]\nevery = '1s'\n[checkpoints]\ninterval = '${every}'\n[checkpoints.s3]\nurl = 's3://b/p'\n\
                   access_key_id = { env = 'ID' }\nsecret_access_key = { file = 'key' }";
    let submitted = topology(&deploy(&with_query("SELECT n FROM s", section), &[("every", "5s")], &[]).unwrap());
    let checkpoints = submitted.checkpoints.as_ref().unwrap();
    assert_eq!(checkpoints.interval.as_secs(), 5);
    assert!(serde_json::json!(checkpoints.store).to_string().contains("/data/key"));
    assert_eq!(rebuild(&submitted.config).unwrap().unwrap().topology().checkpoints, submitted.checkpoints);
    assert_eq!(topology(&deploy(&with_query("SELECT n FROM s", ""), &[], &[]).unwrap()).checkpoints, None);
}

#[test]
fn a_sink_without_a_key_keeps_each_senders_order() {
    let text = with_query("SELECT n FROM s", "[sink.files]\ntype = 'file'\ninput = 'q'\npath = 'out/'");
    let topology = topology(&deploy(&text.replace("in.jsonl", "in/*.jsonl"), &[], &[worker("a", "x")]).unwrap());
    let shapes: Vec<_> =
        topology.components.iter().skip(1).map(|it| (it.tasks, it.inputs[0].grouping.name())).collect();
    assert_eq!(shapes, [(3, "local-or-shuffle"), (1, "global"), (3, "custom")]);
}

#[test]
fn literal_secrets_travel_only_in_an_attachment() {
    let sink = "# hunter2\n[params]\npw = 'hunter2'\n[sink.db]\ntype = 'postgres'\ninput = 'q'\ntable = 't'\n\
                key = ['k']\nurl = 'postgres://me:${pw}@localhost/db'";
    let deployment = deploy(&with_query("SELECT k FROM s", sink), &[("pw", "hunter3")], &[]).unwrap();
    assert!(!deployment.description.to_string().contains("hunter"), "{}", deployment.description);
    let local = valid(&with_query("SELECT k FROM s", sink), &[]).local(1, false).unwrap();
    let settings = serde_json::json!(local.topology().config).to_string();
    assert!(settings.contains("SELECT k FROM s") && !settings.contains("hunter"), "{settings}");
    let [(_, Attachment::Secret(secrets))] = deployment.attachments.as_slice() else { panic!("no attachment") };
    assert!(String::from_utf8_lossy(secrets).contains("me:hunter3@"));
    let sink = topology(&deployment).components.into_iter().find(|it| it.id.as_str() == "db").unwrap();
    assert!(matches!(&sink.inputs[0].grouping, Grouping::Fields(key) if key.iter().eq(["k"])));
}

#[test]
fn the_values_in_a_shell_command_travel_only_in_an_attachment() {
    let bolt = "[bolt.store]\ntype = 'shell'\ninput = 'q'\nfields = { k = 'text' }\n\
                command = ['store', 'hunter1', '--password', 'hunter2', '-phunter3', '--key=hunter4', '-v', '007']\n\
                [sink.stored]\ntype = 'stdout'\ninput = 'store'";
    let text = with_query("SELECT k FROM s", bolt);
    let deployment = deploy(&text, &[], &[]).unwrap();
    let local = serde_json::json!(valid(&text, &[]).local(1, false).unwrap().topology().config);
    for shown in [deployment.description.to_string(), local.to_string()] {
        assert!(shown.contains("--password") && !shown.contains("hunter"), "{shown}");
    }
    let [(_, Attachment::Secret(secrets))] = deployment.attachments.as_slice() else { panic!("no attachment") };
    let secrets = String::from_utf8_lossy(secrets);
    assert!(secrets.matches("hunter").count() == 4 && secrets.contains("\"007\""), "{secrets}");
}

#[test]
fn a_local_path_on_several_machines_must_be_shared_or_pinned() {
    let text = with_query("SELECT n FROM s", "");
    let workers = [worker("a", "left"), worker("a", "left"), worker("b", "right")];
    assert!(deploy(&text, &[], &workers[..2]).is_ok());
    assert!(deploy(&text, &[], &workers).err().unwrap().to_string().contains("any of 2 machines"));
    assert!(deploy(&text.replace("path =", "shared = true\npath ="), &[], &workers).is_ok());
    let pinned = deploy(&text.replace("path =", "tag = 'left'\npath ="), &[], &workers).unwrap();
    assert_eq!(topology(&pinned).components[0].tags, ["left"]);
    let piped = text.replace("\"file\"\npath = \"in.jsonl\"", "\"stdin\"");
    assert!(deploy(&piped, &[], &[]).err().unwrap().to_string().contains("no standard input"));
}

#[test]
fn a_table_file_is_attached_unless_it_is_refreshed() {
    let table = "[table.names]\ntype = 'file'\npath = 'my names.csv.gz'\nfields = { k = 'text', name = 'text' }\n";
    let text = with_query("SELECT name FROM s JOIN names ON s.k = names.k", table);
    let (text, workers) = (text.replace("path = \"", "shared = true\npath = \""), [worker("a", "x"), worker("b", "y")]);
    let deployment = deploy(&text, &[], &workers).unwrap();
    let [(name, Attachment::File(path))] = deployment.attachments.as_slice() else { panic!("no attachment") };
    assert_eq!((name.as_str(), path.as_path()), ("table-names.csv.gz", Path::new("/data/my names.csv.gz")));
    assert!(deploy(&(text + "refresh = '1m'"), &[], &workers).is_err());
}

#[test]
fn a_schema_is_attached_with_its_imports() {
    let (local, slot) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::create_dir(local.path().join("shop")).unwrap();
    for (name, text) in [
        ("cents", "message Cents { int32 n = 1; }"),
        ("money", "import 'shop/cents.proto'; message Money { Cents cents = 1; }"),
        ("bill", "import 'shop/money.proto'; import 'google/type/date.proto'; message Bill { Money cost = 1; }"),
    ] {
        std::fs::write(local.path().join(format!("shop/{name}.proto")), format!("syntax = 'proto3'; {text}")).unwrap();
    }
    let file = |schema: &Path| {
        let options = format!("brokers = 'b:1'\nformat = 'protobuf'\nschema_file = '{}'", schema.display());
        format!(
            "name = 't'\n[spout.s]\ntype = 'kafka'\ntopic = 'a'\nfields = {{ cost = 'json' }}\n{options}\n\
             [sink.out]\ntype = 'kafka'\ninput = 's'\ntopic = 'b'\n{options}\n"
        )
    };
    let deployment = deploy(&file(&local.path().join("shop/bill.proto")), &[], &[]).unwrap();
    assert!(!deployment.description.to_string().contains("bill.proto"));
    assert_eq!(deployment.attachments.len(), 4);
    for (name, attachment) in deployment.attachments {
        let contents = match attachment {
            Attachment::File(path) => std::fs::read(path).unwrap(),
            Attachment::Generated(contents) | Attachment::Secret(contents) => contents,
        };
        std::fs::write(slot.path().join(name), contents).unwrap();
    }
    drop(local);
    for name in ["schema-s.proto", "schema-out.proto"] {
        valid(&file(&slot.path().join(name)), &[]);
    }
}

#[test]
fn a_folder_is_one_attachment_and_python_gets_the_files_settings() {
    let local = tempfile::tempdir().unwrap();
    std::fs::create_dir(local.path().join("pricing")).unwrap();
    for name in (0..100).map(|n| format!("pricing/m{n}.py")).chain(["job.py".to_owned()]) {
        std::fs::write(local.path().join(name), "").unwrap();
    }
    let file = |folder: &Path, shell_folder: &str| {
        format!(
            "name = 't'\nparallelism = 4\n[spout.s]\ntype = 'file'\npath = 'in.jsonl'\nfields = {{ n = 'int' }}\n\
             [bolt.p]\ntype = 'python'\ninput = 's'\nscript = '{0}/job.py'\nfunction = 'f'\nfiles = ['pricing']\n\
             on_error = 'reject'\nfields = {{ n = 'int' }}\n\
             [bolt.x]\ntype = 'shell'\ninput = 'p'\ncommand = ['bolt']\nfiles = ['{0}/{shell_folder}']\n\
             fields = {{ n = 'int' }}\n[sink.out]\ntype = 'stdout'\ninput = 'x'\n",
            folder.display()
        )
    };

    let deployment = deploy(&file(local.path(), "pricing"), &[], &[]).unwrap();
    let submitted = topology(&deployment);
    let policy = &submitted.components.iter().find(|it| it.id.as_str() == "p").unwrap().config["squall.python"];
    assert_eq!((&policy["processes"], &policy["has_explicit_on_error"]), (&4.into(), &true.into()));
    let [(_, Attachment::File(script)), (name, Attachment::Generated(archive))] = &deployment.attachments[..] else {
        panic!("expected the script and an archive");
    };

    let slot = tempfile::tempdir().unwrap();
    std::fs::copy(script, slot.path().join("job.py")).unwrap();
    std::fs::write(slot.path().join(name), archive).unwrap();
    valid(&file(slot.path(), name), &[]);
}

#[test]
fn a_slow_component_with_its_own_parallelism_gets_a_shuffle() {
    let shell = "[bolt.slow]\ntype = 'shell'\ncommand = ['bolt']\nfields = { n = 'int' }";
    let http = "[sink.slow]\ntype = 'http'\nurl = 'http://localhost/rows'";
    let stdout = "[sink.out]\ntype = 'stdout'\ninput = 'slow'";
    let is_spread = |source: &str, between: &str, slow: &str, options: &str| {
        let text = format!(
            "name = 't'\n[source.s]\ntype = 'kafka'\nbrokers = 'localhost:9092'\ntopic = 't'\nfields = {{ n = 'int' }}\n{source}\n\
             [bolt.b]\n{between}\n{slow}\ninput = 'b'\n{options}\n{}\n",
            if slow == shell { stdout } else { "" }
        );
        let submitted = topology(&deploy(&text, &[], &[worker("a", "x")]).unwrap());
        submitted.components.iter().find(|it| it.id.as_str() == "slow").unwrap().inputs[0].grouping == Grouping::Shuffle
    };

    let filter = "sql = 'SELECT n FROM s WHERE n > 1'";
    for slow in [shell, http] {
        assert!(is_spread("", filter, slow, "parallelism = 4"), "{slow}");
        assert!(is_spread("parallelism = 2", filter, slow, "parallelism = 4"), "{slow}");
        assert!(!is_spread("", filter, slow, ""), "{slow}");
        assert!(!is_spread("parallelism = 4", filter, slow, "parallelism = 4"), "{slow}");
        assert!(!is_spread("", "type = 'alert'\ninput = 's'\nwhen = 'n > 1'", slow, "parallelism = 4"), "{slow}");
    }
}
