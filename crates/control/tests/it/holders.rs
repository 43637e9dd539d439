//! Tests that the package index tracks which masters hold each package.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{Log, blob, raft_id, raft_member, store, with_package};
use proptest::prelude::*;
use squall_control::{Command, State, Supported};
use squall_types::cluster::Revision;
use squall_types::codes;

#[derive(Clone, Debug)]
enum Action {
    Store(u8, u64),
    Lose(u64, BTreeSet<u8>),
    Leave(u64),
    Collect(u8),
}

fn action() -> impl Strategy<Value = Action> {
    let package = || 1_u8..4;
    prop_oneof![
        4 => (package(), 1_u64..5).prop_map(|(package, master)| Action::Store(package, master)),
        4 => (1_u64..5, prop::collection::btree_set(1_u8..5, 0..4)).prop_map(|(master, lost)| Action::Lose(master, lost)),
        1 => (1_u64..4).prop_map(Action::Leave),
        1 => package().prop_map(Action::Collect),
    ]
}

/// A model of the masters and the holders of each package.
struct Model {
    masters: BTreeSet<u64>,
    holders: BTreeMap<u8, BTreeSet<u64>>,
}

impl Model {
    /// Applies an action to the model and the log. Returns the actual and expected event kinds, each `None` for a
    /// refusal or a membership change.
    fn apply(&mut self, action: &Action, log: &mut Log) -> (Option<Vec<&'static str>>, Option<Vec<&'static str>>) {
        let (command, expected) = match action {
            Action::Store(package, master) => {
                let expected = self.masters.contains(master).then(|| {
                    let is_new = !self.holders.contains_key(package);
                    self.holders.entry(*package).or_default().insert(*master);
                    if is_new { vec!["blob-stored"] } else { vec![] }
                });
                (store(*package, &[*master]), expected)
            }
            Action::Lose(master, lost) => {
                let mut held = self.holders.iter_mut().filter(|(package, _)| lost.contains(package));
                let expected = self.masters.contains(master).then(|| {
                    let lost = held.by_ref().filter_map(|(_, holders)| holders.remove(master).then_some("blob-lost"));
                    lost.collect()
                });
                let ids = lost.iter().map(|package| blob(*package)).collect();
                (Command::LoseBlobs { master: raft_id(*master), ids }, expected)
            }
            Action::Leave(master) => {
                if self.masters.len() > 1 && self.masters.remove(master) {
                    self.holders.values_mut().for_each(|holders| holders.retain(|it| it != master));
                    let members =
                        self.masters.iter().map(|id| (raft_id(*id), raft_member(&format!("m{id}"), true))).collect();
                    log.revision += 1;
                    log.state.members_changed(Revision::new(log.revision), &members);
                }
                return (None, None);
            }
            Action::Collect(package) => {
                // All packages but the first are unused, and this makes them old enough to collect.
                log.advance_secs(3_700);
                let expected = (*package > 1 && self.holders.remove(package).is_some()).then(|| vec!["blob-collected"]);
                (Command::CollectBlobs([blob(*package)].into()), expected)
            }
        };
        let outcome = log.run(command);
        (outcome.reply.ok().map(|_| outcome.events.iter().map(squall_control::Event::kind).collect()), expected)
    }
}

proptest! {
    #[test]
    fn package_holders_match_the_model(
        actions in prop::collection::vec(action(), 0..40),
    ) {
        let mut log = Log::at_level(4);
        log.done(store(1, &[1]));
        log.done(with_package("words", 1, false));
        let mut model = Model { masters: [1, 2, 3].into(), holders: [(1, [1].into())].into() };
        for action in &actions {
            let (seen, expected) = model.apply(action, &mut log);
            prop_assert_eq!(seen, expected, "{:?}", action);
            let holders = |of: &BTreeSet<u64>| of.iter().map(|id| raft_id(*id)).collect::<BTreeSet<_>>();
            let held: BTreeMap<_, _> = log.state.blobs().iter().map(|(id, it)| (*id, it.held_by.clone())).collect();
            prop_assert_eq!(held, model.holders.iter().map(|(id, of)| (blob(*id), holders(of))).collect());
            let lost: Vec<_> = model.holders.iter().filter(|(_, of)| of.is_empty()).map(|(id, _)| blob(*id)).collect();
            prop_assert_eq!(log.state.lost_blobs().map(|(id, _)| id).collect::<Vec<_>>(), lost);
            for master in &model.masters {
                let lacks = |(_, of): &(&u8, &BTreeSet<u64>)| !of.is_empty() && !of.contains(master);
                let missing: Vec<_> = model.holders.iter().filter(lacks).map(|(id, _)| blob(*id)).collect();
                prop_assert_eq!(log.state.missing_blobs(raft_id(*master)).map(|(id, _)| id).collect::<Vec<_>>(), missing);
            }
            prop_assert_eq!(&State::decode(&log.state.encode(), Supported::newest()).unwrap(), &log.state);
        }
    }
}

#[test]
fn a_lost_package_keeps_its_references_and_can_be_stored_again() {
    let mut log = Log::at_level(4);
    log.done(store(1, &[2]));
    log.done(with_package("words", 1, false));
    log.done(Command::LoseBlobs { master: raft_id(2), ids: [blob(1)].into() });
    assert_eq!(log.state.lost_blobs().count(), 1);
    log.advance_secs(4_000);
    assert_eq!(log.refused(Command::CollectBlobs([blob(1)].into())).code(), codes::BLOB_IN_USE);
    log.done(with_package("words", 1, true));
    log.done(store(1, &[3]));
    assert_eq!(log.state.lost_blobs().count(), 0);
    assert_eq!(log.state.blobs()[&blob(1)].used_by.len(), 2);
}
