//! The libraries that the tests of Python and multilang components import.

use std::path::PathBuf;

use crate::install::{pip_install, storm_multilang};

const PYSTORM: [(&str, &str); 3] = [("pystorm", "3.1.4"), ("six", "1.17.0"), ("simplejson", "4.3.0")];
const PANDAS: [(&str, &str); 3] = [("pandas", "3.1.2"), ("numpy", "2.6.0"), ("python_dateutil", "4.0.0")];

/// Installs packages from PyPI if needed, and returns their folders.
fn install(packages: &[(&str, &str)]) -> Vec<String> {
    let folder = |(package, version): &(&str, &str)| {
        let record = pip_install(package, version, &format!("{package}-{version}.dist-info/RECORD"));
        record.ancestors().nth(2).expect("the record is in a folder").display().to_string()
    };
    packages.iter().map(folder).collect()
}

/// Returns a command that runs Python with pystorm, the usual library for Storm's multilang protocol.
///
/// # Panics
/// If a package cannot be installed.
pub fn python_with_pystorm() -> Vec<String> {
    vec!["env".to_owned(), format!("PYTHONPATH={}", install(&PYSTORM).join(":")), "python3".to_owned()]
}

/// Returns a line of Python that imports `numpy` and `pandas`.
///
/// # Panics
/// If a package cannot be installed.
pub fn import_pandas() -> String {
    format!("import sys; sys.path[:0] = {:?}; import numpy, pandas\n", install(&PANDAS))
}

/// Returns the folder with Storm's own `storm.py` and `storm.js`.
///
/// # Panics
/// If they cannot be downloaded.
pub fn storm_libraries() -> PathBuf {
    storm_multilang()
}
