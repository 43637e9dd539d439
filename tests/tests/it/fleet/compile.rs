//! The `Pipelines` calls treat their text as untrusted input, and never return its literal secrets.

use squall_proto::v1::pipeline_change::{Action, Edit};
use squall_proto::v1::pipelines_client::PipelinesClient;
use squall_proto::v1::{GetPipelineRequest, PipelineRequest};
use squall_tests::whole::Whole;
use tonic::transport::Channel;

const PLAIN: &str = r#"name = "plain"
[sink.out]
type = "stdout"
input = "rows"
[spout.rows]
type = "kafka"
brokers = "127.0.0.1:1"
topic = "rows"
fields = { id = "int" }
"#;

const WITH_SECRETS: &str = r#"name = "guarded"
deploy = { inactive = true, keep_old = "0s" }
params = { other = "hunter1" }
# url = "postgres://me:hunter2@127.0.0.1:1/old"
spout.rows = { type = "file", path = "/dev/null", fields = { id = "int" } }
sink.one = { type = "postgres", input = "rows", url = 'postgres://me:hunter3@127.0.0.1:1/db', table = "one" }
sink.two = { type = "postgres", input = "rows", url = "postgres://127.0.0.1:1/db", password = "${other}", table = "two" }
"#;

pub(super) async fn connect(cluster: &Whole) -> PipelinesClient<Channel> {
    let master = cluster.members().iter().find(|it| it.role == "master").unwrap();
    PipelinesClient::connect(format!("http://{}", master.address)).await.unwrap()
}

fn request(text: &str, files: &[(&str, &str)]) -> PipelineRequest {
    let files = files.iter().map(|(name, contents)| ((*name).to_owned(), (*contents).to_owned().into())).collect();
    PipelineRequest { text: text.to_owned(), files, ..Default::default() }
}

#[tokio::test]
async fn compiling_reads_only_the_submitted_files() {
    let cluster = Whole::start(1, 1);
    let mut client = connect(&cluster).await;
    let outside = cluster.folder().join("outside.proto");
    let imported = "syntax = \"proto3\"; message Other { int64 id = 1; }";
    std::fs::write(&outside, imported).unwrap();
    let outside = outside.display();

    for (addition, cause) in [
        (format!("format = 'protobuf'\nschema_file = '{outside}'"), "outside the submitted"),
        ("format = 'protobuf'\nschema_file = '../x.proto'".to_owned(), "outside the submitted"),
        ("format = 'protobuf'\nschema_file = 'x.proto'".to_owned(), "not among the submitted"),
        (format!("[function.f]\nscript = '{outside}'\nargs = []\nreturns = 'int'"), "outside the submitted"),
        ("[bolt.b]\ncommand = ['sh', '../x']\ntype = 'shell'\ninput = 'rows'".to_owned(), "outside the submitted"),
        (
            format!("[table.t]\npath = '{outside}'\ntype = 'file'\nformat = 'csv'\nfields.a = 'int'"),
            "outside the submitted",
        ),
        (format!("[deploy]\nattach.x = '{outside}'"), "outside the submitted"),
        ("[sink.f]\npath = 'out.jsonl'\ntype = 'file'\ninput = 'rows'".to_owned(), "needs a base folder"),
    ] {
        let problems = client.check(request(&format!("{PLAIN}{addition}"), &[])).await.unwrap().into_inner().problems;
        assert!(problems.iter().any(|it| it.cause.contains(cause) && it.line == 11), "{addition}: {problems:?}");
    }

    // The file lies in a folder above the master's, where a local check would look for imports.
    let text = format!("{PLAIN}format = 'protobuf'\nschema_file = './schemas/row.proto'");
    let schema = ("schemas/row.proto", "syntax = \"proto3\"; import \"outside.proto\"; message Row { int64 id = 1; }");
    let refused = client.plan(request(&text, &[schema])).await.unwrap_err();
    assert!(refused.message().contains("line 11, column") && refused.message().contains("outside.proto"), "{refused}");
    client.plan(request(&text, &[schema, ("outside.proto", imported)])).await.unwrap();

    for name in ["../x", "/x", "a//b", "."] {
        let refused = client.check(request(PLAIN, &[(name, "")])).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{name}");
    }
}

#[tokio::test]
async fn literal_secrets_are_masked_and_survive_an_edit() {
    let cluster = Whole::start(1, 1);
    let mut client = connect(&cluster).await;
    let mut original = request(WITH_SECRETS, &[]);
    original.params.insert("other".to_owned(), "hunter4".to_owned());
    let created = client.apply(original.clone()).await.unwrap().into_inner();

    let version = GetPipelineRequest { name: "guarded".to_owned(), version: 0 };
    let stored = client.get(version.clone()).await.unwrap().into_inner();
    let backup = cluster.folder().join("backup");
    cluster.json(&["masters", "backup", backup.to_str().unwrap()]).unwrap();
    let shown = format!("{created:?}{stored:?}{}", String::from_utf8_lossy(&std::fs::read(backup).unwrap()));
    assert!(!shown.contains("hunter") && stored.text.contains("password = \"${other}\""), "{stored:?}");

    let masked = request(&stored.text, &[]);
    assert!(client.plan(masked.clone()).await.unwrap_err().message().contains("based_on"));
    let unchanged = client.apply(PipelineRequest { based_on: Some(version), ..masked }).await.unwrap();
    assert_eq!(unchanged.get_ref().action(), Action::None);

    let unused = PipelineRequest { text: WITH_SECRETS.replace(", password = \"${other}\"", ""), ..original.clone() };
    assert!(!client.plan(unused).await.unwrap().get_ref().diff.contains("hunter"));

    for (old, new, edit) in [("hunter3", "hunter5", Edit::SameResults), ("1/db", "1/another", Edit::FromNowOn)] {
        let edited = PipelineRequest { text: WITH_SECRETS.replace(old, new), ..original.clone() };
        let change = client.plan(edited).await.unwrap().into_inner();
        assert_eq!((change.edit(), change.diff.as_str()), (edit, "~ a hidden value has changed\n"));
    }
}
