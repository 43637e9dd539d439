//! Refuses new topology versions that would lose the state in checkpoints.
//!
//! The leader runs these checks before it proposes a version. They cannot run in `apply`, because a stored log must
//! replay as it did.

use std::cmp::Ordering;

use squall_control::{Deployed, HeadSummary, State, Target};
use squall_daemon::releases::{TOO_OLD, is_old_program};
use squall_types::Code;
use squall_types::cluster::checkpoint_files::{FORMAT_WITH_RUNS, HEAD_KEY, NEWEST_FORMAT, STORED_FORM};
use squall_types::cluster::{BlobId, TopologyName};
use squall_types::topology::rebuild::REBUILD;
use squall_types::topology::settings::{DROP_UNMATCHED, PIPELINE};
use squall_types::topology::{Checked, Component, Kind};

use super::read;
use super::upgrade::UpgradeOptions;
use crate::api::fault::{Answer, Fault};
use crate::results::Chains;

/// The error code for an update that would not find the topology's checkpoints.
pub(super) const CHECKPOINTS_LEFT_BEHIND: Code = Code::new(2922);
const UNMATCHED_STATE: Code = Code::new(2918);
const RESULT_CYCLE: Code = Code::new(7213);

/// Checks that the cluster can run a version, and that the version continues from the current one's checkpoints.
pub(crate) fn admit(state: &State, name: &TopologyName, to: &Target, options: UpgradeOptions) -> Answer<()> {
    let old = state.topology(name).filter(|_| options.update);
    let (description, package) = match (to, old) {
        (Target::Submitted(submit), _) => (&submit.description, submit.package),
        (Target::Earlier(version), Some(old)) => {
            let earlier = old.earlier_version(*version)?;
            (&earlier.description, earlier.package)
        }
        (Target::Earlier(_), None) => return Ok(()),
    };
    let new = read::checked(read::topology(description)?)?;
    if let (Some(old), Target::Submitted(_)) = (old, to) {
        refuse_unmatched(old.shape().checked(), &new)?;
    }
    let old = old.filter(|old| old.has_checkpoints());
    refuse_old_program(state, &new, package)?;
    if let Some(problem) = new.checkpoint_problem() {
        return Err(Fault::field("description", problem));
    }
    refuse_cycle(state, name.as_str(), &new)?;

    let Some(old) = old else { return Ok(()) };
    keeps_store(name, old, &new, options)?;
    if !options.in_place && cannot_read(&new, old.shape().checked(), stored_format(state, name)) {
        let cause =
            format!("that version of {name} was built with an older Squall, which cannot read the current checkpoints");
        let next_step = "build it with this release, or kill the topology and submit it from a savepoint; Squall 0.2 needs \
                         one of the pre-upgrade checkpoint";
        return Err(Fault::new(tonic::Code::FailedPrecondition, CHECKPOINTS_LEFT_BEHIND, cause, next_step));
    }
    // Check only submitted versions. A rollback must stay possible from a version that never wrote a checkpoint, and
    // slots check the state that they restore in any case.
    if new.topology().checkpoints.is_some() && matches!(to, Target::Submitted(_)) {
        squall_control::takes_over(name, old.shape().checked(), &new, state.level())?;
    }
    Ok(())
}

/// Checks that the cluster can run a topology from a backup, which its activation starts.
pub(super) fn admit_restored(state: &State, name: &TopologyName) -> Answer<()> {
    let Some(topology) = state.topology(name).filter(|it| it.is_restored() && !it.is_finished()) else { return Ok(()) };
    refuse_old_program(state, topology.shape().checked(), topology.current().package)
}

fn refuse_old_program(state: &State, version: &Checked, package: Option<BlobId>) -> Answer<()> {
    let topology = version.topology();
    let bytes = package.and_then(|id| state.blobs().get(&id)).map_or(0, |blob| blob.size);
    if !is_old_program(topology, bytes) {
        return Ok(());
    }

    let cause = format!("that version of {} takes checkpoints with a program from before release 0.5.0", topology.name);
    let next_step = "use `squall apply FILE --upgrade` for a pipeline, or submit a new build of a program";
    Err(Fault::new(tonic::Code::FailedPrecondition, TOO_OLD, cause, next_step))
}

/// Refuses an update of a program that would drop saved data, unless it asks for that. Data is matched by name, so a
/// renamed component looks like a removed one. The edits of pipelines have their own review.
fn refuse_unmatched(old: &Checked, new: &Checked) -> Answer<()> {
    let config = &new.topology().config;
    if PIPELINE.is_set(config) || DROP_UNMATCHED.is_set(config) {
        return Ok(());
    }

    let is_in = |topology: &Checked, it: &Component| topology.index_of_stored(it.stored_name()).is_some();
    let keeps_state = old.components().iter().any(|it| !it.keeps.is_empty());
    let adds_spout = new.components().iter().any(|it| it.kind == Kind::Spout && !is_in(old, it));

    for removed in old.components().iter().filter(|it| !is_in(new, it)) {
        let cause = if !removed.keeps.is_empty() {
            format!("the new version has no component `{}`, so its keyed state would be dropped", removed.id)
        } else if removed.kind == Kind::Spout && adds_spout && keeps_state {
            format!(
                "the new version replaces `{}` and drops its positions, so keyed state may count rows again",
                removed.id
            )
        } else {
            continue;
        };
        let next_step = "keep the component's name, or use `squall submit PROGRAM --update -- --drop-unmatched`";
        return Err(Fault::new(tonic::Code::FailedPrecondition, UNMATCHED_STATE, cause, next_step));
    }
    Ok(())
}

/// Refuses a pipeline that would read its own results through other pipelines.
fn refuse_cycle(state: &State, name: &str, new: &Checked) -> Answer<()> {
    let mut chains = Chains::of(state);
    chains.set(name, new);

    let Some(cycle) = chains.cycle(name) else { return Ok(()) };
    let cause = format!("pipelines would read each other's results in a cycle: {}", cycle.join(" reads "));
    Err(Fault::new(tonic::Code::FailedPrecondition, RESULT_CYCLE, cause, "remove one of these `result` sources"))
}

/// Returns the format of a topology's latest checkpoint, if it has large files.
fn stored_format(state: &State, name: &TopologyName) -> Option<u64> {
    HeadSummary::latest_format(&state.topology_cell(name, HEAD_KEY)?.value)
}

/// Returns `true` if both versions take checkpoints, and the program of `reader` is too old for those of `writer`.
///
/// A program writes large files only while no older version could resume, so they count only once they are `stored`.
fn cannot_read(reader: &Checked, writer: &Checked, stored: Option<u64>) -> bool {
    let mut tables = writer.components().iter().flat_map(|component| component.keeps.values());
    let has_runs = tables.any(|table| table.key.to_string().starts_with(STORED_FORM));
    let needed = stored.unwrap_or(if has_runs { FORMAT_WITH_RUNS.into() } else { 0 });

    let newest = NEWEST_FORMAT.get(&reader.topology().config).map_or(0, u64::from);
    location(reader).and(location(writer)).is_some() && newest < needed
}

/// Describes the ways in which `new` extends, converts or empties the state of `old`, so that `old` cannot read it again.
fn extensions(old: &Checked, new: &Checked) -> Option<String> {
    let changes = old.components().iter().filter_map(|old| {
        let new = new.component(new.index_of_stored(old.stored_name())?);
        let added = new.takes_over(old.state.version, old.state_layout().as_ref()).ok()??;

        if added.is_empty() {
            (new.state.version != old.state.version).then(|| format!("{} converts its state to a new format", new.id))
        } else {
            Some(format!("{} keeps its state, and starts {added} from the update", new.id))
        }
    });

    // A reset component keeps its ID, and gets a stored name that the old version does not find.
    let is_reset = |it: &&Component| old.index_of_stored(it.stored_name()).is_none() && old.index_of(&it.id).is_some();
    let reset = new.components().iter().find(is_reset).map(|it| format!("{} starts empty", it.id));

    changes.chain(reset).reduce(|a, b| format!("{a}; {b}"))
}

/// Returns a warning if one of the two versions cannot read the other's checkpoints. In that case, the old version must
/// not stay on standby.
pub(super) fn one_way(state: &State, name: &TopologyName, to: &Target) -> Option<String> {
    let old = state.topology(name)?;
    let description = match to {
        Target::Submitted(submit) => &submit.description,
        Target::Earlier(version) => &old.earlier_version(*version).ok()?.description,
    };
    let new = read::checked(read::topology(description).ok()?).ok()?;
    if cannot_read(&new, old.shape().checked(), stored_format(state, name)) {
        let warning = "that version was built with an older Squall, and cannot start if the current one has committed a checkpoint";
        return Some(warning.to_owned());
    }

    let version = old.current().version;
    let kept = format!(
        "its last checkpoint is kept until the next update, and `squall savepoint {name} --checkpoint pre-upgrade` copies it"
    );

    let rebuild = |topology: &Checked| REBUILD.get(&topology.topology().config).map(|it| it.number);
    match rebuild(&new).cmp(&rebuild(old.shape().checked())) {
        Ordering::Greater => {
            return Some(format!(
                "`squall rollback {name}` returns to version {version} until the rebuild is finished; {kept}"
            ));
        }
        Ordering::Less => return Some("this ends the rebuild, and is undone if that has already finished".to_owned()),
        Ordering::Equal => {}
    }

    if let Some(changes) = extensions(old.shape().checked(), &new) {
        let kept = if old.has_checkpoints() { format!("; {kept}") } else { String::new() };
        return Some(format!(
            "{changes}; this update cannot be rolled back, because version {version} cannot read the new state{kept}"
        ));
    }
    cannot_read(old.shape().checked(), &new, None).then(|| {
        format!(
            "this update cannot be rolled back, because version {version} was built with Squall 0.2 and cannot read the \
             new checkpoints; {kept}"
        )
    })
}

/// Returns `true` if a new version restores the current version's checkpoints.
pub(crate) fn restores_checkpoints(state: &State, name: &TopologyName, to: &Target) -> bool {
    state.topology(name).is_some_and(|old| old.has_checkpoints() && has_checkpoints(old, to))
}

/// Returns `true` if the version that replaces `old` takes checkpoints.
pub(super) fn has_checkpoints(old: &Deployed, to: &Target) -> bool {
    let description = match to {
        Target::Submitted(submit) => Some(&submit.description),
        Target::Earlier(version) => old.earlier_version(*version).ok().map(|version| &version.description),
    };
    description.is_some_and(|it| read::topology(it).is_ok_and(|new| new.checkpoints.is_some()))
}

fn keeps_store(name: &TopologyName, old: &Deployed, new: &Checked, options: UpgradeOptions) -> Answer<()> {
    let (cause, next_step) = match (location(old.shape().checked()), location(new)) {
        (_, None) if !options.in_place => (
            format!("topology {name} has checkpoints and the new version does not, so it cannot take over the state"),
            "turn checkpoints on, which a pipeline without state does with `[checkpoints]`; or update in place, to start \
             with empty state and the source positions from before checkpoints were turned on"
                .to_owned(),
        ),
        (Some(old), Some(new)) if old != new => (
            format!("the new version of {name} uses another checkpoint store, so it would start with empty state"),
            format!(
                "keep the store; to change it, run squall deactivate {name} and squall savepoint {name}, kill the \
                 topology and submit it with --from"
            ),
        ),
        _ => return Ok(()),
    };
    Err(Fault::new(tonic::Code::FailedPrecondition, CHECKPOINTS_LEFT_BEHIND, cause, next_step))
}

/// Identifies the place of a topology's checkpoints, if it takes any. Credentials and endpoints may change.
fn location(topology: &Checked) -> Option<&str> {
    Some(topology.topology().checkpoints.as_ref()?.store.url().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use squall_control::leader::SlotReports;
    use squall_control::leader::losses;
    use squall_control::{Command, Options, Submit};

    use super::*;
    use crate::testing::{History, blob, id, slot, topology};

    /// Returns an update of `words` with these checkpoint settings and this value type in its table.
    fn version(checkpoints: Value, value: &str) -> Submit {
        let mut history = History::new(1);
        history.submits_keeping("words", None, &["counts"]);
        let current = history.state.topology(&topology("words")).unwrap().current();
        let mut description: Value = serde_json::from_str(&current.description).unwrap();
        description["checkpoints"] = checkpoints;
        description["components"][1]["keeps"]["counts"]["value"] = value.into();
        Submit {
            name: topology("words"),
            description: description.to_string().into(),
            package: None,
            config: [].into(),
            options: Options::default(),
            inactive: false,
            update: true,
        }
    }

    fn running(checkpoints: Value) -> History {
        let mut history = History::new(1);
        history.done(Command::Submit(Box::new(version(checkpoints, "i64"))));
        history
    }

    fn refusal(history: &History, submit: Submit, in_place: bool) -> Option<Code> {
        let options = UpgradeOptions::back(in_place);
        admit(&history.state, &topology("words"), &Target::Submitted(submit), options).err().map(|fault| fault.code())
    }

    fn masters() -> Value {
        json!({ "interval": "1s" })
    }

    fn s3(url: &str, region: &str) -> Value {
        json!({ "interval": "1s", "store": { "s3": { "url": url, "region": region } } })
    }

    #[test]
    fn an_update_from_release_0_2_to_stored_state_cannot_be_rolled_back() {
        let edited = |stores: bool| {
            let submit = version(masters(), "i64");
            let mut description: Value = serde_json::from_str(&submit.description).unwrap();
            description["config"][NEWEST_FORMAT.key()] = FORMAT_WITH_RUNS.into();
            if stores {
                description["components"][1]["keeps"]["values"] = json!({ "key": "stored key", "value": "i64" });
            }
            Submit { description: description.to_string().into(), ..submit }
        };
        let warns =
            |history: &History, to| one_way(&history.state, &topology("words"), &Target::Submitted(to)).is_some();
        let mut history = running(masters());
        assert!(warns(&history, edited(true)) && !warns(&history, edited(false)));
        history.done(Command::Submit(Box::new(edited(true))));
        assert_eq!(refusal(&history, version(masters(), "i64"), false), Some(CHECKPOINTS_LEFT_BEHIND));
        assert_eq!(refusal(&history, edited(false), false), None);
    }

    #[test]
    fn only_stored_large_files_rule_out_a_program_of_release_0_4() {
        let reading = |format: u16| {
            let mut description: Value = serde_json::from_str(&version(masters(), "i64").description).unwrap();
            description["config"][NEWEST_FORMAT.key()] = format.into();
            read::checked(read::topology(&description.to_string()).unwrap()).unwrap()
        };
        let stored = HeadSummary::latest_format(b"SQCH..{\"lineage\":1,\"latest\":{\"format\":6}}checksum");

        assert!(!cannot_read(&reading(5), &reading(6), None));
        assert!(cannot_read(&reading(5), &reading(6), stored));
        assert!(!cannot_read(&reading(6), &reading(6), stored));
    }

    #[test]
    fn an_update_that_adds_an_aggregate_is_admitted_and_reported() {
        let edited = |earlier: Value| {
            let submit = version(masters(), "i64");
            let mut description: Value = serde_json::from_str(&submit.description).unwrap();
            description["components"][1]["state"] = json!({ "version": 700_000, "reads_from": 700_000 });
            description["components"][1]["config"][squall_types::topology::EARLIER_STATE_SETTING] = earlier;
            Submit { description: description.to_string().into(), ..submit }
        };
        let history = running(masters());
        assert_eq!(refusal(&history, edited(json!({ "1": "sum(n)" })), false), Some(Code::new(5031)));
        assert_eq!(refusal(&history, edited(json!({ "0": "sum(n)" })), false), None);
        let to = Target::Submitted(edited(json!({ "0": "sum(n)" })));
        let warning = one_way(&history.state, &topology("words"), &to).unwrap();
        assert!(warning.contains("keeps its state, and starts sum(n) from the update"), "{warning}");
    }

    #[test]
    fn a_binary_from_before_the_previous_release_cannot_take_checkpoints() {
        for (format, expected) in [(5, Some(TOO_OLD)), (6, None)] {
            let mut history = History::new(1);
            history.done(Command::StoreBlob { id: blob(1), size: 50 << 20, held_by: [id(1)].into() });

            let submit = version(masters(), "i64");
            let mut description: Value = serde_json::from_str(&submit.description).unwrap();
            description["config"][NEWEST_FORMAT.key()] = format.into();

            let submit = Submit { description: description.to_string().into(), package: Some(blob(1)), ..submit };
            assert_eq!(refusal(&history, submit.clone(), false), expected);

            history.done(Command::Submit(Box::new(submit)));
            let cluster = history.state.cluster();
            let restored = history.state.clone().into_new_cluster(cluster, [].into(), |_| true);
            assert_eq!(admit_restored(&restored, &topology("words")).err().map(|fault| fault.code()), expected);
        }
    }

    #[test]
    fn checkpoints_can_be_turned_on_but_turned_off_only_in_place() {
        assert_eq!(refusal(&running(Value::Null), version(masters(), "i64"), false), None);
        let off = |in_place| refusal(&running(masters()), version(Value::Null, "i64"), in_place);
        assert_eq!((off(false), off(true)), (Some(CHECKPOINTS_LEFT_BEHIND), None));
    }

    #[test]
    fn an_update_keeps_the_store_and_the_state_types() {
        let history = running(s3("s3://bucket/a", "east"));
        let refusal = |checkpoints, value| refusal(&history, version(checkpoints, value), true);
        assert_eq!(refusal(s3("s3://bucket/a/", "west"), "i64"), None);
        assert_eq!(refusal(s3("s3://bucket/b", "east"), "i64"), Some(CHECKPOINTS_LEFT_BEHIND));
        assert_eq!(refusal(masters(), "i64"), Some(CHECKPOINTS_LEFT_BEHIND));
        assert_eq!(refusal(s3("s3://bucket/a", "east"), "str"), Some(Code::new(5031)));
    }

    #[test]
    fn an_update_drops_the_data_of_a_renamed_component_only_on_request() {
        let history = running(masters());
        for component in [0, 1] {
            let submit = version(masters(), "i64");
            let description: Value = serde_json::from_str(&submit.description).unwrap();
            let id = description["components"][component]["id"].to_string();
            let mut renamed: Value = serde_json::from_str(&submit.description.replace(&id, "\"other\"")).unwrap();
            renamed["name"] = description["name"].clone();
            let with = |description: &Value| Submit { description: description.to_string().into(), ..submit.clone() };

            assert_eq!(refusal(&history, with(&renamed), false), Some(UNMATCHED_STATE));
            renamed["config"][DROP_UNMATCHED.key()] = true.into();
            assert_eq!(refusal(&history, with(&renamed), false), None);
        }
    }

    #[test]
    fn a_lost_slot_loses_no_state_that_is_in_checkpoints() {
        let mut history = running(masters());
        history.registers("w", 1, "w:7500");
        history.assigns("words", &[slot("w", 0)]);
        assert_eq!(losses::of_slot(&history.state, &slot("w", 0), &topology("words"), &SlotReports::default()), None);
    }
}
