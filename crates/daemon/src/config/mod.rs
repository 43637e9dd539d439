//! Loads a daemon's configuration from a TOML file, the environment and flags, in increasing order of precedence.
//!
//! Each [`Configured`] daemon has a table of settings with their keys, types and descriptions. The file parser, the
//! `SQUALL_…` variables, the flags, the samples in `config/` and the reference in `docs/` all derive from that table.
//!
//! Invariants: unknown settings are rejected with a suggestion. Every value records its origin. A configuration
//! returned by [`load`] violates none of the rules in [`Violation`].

mod error;
mod home;
mod host;
mod layers;
mod parts;
mod raw;
mod render;
mod rules;
mod settings;
mod size;
mod value;

pub use error::{ConfigError, ConfigErrors};
pub use home::{NoHome, expand_home};
pub use host::{HostPort, NotAHostPort};
pub use layers::{Effective, Layers, Origin, SECRET_PREFIX, Shown, default_data_dir, load, variable};
pub use parts::{Http, Log, LogFormat, LogLevel, Tls, TlsFiles, name_of};
pub use raw::Raw;
pub use render::{sample, section};
pub use rules::{Exposure, Violation, Warning, partial};
pub use settings::{Configured, Setting, type_description};
pub use size::{InvalidSize, Size};
pub use value::{InvalidValue, SettingValue};
