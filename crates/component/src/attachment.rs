//! Locates files that were shipped with a topology.

use std::path::PathBuf;

use squall_types::cluster::Attachments;

/// Returns the path of a file that was shipped with `squall submit --attach`. The file is read-only.
///
/// `name` is the attached file's name, or `NAME` in `--attach NAME=FILE`. Returns `None` if there is no such attachment,
/// or if the process is not a slot, as in a local run.
///
/// ```
/// # use squall_component as squall;
/// let path = squall::attachment("cities.csv").unwrap_or_else(|| "data/cities.csv".into());
/// # assert!(path.starts_with("data"));
/// ```
pub fn attachment(name: &str) -> Option<PathBuf> {
    let path = crate::environment::slot_folder()?.join(Attachments::FOLDER).join(name);
    (Attachments::is_valid_name(name) && path.is_file()).then_some(path)
}
