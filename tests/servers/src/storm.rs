//! Apache Storm's libraries and examples, from Maven Central.

use std::path::{Path, PathBuf};

use crate::install::{cache, java_compiler, lock, maven_install};

const VERSION: &str = "2.8.3";
const WITHOUT_DEPENDENCIES: &str =
    "<exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>";

/// The parts of Storm. Each method downloads its jars if needed, and panics if that fails.
pub struct Storm;

impl Storm {
    /// Returns a folder for `STORM_HOME`, whose `lib` has `storm-client` and its dependencies.
    pub fn home() -> PathBuf {
        let jars = install("storm-client", VERSION, "", "");
        let home = cache().join(format!("storm-home-{VERSION}"));

        let _lock = lock("storm-home");
        if !home.join("lib").exists() {
            std::fs::create_dir_all(&home).expect("create Storm's home");
            std::os::unix::fs::symlink(jars, home.join("lib")).expect("link Storm's jars");
        }
        home
    }

    /// Returns the folder of the server's jars, which include `LocalCluster`.
    pub fn server() -> PathBuf {
        install("storm-server", VERSION, "", "")
    }

    /// Returns the folder of the jars that `KafkaSpout` and `KafkaBolt` need.
    pub fn kafka_client() -> PathBuf {
        let kafka = dependency("org.apache.kafka", "kafka-clients", "3.9.1", WITHOUT_DEPENDENCIES);
        install("storm-kafka-client", VERSION, "", &kafka)
    }

    /// Returns the folder of the jars for Trident's state in Redis. They include `org.json`.
    pub fn redis() -> PathBuf {
        let logging =
            "<exclusions><exclusion><groupId>org.slf4j</groupId><artifactId>*</artifactId></exclusion></exclusions>";
        install("storm-redis", VERSION, logging, "")
    }

    /// Returns the jar of Storm's examples.
    pub fn starter() -> PathBuf {
        install("storm-starter", "1.2.2", WITHOUT_DEPENDENCIES, "").join("storm-starter-1.2.2.jar")
    }

    /// Returns Flux's jar.
    pub fn flux() -> PathBuf {
        install("flux-core", "2.4.0", WITHOUT_DEPENDENCIES, "").join("flux-core-2.4.0.jar")
    }
}

fn dependency(group: &str, artifact: &str, version: &str, exclusions: &str) -> String {
    let name = format!("<groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{version}</version>");
    format!("<dependency>{name}{exclusions}</dependency>")
}

/// Returns the folder with one of Storm's artifacts, and with the `others` dependencies.
fn install(artifact: &str, version: &str, exclusions: &str, others: &str) -> PathBuf {
    let _lock = lock(artifact);
    java_compiler();

    let own = dependency("org.apache.storm", artifact, version, exclusions);
    let project = "<modelVersion>4.0.0</modelVersion><groupId>squall</groupId><artifactId>test</artifactId>";
    let pom = format!("<project>{project}<version>0</version><dependencies>{own}{others}</dependencies></project>");
    maven_install(artifact, version, &pom).parent().map(Path::to_owned).expect("the class path names a folder")
}
