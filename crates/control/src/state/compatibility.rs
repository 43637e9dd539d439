//! Checks whether a new topology version can read the old version's keyed state.

use std::sync::Arc;

use squall_types::cluster::{FeatureLevel, TopologyName};
use squall_types::topology::{Checked, Component, Entry, Keying, StateFormat};

use crate::{Refusal, Supported};

/// Checks that the new version can read the old version's keyed state, as far as their descriptions show.
///
/// All replicas must decide alike, so a rule applies only from the feature `level` at which every master knows it.
///
/// # Errors
/// Fails if the key groups, a component's keying, a state layout or version, or a table's entry type are incompatible.
pub fn takes_over(name: &TopologyName, old: &Checked, new: &Checked, level: FeatureLevel) -> Result<(), Refusal> {
    let (current, asked) = (old.topology().key_groups, new.topology().key_groups);
    if current != asked {
        return Err(Refusal::KeyGroupsChanged { name: name.clone(), current, asked });
    }
    for (index, component) in old.components().iter().enumerate() {
        // The state of a removed component is dropped, and the plan preview reports that.
        let successor = if level >= Supported::STORED_NAMES {
            new.index_of_stored(component.stored_name())
        } else {
            new.index_of(&component.id)
        };
        let Some(at) = successor else { continue };
        let (before, after) = (old.keying(index), new.keying(at));
        if matches!(before, Keying::No(_)) {
            continue;
        }
        if before != after {
            return Err(Refusal::KeyingChanged { name: name.clone(), component: component.id.clone() });
        }

        let written = component.state.version;
        let additions = if level >= Supported::STATE_LAYOUTS {
            new.component(at).takes_over(written, component.state_layout().as_ref()).map_err(|mismatch| {
                Refusal::LayoutUnreadable { name: name.clone(), component: component.id.clone(), mismatch }
            })?
        } else {
            new.component(at).additions_since(written).map(str::to_owned)
        };
        let is_extended = additions.is_some() && level >= Supported::FINISHED;
        check_readable(name, component, new.component(at), is_extended)?;
    }
    Ok(())
}

/// Checks that a component can read the state of its counterpart in the old version.
fn check_readable(name: &TopologyName, old: &Component, new: &Component, is_extended: bool) -> Result<(), Refusal> {
    let (kept, StateFormat { version, reads_from }) = (old.state.version, new.state);
    if !is_extended && !(reads_from..=version).contains(&kept) {
        let (name, component) = (name.clone(), old.id.clone());
        return Err(Refusal::StateUnreadable { name, component, kept, reads_from, reads_to: version });
    }
    // By raising the state version, the author declares that the old entries are readable, whatever their types.
    if !is_extended && kept < version {
        return Ok(());
    }
    let mismatch = |(table, kept): (&Arc<str>, &Entry)| {
        let reads = new.keeps.get(table).filter(|reads| !reads.reads(kept))?;
        let (name, component, table) = (name.clone(), old.id.clone(), table.to_string());
        Some(Refusal::TableUnreadable { name, component, table, kept: kept.to_string(), reads: reads.to_string() })
    };
    old.keeps.iter().find_map(mismatch).map_or(Ok(()), Err)
}
