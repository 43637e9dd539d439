//! The errors of `squall jar`.

use std::io;
use std::path::PathBuf;

use squall::Code;

const NOT_INSTALLED: Code = Code::new(9050);
const UNSUPPORTED: Code = Code::new(9051);
const MAIN_FAILED: Code = Code::new(9052);
const JVM_ENDED: Code = Code::new(9053);
/// The issue of a component that has called `reportError`.
pub(crate) const REPORTED: Code = Code::new(9054);
/// The issue of a bolt that has lost an untracked tuple while it moved.
pub(crate) const OBJECT_LOST: Code = Code::new(9055);

const INSTALL_JDK: &str = "install one with `sudo apt-get install default-jdk-headless`, \
    `sudo dnf install java-21-openjdk-devel` or `brew install openjdk`, or set JAVA_HOME";
const INSTALL_STORM: &str = "set STORM_HOME to an installation of Storm 2.4 or later, or download its library: \
    mvn -q dependency:copy -Dartifact=org.apache.storm:storm-client:2.8.3:pom -DoutputDirectory=storm && \
    mvn -q -f storm/storm-client-2.8.3.pom dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=lib && \
    mvn -q dependency:copy -Dartifact=org.apache.storm:storm-client:2.8.3 -DoutputDirectory=storm/lib && \
    export STORM_HOME=\"$PWD/storm\"";

/// The reason for which a JVM has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// An exception, a signal, or a component's call of `System.exit`.
    Failure,
    /// A class was not found.
    MissingClass,
    /// The JVM ran out of memory.
    FullHeap,
    /// The main class, which shared the JVM, has called `System.exit`.
    MainExit,
}

/// An error in submitting or running a Storm jar.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StormError {
    /// Java is missing or too old.
    #[error("a Storm jar needs JDK 17 or later: {0}")]
    NoJdk(String),
    /// Storm's library is missing or unusable.
    #[error("a Storm jar needs Storm's client library: {0}")]
    NoStorm(String),
    /// A jar cannot be read.
    #[error("cannot use {} as a jar", path.display())]
    NotAJar {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The jar uses a feature of Storm that cannot work.
    #[error("Squall does not support {feature}")]
    Unsupported {
        /// The feature's name.
        feature: String,
        /// The alternative.
        next_step: String,
    },
    /// The main class has failed in this way.
    #[error("the main class failed: {0}")]
    Main(String),
    /// The main class has failed in this way, because a class was not found.
    #[error("the main class failed: {0}")]
    MainLacksClass(String),
    /// The JVM of a running topology has ended.
    #[error("the JVM {how}")]
    Jvm {
        /// The reason.
        crash: Crash,
        /// The description of its end.
        how: String,
    },
    /// The working files cannot be written or read.
    #[error("cannot prepare the topology's files: {0}")]
    Files(io::Error),
}

impl From<io::Error> for StormError {
    fn from(error: io::Error) -> Self {
        Self::Files(error)
    }
}

impl StormError {
    /// Returns the error's code.
    pub const fn code(&self) -> Code {
        match self {
            Self::NoJdk(_) | Self::NoStorm(_) => NOT_INSTALLED,
            Self::Unsupported { .. } => UNSUPPORTED,
            Self::NotAJar { .. } | Self::Main(_) | Self::MainLacksClass(_) | Self::Files(_) => MAIN_FAILED,
            Self::Jvm { .. } => JVM_ENDED,
        }
    }

    /// Returns the suggested fix.
    pub fn next_step(&self) -> &str {
        match self {
            Self::NoJdk(_) => INSTALL_JDK,
            Self::NoStorm(_) => INSTALL_STORM,
            Self::NotAJar { .. } => "pass the path of a jar file; separate the files of --jars with commas",
            Self::Unsupported { next_step, .. } => next_step,
            Self::MainLacksClass(_) | Self::Jvm { crash: Crash::MissingClass, .. } => "pass its library with --jars",
            Self::Jvm { crash: Crash::FullHeap, .. } => "raise the heap with `-c worker.heap.memory.mb=N`",
            Self::Main(_) | Self::Jvm { .. } => "fix the cause above, and run the jar again",
            Self::Files(_) => "free space in the temporary folder, or set TMPDIR",
        }
    }
}
