//! Reads and changes the rejected records in the state folder of `squall run`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use squall::store::{DirectoryStore, StoreError};
use squall_component::rejected::Log;
use squall_proto::rejected::{components, is_selected, record};
use squall_proto::v1;
use squall_types::codes;
use squall_types::rejected::{Causes, Entry, Index, Walk};

use crate::error::CliError;
use crate::output::{Grouped, write_stderr};

/// An open state folder.
pub struct Folder(Log);

impl Folder {
    /// Opens the folder of the pipeline `name`. To change it, no run may be using it.
    pub async fn open(path: &Path, name: &str, changes: bool) -> Result<Self, CliError> {
        if !path.join("lock").is_file() {
            let error = StoreError::permanent(format!("{} is not the state folder of a run", path.display()));
            return Err(error.with_code(codes::REJECTED_UNAVAILABLE).into());
        }
        let store = if changes { DirectoryStore::open(path)? } else { DirectoryStore::observe(path)? };

        let log = Log::open(Arc::new(store.clone())).await?;
        if *log.index() != Index::default() {
            store.bind(name).await?;
        }
        Ok(Self(log))
    }

    /// Counts the records by component and cause.
    pub async fn list(&mut self, component: &str) -> Result<v1::ListRejectedResponse, CliError> {
        let mut causes = BTreeMap::<String, Causes>::new();
        let mut walk = Walk::default();
        while let Some((name, entries)) = self.next(component, &mut walk).await? {
            let causes = causes.entry(name).or_default();
            for entry in &entries {
                causes.add(entry);
            }
        }

        let index = self.0.index();
        Ok(v1::ListRejectedResponse {
            components: components(index, component, causes),
            bytes: index.bytes(),
            limit: 0,
        })
    }

    /// Passes the records to `each`, until that returns `false`.
    pub async fn read(
        &mut self,
        component: &str,
        each: impl Fn(Vec<v1::RejectedRecord>) -> Result<bool, CliError>,
    ) -> Result<(), CliError> {
        let mut walk = Walk::default();
        while let Some((name, entries)) = self.next(component, &mut walk).await?
            && each(entries.into_iter().map(|entry| record(&name, entry)).collect())?
        {}
        Ok(())
    }

    /// Marks the records for the next run. Returns their number.
    pub async fn request_resend(&mut self, component: &str) -> Result<u64, CliError> {
        self.check(component)?;
        self.edit(|index| index.request_resend(|_, shelf| is_selected(shelf, component))).await
    }

    /// Forgets the records. Returns their number.
    pub async fn discard(&mut self, component: &str) -> Result<u64, CliError> {
        self.check(component)?;
        self.edit(|index| index.discard(|_, shelf| is_selected(shelf, component))).await
    }

    /// Forgets the losses. Returns the number of lost records.
    pub async fn accept_losses(&mut self) -> Result<u64, CliError> {
        // Only the next run knows the limit. It ends the acceptance if the store is below it.
        self.edit(|index| index.accept_losses(1)).await
    }

    /// Fails if a component is named that has no records.
    fn check(&self, component: &str) -> Result<(), StoreError> {
        let shelves = &self.0.index().shelves;
        if component.is_empty() || shelves.values().any(|shelf| is_selected(shelf, component)) {
            return Ok(());
        }

        let error = StoreError::permanent(format!("the folder has no rejected records of {component:?}"));
        Err(error.with_code(codes::REJECTED_UNAVAILABLE))
    }

    async fn next(&mut self, component: &str, walk: &mut Walk) -> Result<Option<(String, Vec<Entry>)>, CliError> {
        self.check(component)?;
        self.0.refresh().await?;
        let Some((shelf, page)) = walk.next(self.0.index(), |shelf| is_selected(shelf, component)) else {
            return Ok(None);
        };

        let entries = self.0.entries(page).await?.unwrap_or_default();
        Ok(Some((shelf.name().to_owned(), walk.unseen(entries))))
    }

    async fn edit(&mut self, edit: impl Fn(&mut Index) -> u64 + Sync) -> Result<u64, CliError> {
        let count = AtomicU64::new(0);
        self.0.edit(&|index| count.store(edit(index), Ordering::Relaxed)).await?;
        Ok(count.into_inner())
    }
}

/// Tells the user of the rejected records in a folder whose run has ended. Returns `true` if some were lost.
pub fn after_run(path: &Path, name: &str, is_quiet: bool) -> Result<bool, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.map_err(|source| CliError::System { what: "start a runtime", source })?;
    let folder = runtime.block_on(Folder::open(path, name, false))?;

    let components = components(folder.0.index(), "", BTreeMap::new());
    let kept: u64 = components.iter().map(|it| it.records).sum();
    let lost: u64 = components.iter().map(|it| it.not_kept).sum();
    let is_lost = lost > 0 && !folder.0.index().accepts_overflow;
    let arguments = format!("{name} --state {}", path.display());

    if kept > 0 && !is_quiet {
        let kept = Grouped(kept);
        write_stderr(&format!(
            "warning: {kept} rejected record(s) are kept; `squall rejected {arguments}` lists them\n"
        ));
    }
    if is_lost && !is_quiet {
        write_stderr(&format!(
            "error[{}]: {} rejected record(s) are lost, because their store was full\n\
             next: resend or discard the kept ones, and run `squall accept-loss {arguments}`\n",
            codes::REJECTED_STORE_FULL,
            Grouped(lost),
        ));
    }
    Ok(is_lost)
}
