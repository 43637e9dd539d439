//! `squall checkpoints`, `squall savepoint` and `--from`, with all three stores.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use squall::store::Swap;
use squall::{S3Store, Secret};
use squall_test_servers::{S3, wait_for};
use squall_tests::whole::Whole;
use tempfile::TempDir;

const SQUALL: &str = env!("CARGO_BIN_EXE_squall");

/// A pipeline that writes each number once. It repeats a number only if its state was lost.
const UNIQUE: &str = r#"name = "unique"
parallelism = 1
[params]
output = "first.jsonl"
follow = false
tasks = 2
[checkpoints]
interval = "200ms"
[spout.numbers]
type = "file"
path = "in.jsonl"
follow = "${follow}"
fields = { n = "int" }
[bolt.seen]
type = "dedupe"
input = "numbers"
tasks = "${tasks}"
key = ["n"]
within = "24h"
[sink.out]
type = "file"
input = "seen"
path = "${output}"
"#;

/// A working directory with `unique.toml`, and the flags that reach a cluster.
struct Project {
    folder: TempDir,
    connect: String,
}

impl Project {
    fn new(connect: String) -> Self {
        let project = Self { folder: tempfile::tempdir().unwrap(), connect };
        project.append("unique.toml", UNIQUE);
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn append(&self, name: &str, text: &str) {
        let mut file = std::fs::File::options().create(true).append(true).open(self.path(name)).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    fn feed(&self, numbers: Range<i64>) {
        self.append("in.jsonl", &numbers.map(|n| format!("{{\"n\":{n}}}\n")).collect::<String>());
    }

    /// Runs a command that must exit with `code`, and returns its stdout and stderr.
    fn run(&self, line: &str, code: i32) -> String {
        let mut command = Command::new(SQUALL);
        command.env_clear().env("HOME", "/nowhere").current_dir(self.folder.path()).stdin(Stdio::null());
        command.env("AWS_ACCESS_KEY_ID", S3::ACCESS_KEY_ID).env("AWS_SECRET_ACCESS_KEY", S3::SECRET_ACCESS_KEY);
        let output = command.args(self.connect.split_whitespace()).args(line.split(' ')).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "squall {line}: {text}");
        text
    }

    fn refused(&self, line: &str, expected: &str) {
        let text = self.run(line, 1);
        assert!(text.contains(expected), "squall {line}: {text}");
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("-o json {line}"), 0)).unwrap()
    }

    /// Waits until `output` has the last of `numbers`, and asserts that it has exactly those.
    fn assert_writes(&self, output: &str, numbers: Range<i64>) {
        let mut written = wait_for(output, || {
            let text = std::fs::read_to_string(self.path(output)).unwrap_or_default();
            let rows = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()?["n"].as_i64());
            let written: Vec<_> = rows.collect();
            let distinct: BTreeSet<_> = written.iter().collect();
            let is_complete = numbers.clone().all(|n| distinct.contains(&n));
            if is_complete { Ok(written) } else { Err(format!("{} rows", written.len())) }
        });
        written.sort_unstable();
        assert!(written.iter().copied().eq(numbers), "{output} has {} rows from {}", written.len(), written[0]);
    }
}

#[test]
fn the_state_of_a_group_has_its_accumulators_and_its_result() {
    let project = Project::new(String::new());
    let write = |calls: &str| {
        let file = format!(
            "name = 'sums'\n\
             spout.s = {{ type = 'file', path = 'in.jsonl', fields = {{ k = 'text', n = 'int', x = 'float', d = 'decimal' }} }}\n\
             bolt.q.sql = 'SELECT k AS shop, {calls} FROM s GROUP BY k'\n\
             sink.out = {{ type = 'stdout', input = 'q' }}\n"
        );
        std::fs::write(project.path("sums.toml"), file).unwrap();
        project.run("run sums.toml --state state --from-now-on", 0);
        project.json("state --state state q --for-key a")["tables"][0]["entries"][0].clone()
    };
    project.append("in.jsonl", "{\"k\":\"a\",\"n\":1,\"x\":0.5,\"d\":1}\n{\"k\":\"a\",\"n\":4,\"x\":2.5,\"d\":2}\n");

    let calls = "count(*) AS orders, sum(n) + 1 AS more, avg(x) AS mean, sum(d) AS price, regr_count(n, x) AS pairs";
    let entry = write(calls);
    let accumulators = entry["accumulators"].as_array().unwrap();
    assert_eq!(accumulators[0], json!({ "Count": 2 }));
    assert_eq!(accumulators[1], json!({ "IntSum": { "sum": 5, "count": 2 } }));
    assert_eq!(accumulators[2], json!({ "FloatSum": { "sum": 3.0, "count": 2 } }));
    assert_eq!(accumulators[3]["DecimalSum"]["count"], 2);

    let price = &accumulators[3]["DecimalSum"]["sum"];
    let mut result = json!({ "shop": "a", "orders": 2, "sum(n)": 5, "mean": 1.5, "price": price, "pairs": 2 });
    assert_eq!(entry["result"], result);
    let keys = Vec::from_iter(entry.as_object().unwrap().keys().map(String::as_str));
    for key in ["calls", "checksum", "expires", "has_removals", "rows"] {
        assert!(keys.contains(&key), "{entry}");
    }

    // The group has had no row since the update, so it lacks the new aggregate.
    project.append("in.jsonl", "{\"k\":\"b\"}\n");
    result["least"] = Value::Null;
    assert_eq!(write(&format!("min(n) AS least, {calls}"))["result"], result);
}

#[test]
fn a_local_run_continues_from_a_savepoint_and_refuses_one_that_is_damaged_or_does_not_fit() {
    let project = Project::new(String::new());
    project.refused("checkpoints --state state", "SQ2947");
    project.feed(0..600);
    project.run("run unique.toml --state state", 0);
    let latest = project.json("checkpoints --state state")["checkpoints"][0].clone();
    assert_eq!((&latest["kept_as"], &latest["output_committed"]), (&"latest".into(), &true.into()), "{latest}");
    assert!(project.run("checkpoints --state state", 0).starts_with("CHECKPOINT  KEPT-AS"));
    assert_eq!(project.json("savepoint --state state")["file"], format!("unique-{}.savepoint", latest["number"]));
    let tables = project.json("state --state state seen --for-key 7")["tables"].clone();
    assert_eq!(
        (&tables[0]["name"], &tables[1]["name"]),
        (&"due.processing_timers".into(), &"values".into()),
        "{tables}"
    );
    assert!(tables[1]["entries"][0][0].is_i64(), "{tables}");
    assert!(project.run("state --state state seen --for-key 600", 0).contains("no state"));
    project.refused("state --state state seen", "has 1 values, but 0 were given");
    project.refused("state --state state out --for-key 7", "[\"seen\"]");
    project.run("savepoint --state state --to a", 0);
    project.refused("savepoint --state state --to a", "already exists");
    project.refused("savepoint --state state --checkpoint 999999", "is not retained");

    project.feed(0..650);
    project.run("run unique.toml --from a --param tasks=3 --param output=second.jsonl", 0);
    project.assert_writes("second.jsonl", 600..650);

    project.refused("run unique.toml --from a --state state", "SQ2945");
    project.refused("run unique.toml --from unique.toml", "is not a file that `squall savepoint` wrote");
    let bytes = std::fs::read(project.path("a")).unwrap();
    std::fs::write(project.path("cut"), &bytes[..bytes.len() - 1]).unwrap();
    project.refused("run unique.toml --from cut", "SQ2941");
    project.append("rekeyed.toml", &UNIQUE.replace(r#"["n"]"#, r#"["n", "m"]"#).replace(" }", r#", m = "int" }"#));
    project.refused("run rekeyed.toml --from a", "bolt \"seen\" cannot restore");
    project.append("renamed.toml", &UNIQUE.replace("seen", "other"));
    project.run("run renamed.toml --from a --param output=renamed.jsonl", 0);
    project.assert_writes("renamed.jsonl", 600..650);
    project.append("replaced.toml", &UNIQUE.replace("seen", "other").replace("24h", "12h"));
    project.refused("run replaced.toml --from a", "`other` would start without the state of `seen`");
    project.refused("run replaced.toml --from a --param output=third.jsonl", "--drop-unmatched");
    project.run("run replaced.toml --from a --drop-unmatched --param output=third.jsonl", 0);
    project.assert_writes("third.jsonl", 0..650);

    for file in std::fs::read_dir(project.path("state/checkpoints")).unwrap() {
        std::fs::write(file.unwrap().path(), "damaged").unwrap();
    }
    project.refused("run unique.toml --state state", "SQ2941");
    project.refused("savepoint --state state --to b", "SQ2941");
    assert!(!project.path("b").exists());
}

#[test]
fn a_state_directory_is_refused_for_another_topology_and_when_the_output_is_ahead() {
    let project = Project::new(String::new());
    project.append("other.toml", &UNIQUE.replace("unique", "other"));
    project.append("edited.toml", &UNIQUE.replace(r#"["n"]"#, r#"["m"]"#).replace(" }", r#", m = "int" }"#));
    project.feed(0..10);
    project.run("run unique.toml --state state", 0);
    project.refused("run other.toml --state state", "belongs to topology \"unique\", not \"other\"");
    let text = project.run("run edited.toml --state state", 1);
    assert!(text.contains("query or settings changed") && !text.contains("(task 1)"), "{text}");

    // A state directory without a stored topology name gets the name on its next run.
    std::fs::remove_file(project.path("state/topology+name.cell")).unwrap();
    assert!(Command::new("cp").arg("-a").args(["state", "old"].map(|it| project.path(it))).status().unwrap().success());
    project.feed(10..20);
    project.run("run unique.toml --state state", 0);
    project.refused("run other.toml --state state", "SQ2945");

    project.refused("run unique.toml --state old", "SQ9011");
    project.assert_writes("first.jsonl", 0..20);
}

/// Checks the cells, the files and the errors of the S3 client.
async fn check_s3_client(s3: &S3) {
    let open = |bucket: &str, secret: &str| {
        let store = S3Store::new(format!("s3://{bucket}/client test")).endpoint(s3.endpoint());
        store.access_key(Secret::literal(S3::ACCESS_KEY_ID), Secret::literal(secret)).open()
    };
    let stores = [(); 4].map(|()| open(S3::BUCKET, S3::SECRET_ACCESS_KEY));
    assert_eq!(stores[0].get("a/b").await.unwrap(), None);
    for expected in [None, Some(1), Some(2)] {
        let swaps = stores.iter().zip(0u8..).map(|(store, number)| store.swap("a/b", expected, vec![number].into()));
        let swaps = futures_util::future::try_join_all(swaps).await.unwrap();
        let cell = stores[0].get("a/b").await.unwrap().unwrap();
        let winners: Vec<u8> = (0..4).filter(|number| swaps[usize::from(*number)] != Swap::Conflict).collect();
        assert_eq!((cell.version, &cell.value[..]), (expected.unwrap_or(0) + 1, &winners[..]));
    }
    stores[0].put_file("a", vec![1; 1 << 20].into()).await.unwrap();
    stores[0].put_file("empty", Vec::new().into()).await.unwrap();
    assert_eq!(stores[1].get_file("a").await.unwrap().unwrap().len(), 1 << 20);
    stores[1].delete_files(&["a".to_owned(), "missing".to_owned()]).await.unwrap();
    assert_eq!(stores[2].list_files().await.unwrap(), ["empty"]);
    assert_eq!(stores[2].get_file("a").await.unwrap(), None);

    let denied = open(S3::BUCKET, "hunter2").get("a/b").await.unwrap_err();
    assert!(denied.is_permanent() && denied.to_string().starts_with("permission denied"), "{denied}");
    let missing = open("missing", S3::SECRET_ACCESS_KEY).get("a/b").await.unwrap_err();
    assert!(missing.to_string().contains("does not exist"), "{missing}");
}

#[test]
fn savepoints_move_state_from_the_masters_to_s3_and_to_a_local_run() {
    let mut s3 = S3::start();
    tokio::runtime::Runtime::new().unwrap().block_on(check_s3_client(&s3));
    let secrets = tempfile::tempdir().unwrap();
    let key = secrets.path().join("key");
    std::fs::write(&key, S3::SECRET_ACCESS_KEY).unwrap();
    let cluster = Whole::with_worker(&["--secrets-folders", secrets.path().to_str().unwrap()], None);
    let master = cluster.members().iter().find(|member| member.role == "master").unwrap();
    let project = Project::new(format!("--connect {} --timeout 120s", master.address));
    let submit = "--max-slots 1 --param follow=true";
    let stop = |savepoint: &str| {
        project.run("deactivate unique --wait", 0);
        project.run(&format!("savepoint unique --to {savepoint}"), 0);
        let listed = project.json("checkpoints unique");
        project.run("kill unique --wait", 0);
        listed
    };

    project.feed(0..600);
    project.run(&format!("submit unique.toml {submit} --wait"), 0);
    project.assert_writes("first.jsonl", 0..600);
    let on_masters = stop("a");
    assert_eq!(on_masters["store"], "masters");
    assert!(on_masters["checkpoints"][0]["bytes"].as_u64().unwrap() > 20_000, "{on_masters}");

    let (url, endpoint) = (format!("s3://{}/unique", S3::BUCKET), s3.endpoint());
    let keys = format!("access_key_id = '{}'\nsecret_access_key = {{ file = {key:?} }}\n", S3::ACCESS_KEY_ID);
    project.append("unique.toml", &format!("[checkpoints.s3]\nurl = '{url}'\nendpoint = '{endpoint}'\n{keys}"));
    project.feed(0..650);
    project.run(&format!("submit unique.toml {submit} --from a --param tasks=3 --param output=second.jsonl --wait"), 0);
    project.assert_writes("second.jsonl", 600..650);
    let on_s3 = stop("b");
    assert!(on_s3["store"] == url && on_s3["lineage"] != on_masters["lineage"], "{on_s3}");

    project.run(&format!("submit unique.toml {submit} --param output=third.jsonl"), 0);
    wait_for("the used prefix is refused", || {
        let status = project.run("status", 0);
        if status.contains("holds the checkpoints of another topology") { Ok(()) } else { Err(status) }
    });
    project.run("kill unique", 0);

    project.feed(0..700);
    // The cluster's positions have the absolute path.
    let input = project.path("in.jsonl").canonicalize().unwrap().display().to_string();
    project.refused("run unique.toml --from b", &format!("`numbers` reads in.jsonl instead of {input}"));
    project.append("absolute.toml", &UNIQUE.replace("in.jsonl", &input));
    project.run("run absolute.toml --from b --param tasks=1 --param output=fourth.jsonl", 0);
    project.assert_writes("fourth.jsonl", 650..700);

    check_kill_while_a_sink_is_down(&project, &mut s3, &keys);
}

/// Checks that a topology whose S3 sink cannot commit is killed only by force.
fn check_kill_while_a_sink_is_down(project: &Project, s3: &mut S3, keys: &str) {
    let source = "name = 'archive'\n[checkpoints]\ninterval = '200ms'\n[spout.ids]\ntype = 'generator'\nrate = 100\n";
    let sink = format!("type = 's3'\ninput = 'ids'\nurl = 's3://{}/rows/'\nendpoint = '{}'", S3::BUCKET, s3.endpoint());
    let fields = "fields.id = { type = 'sequence' }";
    project.append("archive.toml", &format!("{source}{fields}\n[sink.out]\n{sink}\nroll_interval = '1s'\n{keys}"));
    project.run("submit archive.toml --max-slots 1 --wait", 0);
    project.run("savepoint archive --to c", 0);
    s3.kill();
    wait_for("the plan warns", || {
        let plan = project.run("plan kill archive", 0);
        if plan.contains("SQ2923") { Ok(()) } else { Err(plan) }
    });
    project.refused("kill archive", "component out has a problem");
    assert!(project.run("kill archive --after 0s", 0).contains("had not committed is lost"));
    assert!(!project.run("topologies", 0).contains("archive"));
}

/// A process that is killed when this is dropped.
struct Running(std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Runs a `dedupe` whose state exceeds its memory, with a full disk at `mount`. Frees space on the disk once the run
/// has paused.
fn check_full_disk(mount: &str, flags: &str) {
    const KEYS: i64 = 12_000;
    let project = Project::new(String::new());
    let small = UNIQUE.replace("parallelism = 1\n", "parallelism = 1\nstate.memory = \"256KiB\"\n");
    project.append("small.toml", &small.replace("follow = false", "follow = true"));
    project.feed(0..KEYS);
    // The mount exists only in the run's namespace. The filler leaves room for the cells of a state directory.
    let script = format!(
        "mkdir -p {mount} && mount -t tmpfs -o size=32m tmpfs {mount} && fallocate -l 32700KiB {mount}/filler && \
         TMPDIR=spill exec \"$0\" run small.toml {flags} 2>log"
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &script, SQUALL]).current_dir(project.folder.path()).stdin(Stdio::null());
    let run = Running(command.spawn().unwrap());
    let log = || std::fs::read_to_string(project.path("log")).unwrap_or_default();
    let is_pause = |line: &str| line.contains("paused until") && line.contains("No space left on device");
    wait_for("the pause", || if log().lines().any(is_pause) { Ok(()) } else { Err(log()) });
    project.feed(0..KEYS + 10);
    std::fs::remove_file(format!("/proc/{}/cwd/{mount}/filler", run.0.id())).unwrap();
    project.assert_writes("first.jsonl", 0..KEYS + 10);
    assert!(!log().contains("rolling back"), "{}", log());
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_pauses_a_run_until_it_has_room() {
    check_full_disk("spill", "");
    check_full_disk("state/runs", "--state state");
    check_full_disk("state", "--state state");
}
