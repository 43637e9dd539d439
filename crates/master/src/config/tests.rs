//! Tests of loading, validating and documenting the master configuration.

use std::path::{Path, PathBuf};
use std::time::Duration;

use proptest::prelude::*;

use super::*;

fn layers(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Layers {
    let owned = |pairs: &[(&str, &str)]| pairs.iter().map(|&(a, b)| (a.to_owned(), b.to_owned())).collect();
    Layers { file: Some(("m.toml".into(), file.to_owned())), environment: owned(environment), flags: owned(flags) }
}

fn loaded(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Effective<MasterConfig> {
    load(&layers(file, environment, flags), Some("/data".into())).unwrap()
}

/// Loads a configuration, and returns each error with its cause and next step.
fn refused(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Vec<String> {
    let errors = load::<MasterConfig>(&layers(file, environment, flags), Some("/data".into())).unwrap_err();
    let describe = |error: &ConfigError| {
        let source = std::error::Error::source(error).map_or_default(|source| format!(": {source}"));
        format!("{} {error}{source}; {}", error.code(), error.next_step())
    };
    errors.iter().map(describe).collect()
}

fn in_project(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn held(path: &str, text: &str) {
    let path = in_project(path);
    if std::env::var_os("SQUALL_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(written, text, "{} is not what the code says; write it with SQUALL_WRITE_GOLDEN=1", path.display());
}

#[test]
fn the_commented_file_shows_the_defaults() {
    held("config/master.toml", &sample::<MasterConfig>());
    assert_eq!(loaded(&sample::<MasterConfig>(), &[], &[]).config, MasterConfig::new("/data"));
    let keys: Vec<_> = loaded(&sample::<MasterConfig>(), &[], &[])
        .shown()
        .filter(|it| it.origin == Origin::Default)
        .map(|it| it.key)
        .collect();
    assert_eq!(
        keys,
        [
            "name",
            "advertise",
            "data_dir",
            "hold_level",
            "results.listen",
            "tls.cert",
            "tls.key",
            "tls.ca",
            "tls.authority_key",
            "tokens.required"
        ]
    );
}

#[test]
fn a_level_before_that_of_the_previous_release_cannot_be_held() {
    let errors = refused("hold_level = 9", &[], &[]);
    assert!(errors.len() == 1 && errors[0].contains("hold_level is less than"), "{errors:?}");
    assert_eq!(loaded("hold_level = 12", &[], &[]).config.hold_level, Some(12));
}

#[test]
fn values_are_accepted_as_other_tools_write_them() {
    let file = "data_dir = \"~/squall\"\nlisten = \"localhost:7400\"\nmasters = [\"localhost:7400\"]\n\
        [log]\nlevel = \"INFO\"\n[limits]\nmessage = \"512Mi\"\n[workers]\nheartbeat = \"1.5s\"\n";
    let environment = [("HOME", "/home/a"), ("SQUALL_LOG_FORMAT", "JSON"), ("SQUALL_INSECURE", "True")];
    let config = loaded(file, &environment, &[("workers.dead_after", "1m30s")]).config;
    assert_eq!(config.data_dir, Path::new("/home/a/squall"));
    assert_eq!(config.listen.to_string(), "127.0.0.1:7400");
    assert_eq!(config.advertised(config.listen).to_string(), "localhost:7400");
    assert_eq!((config.log.level, config.log.format, config.insecure), (LogLevel::Info, LogFormat::Json, true));
    assert_eq!(config.limits.message, Size::mib(512));
    assert_eq!((config.workers.heartbeat.as_millis(), config.workers.dead_after.as_secs()), (1_500, 90));
    let without_home = refused(file, &[], &[]);
    assert!(without_home.len() == 1 && without_home[0].contains("cannot expand `~`"), "{without_home:?}");
}

#[test]
fn every_example_in_the_commented_file_is_valid() {
    let uncommented: String = sample::<MasterConfig>().lines().map(|line| uncomment(line) + "\n").collect();
    let effective = loaded(&uncommented, &[], &[]);
    assert!(effective.shown().all(|shown| shown.origin != Origin::Default));
    assert_eq!(effective.config.data_dir(), Path::new("/var/lib/squall/master"));
}

/// Turns `# key = value` into `key = value`.
fn uncomment(line: &str) -> String {
    let setting =
        line.strip_prefix("# ").filter(|rest| rest.split_once(" = ").is_some_and(|(key, _)| !key.contains(' ')));
    setting.unwrap_or(line).to_owned()
}

#[test]
fn the_reference_page_matches_the_code() {
    let page = std::fs::read_to_string(in_project("docs/configuration.md")).unwrap();
    let (before, after) = page.split_once("## Settings of a master\n").unwrap();
    let after = after.split_once("\n## ").map_or("", |(_, after)| after);
    let after = if after.is_empty() { String::new() } else { format!("\n## {after}") };
    held("docs/configuration.md", &format!("{before}{}{after}", section::<MasterConfig>()));
}

#[test]
fn a_later_layer_wins_and_each_value_records_its_source() {
    let file = "listen = \"127.0.0.1:1\"\n[log]\nformat = \"json\"\nlevel = \"warn\"\n";
    let effective =
        loaded(file, &[("SQUALL_LISTEN", "127.0.0.1:2"), ("SQUALL_LOG_LEVEL", "debug")], &[("listen", "127.0.0.1:3")]);
    let shown = |key| {
        effective
            .shown()
            .find(|shown| shown.key == key)
            .map(|it| format!("{} ({})", it.value.unwrap(), it.origin))
            .unwrap()
    };
    assert_eq!(shown("listen"), "\"127.0.0.1:3\" (--listen)");
    assert_eq!(shown("log.format"), "\"json\" (m.toml:3)");
    assert_eq!(shown("log.level"), "\"debug\" (SQUALL_LOG_LEVEL)");
    assert_eq!(shown("limits.message"), "\"8MiB\" (default)");
    assert_eq!((effective.config.listen.port(), effective.config.log.level), (3, LogLevel::Debug));
}

#[test]
fn values_are_typed_in_every_layer() {
    let file = "masters = [\"a:7400\", \"127.0.0.1:7400\"]\n[workers]\nheartbeat = \"100ms\"\n[limits]\nstreams = 16\npackage = \"64MiB\"\n";
    let config = loaded(file, &[("SQUALL_LIMITS_IN_FLIGHT", "9"), ("SQUALL_TOKENS_REQUIRED", "true")], &[]).config;
    assert_eq!(config.masters.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a:7400", "127.0.0.1:7400"]);
    assert_eq!(config.workers.heartbeat, Duration::from_millis(100));
    assert_eq!((config.limits.package, config.limits.streams, config.limits.in_flight), (Size::mib(64), 16, 9));
    assert!(config.wants_tokens());
    let listed = loaded("", &[("SQUALL_MASTERS", "a:1, 127.0.0.1:7400")], &[]).config.masters;
    assert_eq!(listed.len(), 2);
    assert_eq!(loaded("", &[("SQUALL_HTTP_LISTEN", "")], &[]).config.http.listen, None);
}

#[test]
fn an_unknown_setting_is_refused_with_a_suggestion_in_every_layer() {
    assert_eq!(
        refused("\nlisen = \"127.0.0.1:1\"\n", &[], &[]),
        ["SQ6003 m.toml:2: unknown setting lisen; did you mean listen?"]
    );
    assert_eq!(
        refused("[log]\nformt = \"json\"\n", &[], &[]),
        ["SQ6003 m.toml:2: unknown setting log.formt; did you mean log.format?"]
    );
    assert_eq!(
        refused("", &[("SQUALL_LISTN", "127.0.0.1:1")], &[]),
        ["SQ6003 SQUALL_LISTN: unknown setting SQUALL_LISTN; did you mean SQUALL_LISTEN?"]
    );
    assert_eq!(
        refused("", &[], &[("log.formatt", "json")]),
        ["SQ6003 --log-formatt: unknown setting log.formatt; did you mean log.format?"]
    );
    assert_eq!(
        refused("[quux]\na = 1\n", &[], &[]),
        ["SQ6003 m.toml:1: unknown setting quux; `squall config show` lists all settings"]
    );
    assert_eq!(
        refused("log = \"json\"\n", &[], &[]),
        ["SQ6003 m.toml:1: unknown setting log; did you mean log.format?"]
    );
}

#[test]
fn unrelated_environment_variables_are_ignored() {
    let others = [
        ("SQUALL_PORT", "tcp://10.0.0.1:7400"),
        ("SQUALL_SERVICE_HOST", "10.0.0.1"),
        ("SQUALL_TOKEN", "x"),
        ("PATH", "/bin"),
    ];
    assert_eq!(loaded("", &others, &[]).config, MasterConfig::new("/data"));
}

#[test]
fn a_value_of_the_wrong_type_is_refused_with_the_expected_type() {
    for (file, hint) in [
        ("listen = 7400\n", "expected an IP address and a port"),
        ("listen = \"localhost\"\n", "such as 127.0.0.1:7400"),
        ("insecure = \"true\"\n", "expected true or false"),
        ("masters = \"a:1\"\n", "expected a list of HOST:PORT addresses"),
        ("masters = [\"a\"]\n", "invalid address \"a\"; expected HOST:PORT"),
        ("[workers]\nheartbeat = 500\n", "expected a duration such as \"500ms\""),
        ("[workers]\nheartbeat = \"500\"\n", "such as 1.5s or 1m30s"),
        ("[limits]\nmessage = \"8 megs\"\n", "such as 64MiB"),
        ("[limits]\nstreams = 0\n", "an integer from 1"),
        ("[limits]\nstreams = 99999999999999999999\n", "an integer from 1"),
        ("[log]\nformat = \"xml\"\n", "expected one of `text`, `json`"),
        ("name = \"a b\"\n", "invalid master name \"a b\""),
    ] {
        let errors = refused(file, &[], &[]);
        assert!(
            errors.len() == 1 && errors[0].starts_with("SQ6004 m.toml:") && errors[0].contains(hint),
            "{file}: {errors:?}"
        );
    }
}

#[test]
fn all_errors_are_reported_at_once() {
    let errors = refused("listn = 1\n[log]\nformat = 1\n", &[], &[("limits.streams", "many")]);
    assert_eq!(errors.len(), 3, "{errors:?}");
}

#[test]
fn invalid_toml_is_refused_with_its_line() {
    let errors = refused("listen = \"127.0.0.1:1\"\nname = \n", &[], &[]);
    assert!(errors[0].starts_with("SQ6002 m.toml:2: invalid TOML"), "{errors:?}");
    assert!(refused("name = \"a\"\nname = \"b\"\n", &[], &[])[0].starts_with("SQ6002 m.toml:2"));
}

#[test]
fn off_loopback_needs_tls_and_tokens_or_insecure() {
    let open = "listen = \"0.0.0.0:7400\"\nadvertise = \"a:7400\"\n";
    let tls = "[tls]\ncert = \"c\"\nkey = \"k\"\nca = \"a\"\n";
    assert!(
        refused(open, &[], &[])[0].starts_with(
            "SQ6006 listen = \"0.0.0.0:7400\" can be reached from other machines, but TLS is not configured"
        )
    );
    assert!(refused("[http]\nlisten = \"10.0.0.1:1\"\n", &[], &[])[0].starts_with("SQ6006 http.listen"));
    let tokens_disabled = format!("{open}{tls}[tokens]\nrequired = false\n");
    assert!(refused(&tokens_disabled, &[], &[])[0].contains("tokens.required = false"));

    let safe = loaded(&format!("{open}{tls}"), &[], &[]).config;
    assert!(safe.wants_tokens() && safe.tls_files().is_some() && safe.warnings().is_empty());
    let unsafe_ = loaded(open, &[("SQUALL_INSECURE", "true")], &[]).config;
    assert!(!unsafe_.wants_tokens());
    assert_eq!(unsafe_.warnings(), [Warning::Insecure(unsafe_.listen)]);
}

#[test]
fn conflicting_settings_are_refused() {
    for (file, hint) in [
        ("listen = \"0.0.0.0:1\"\ninsecure = true\n", "set advertise"),
        ("[tls]\ncert = \"c\"\nca = \"a\"\n", "tls.key is missing"),
        ("[workers]\ndead_after = \"1s\"\n", "less than 3 × workers.heartbeat (500ms)"),
        ("[workers]\nheartbeat = \"1ms\"\n", "less than 10ms"),
        ("[limits]\nmessage = \"1MiB\"\n", "less than 2MiB"),
        ("masters = [\"a:1\", \"127.0.0.1:7400\", \"a:1\"]\n", "masters lists a:1 twice"),
        ("masters = [\"a:1\"]\n", "own address, 127.0.0.1:7400"),
    ] {
        let errors = refused(file, &[], &[]);
        assert!(
            errors.len() == 1 && errors[0].starts_with("SQ6005 ") && errors[0].contains(hint),
            "{file}: {errors:?}"
        );
    }
}

#[test]
fn the_default_data_directory_depends_on_the_user_and_the_service() {
    let place = |root, variables: &[(&str, &str)]| {
        let lookup = |name: &str| variables.iter().find(|(it, _)| *it == name).map(|(_, value)| (*value).to_owned());
        default_data_dir("master", root, lookup).map(|path| path.display().to_string())
    };
    assert_eq!(place(false, &[("HOME", "/home/ann")]).unwrap(), "/home/ann/.local/share/squall/master");
    assert_eq!(place(false, &[("HOME", "/home/ann"), ("XDG_DATA_HOME", "/d")]).unwrap(), "/d/squall/master");
    assert_eq!(place(true, &[("HOME", "/root")]).unwrap(), "/var/lib/squall/master");
    assert_eq!(place(true, &[("STATE_DIRECTORY", "/var/lib/squall-a")]).unwrap(), "/var/lib/squall-a");
    assert_eq!(place(false, &[("HOME", "")]), None);

    let without_home = load::<MasterConfig>(&Layers::default(), None).unwrap_err();
    assert_eq!(without_home.iter().map(|error| error.code().to_string()).collect::<Vec<_>>(), ["SQ6007"]);
    let with_flag = Layers { flags: vec![("data_dir".into(), "/d".into())], ..Layers::default() };
    assert_eq!(load::<MasterConfig>(&with_flag, None).unwrap().config.data_dir(), Path::new("/d"));
}

proptest! {
    #[test]
    fn loading_never_panics(file in "[a-z._\\[\\]=\" \n0-9#]{0,80}|\\PC{0,60}", word: String) {
        let keys = MasterConfig::settings().iter().map(|setting| (setting.key.to_owned(), word.clone())).collect();
        let _ = load::<MasterConfig>(&Layers { file: Some(("m".into(), file)), environment: Vec::new(), flags: keys }, None);
    }
}
