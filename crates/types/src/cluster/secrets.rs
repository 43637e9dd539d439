//! The policy that limits which secrets a worker's slots may resolve.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The environment variables and folders that topologies may read as secrets. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecretPolicy {
    /// Names of environment variables. A name that ends in `*` matches every variable with that prefix.
    pub environment: Vec<String>,
    /// Absolute paths of folders. Their subfolders are included.
    pub folders: Vec<PathBuf>,
}

impl SecretPolicy {
    /// The variable in which a worker passes the policy to a slot, as JSON.
    pub const VARIABLE: &str = "SQUALL_SLOT_SECRETS";

    /// Returns the name under which a worker passes the allowed variable `name` to a slot.
    ///
    /// The prefix keeps an allowed variable such as `LD_PRELOAD` from affecting the process.
    pub fn slot_variable(name: &str) -> String {
        format!("SQUALL_SLOT_SECRET_{name}")
    }

    /// Returns the name of the variable in which a worker passes the stored secret `name` to a slot.
    pub fn stored_variable(name: &str) -> String {
        format!("SQUALL_SLOT_STORED_{name}")
    }

    /// Returns the name under which a slot gets the last value of the secret `name` that worked, while a new one is on
    /// trial. No secret can have that name.
    pub fn previous_name(name: &str) -> String {
        format!("{name}~previous")
    }

    /// Returns `true` if topologies may read the variable `name`.
    pub fn allows_variable(&self, name: &str) -> bool {
        let matches = |pattern: &String| pattern.strip_suffix('*').map_or(name == pattern, |it| name.starts_with(it));
        self.environment.iter().any(matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_matches_by_name_or_prefix() {
        let policy = SecretPolicy { environment: vec!["DB_URL".into(), "APP_*".into()], folders: Vec::new() };
        for (name, allowed) in [("DB_URL", true), ("DB_URL2", false), ("APP_KEY", true), ("MY_APP_KEY", false)] {
            assert_eq!(policy.allows_variable(name), allowed, "{name}");
        }
        assert!(!SecretPolicy::default().allows_variable("DB_URL"));
    }
}
