//! Keeps the logs of finished topologies, in `finished-logs/TOPOLOGY/SLOT`, after other topologies have taken their slots.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use squall_proto::slot;
use squall_types::cluster::TopologyName;

use crate::store::{Store, make_private};

/// Returns the name of the topology that last ran in a slot.
fn owner(store: &Store, number: u16) -> Option<String> {
    let mut name = String::new();
    super::open(&store.owner(number)).ok()?.take(1 << 10).read_to_string(&mut name).ok()?;
    Some(name)
}

/// Returns the archive of one slot, or `None` if `topology` is not a valid name and so not safe in a path.
fn folder(store: &Store, number: u16, topology: &str) -> Option<PathBuf> {
    let name: TopologyName = topology.parse().ok()?;
    Some(store.archived_logs().join(name.as_str()).join(number.to_string()))
}

/// Returns the folder with the logs that a topology wrote in a slot, if they still exist.
pub(super) fn find(store: &Store, number: u16, topology: &str) -> Option<PathBuf> {
    if owner(store, number).as_deref() == Some(topology) {
        return Some(store.slot(number));
    }
    folder(store, number, topology).filter(|folder| folder.is_dir())
}

/// Archives a slot's logs if they belong to a finished topology. Call it before the slot is reused.
pub(crate) fn save(store: &Store, number: u16, finished: &BTreeSet<String>) {
    let topology = owner(store, number).filter(|name| finished.contains(name));
    if let Some(archive) = topology.and_then(|topology| folder(store, number, &topology))
        && let Err(error) = move_logs(store, number, &archive)
    {
        tracing::warn!(
            error = error.to_string(),
            "cannot keep the logs of a finished topology in {}",
            archive.display()
        );
    }
}

fn move_logs(store: &Store, number: u16, archive: &Path) -> io::Result<()> {
    fs::create_dir_all(archive)?;
    make_private(&store.archived_logs())?;
    for entry in fs::read_dir(store.slot(number))? {
        let entry = entry?;
        if slot::LOGS.iter().any(|log| entry.file_name().to_string_lossy().starts_with(log)) {
            fs::rename(entry.path(), archive.join(entry.file_name()))?;
        }
    }
    fs::remove_file(store.owner(number))
}

/// Deletes the archives of topologies that have been killed or updated.
pub(crate) fn retain(store: &Store, finished: &BTreeSet<String>) {
    for entry in fs::read_dir(store.archived_logs()).into_iter().flatten().flatten() {
        if !finished.contains(&*entry.file_name().to_string_lossy())
            && let Err(error) = fs::remove_dir_all(entry.path())
        {
            tracing::warn!(error = error.to_string(), "cannot delete {}", entry.path().display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_finished_topologys_logs_are_kept_and_only_while_it_is_listed() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), None).unwrap();
        let finished = BTreeSet::from(["done".to_owned()]);
        for (number, name) in [(0, "done"), (1, "killed")] {
            fs::create_dir(store.slot(number)).unwrap();
            fs::write(store.slot(number).join(slot::STDERR), name).unwrap();
            fs::write(store.owner(number), name).unwrap();
            save(&store, number, &finished);
            fs::write(store.owner(number), "next").unwrap();
        }
        retain(&store, &finished);
        assert_eq!(fs::read_to_string(find(&store, 0, "done").unwrap().join(slot::STDERR)).unwrap(), "done");
        assert_eq!([find(&store, 1, "killed"), find(&store, 0, "../slots")], [None, None]);
        retain(&store, &BTreeSet::new());
        assert_eq!(find(&store, 0, "done"), None);
    }
}
