//! Creates the certificates of a test cluster with `squall certs`.

use std::path::{Path, PathBuf};

use super::squall;

/// A folder with a CA and the certificates that it has issued.
#[derive(Clone, Debug)]
pub struct Certs(pub(super) PathBuf);

impl Certs {
    pub(super) fn init(folder: &Path) -> Self {
        let made = squall().args(["certs", "init", "--dir"]).arg(folder).output().expect("squall can be run");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        Self(folder.to_owned())
    }

    /// Issues a certificate.
    ///
    /// # Panics
    /// If `squall certs issue` fails.
    pub fn issue(&self, kind: &str, name: &str, more: &[&str]) {
        let made = squall()
            .args(["certs", "issue", kind, "--name", name])
            .args(more)
            .arg("--dir")
            .arg(&self.0)
            .output()
            .expect("squall can be run");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }

    /// Returns the flags that make a command use a certificate.
    pub fn flags(&self, prefix: &str, name: &str) -> Vec<String> {
        let file = |of: &str| self.0.join(of).display().to_string();
        [("cert", file(&format!("{name}.crt"))), ("key", file(&format!("{name}.key"))), ("ca", file("ca.crt"))]
            .into_iter()
            .flat_map(|(flag, file)| [format!("{prefix}{flag}"), file])
            .collect()
    }
}
