//! pystorm, the usual Python library for Storm's multilang protocol.

use crate::install::pip_install;

const PACKAGES: [(&str, &str); 3] = [("pystorm", "3.1.4"), ("six", "1.17.0"), ("simplejson", "3.20.1")];

/// Returns a command that runs Python with pystorm. Installs that from PyPI if needed.
///
/// # Panics
/// If a package cannot be installed.
pub fn python_with_pystorm() -> Vec<String> {
    let folders = PACKAGES.map(|(package, version)| {
        let record = pip_install(package, version, &format!("{package}-{version}.dist-info/RECORD"));
        record.ancestors().nth(2).expect("the record is in a folder").display().to_string()
    });
    vec!["env".to_owned(), format!("PYTHONPATH={}", folders.join(":")), "python3".to_owned()]
}
