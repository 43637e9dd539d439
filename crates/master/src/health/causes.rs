//! Orders health issues so that each cause comes directly before its consequences.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use squall_control::State;
use squall_proto::v1;
use squall_types::{Code, codes};

use super::checkpoints::{LATE, ROLLED_BACK, WAITING};
use crate::health::issues::topology_of;

/// The codes of a topology's issues that can cause each other, with causes before effects. Losses of data are left out,
/// so that they are never shown as a mere consequence.
const CHAIN: [Code; 15] = [
    codes::SLOT_OUT_OF_MEMORY,
    codes::SLOT_FAILING,
    codes::NO_PROGRAM,
    codes::UNPLACED,
    codes::SLOT_UNREACHED,
    codes::NO_METRICS,
    codes::COMPONENT_PROBLEM,
    codes::COMPONENT_FAILED,
    ROLLED_BACK,
    WAITING,
    LATE,
    codes::NO_PROGRESS,
    codes::TUPLES_FAIL,
    codes::WATERMARK_HELD,
    codes::LAG_GROWS,
];

/// Returns `true` if `effect` can follow from `cause`, which is earlier in [`CHAIN`].
fn can_cause(cause: Code, effect: Code) -> bool {
    match effect {
        codes::SLOT_FAILING | codes::NO_METRICS => cause == codes::SLOT_OUT_OF_MEMORY,
        // A component that is retrying causes no rollback.
        ROLLED_BACK => cause != codes::COMPONENT_PROBLEM,
        WAITING | LATE | codes::NO_PROGRESS | codes::TUPLES_FAIL | codes::WATERMARK_HELD | codes::LAG_GROWS => true,
        _ => false,
    }
}

/// Sorts issues by severity, and lists each issue's consequences directly after it. A cause counts as being as severe
/// as its worst consequence.
///
/// If `state` is given, a lost worker also counts as the cause of its slots' silence.
pub(crate) fn order(state: Option<&State>, concerns: Vec<v1::Concern>) -> Vec<v1::Concern> {
    let link = |it: &v1::Concern| CHAIN.iter().position(|code| it.code.parse() == Ok(*code));
    let links: Vec<_> = concerns.iter().map(|it| topology_of(it).zip(link(it))).collect();
    let mut by_topology = BTreeMap::<_, Vec<_>>::new();
    for (index, (topology, link)) in links.iter().enumerate().filter_map(|(index, it)| Some((index, (*it)?))) {
        by_topology.entry(topology).or_default().push((Reverse(link), index));
    }
    let lost_worker = |topology: &str| {
        let slots = state?.topology(&topology.parse().ok()?)?.slots();
        let workers: BTreeSet<_> = slots.map(|slot| format!("worker {}", slot.worker)).collect();
        concerns.iter().position(|it| it.code.parse() == Ok(codes::WORKER_AMBER) && workers.contains(&it.subject))
    };
    // The nearest explanation wins: a late checkpoint is more likely due to a sink's problem than to an earlier crash.
    let parent = |index: usize| {
        let (topology, effect) = links[index]?;
        let is_cause = |(Reverse(cause), _): &&(_, _)| *cause < effect && can_cause(CHAIN[*cause], CHAIN[effect]);
        let nearest = by_topology.get(topology)?.iter().filter(is_cause).min().map(|(_, index)| *index);
        if CHAIN[effect] == codes::NO_METRICS { lost_worker(topology).or(nearest) } else { nearest }
    };
    let root = |index| std::iter::successors(Some(index), |index| parent(*index)).last().unwrap_or(index);
    let roots: Vec<_> = (0..concerns.len()).map(root).collect();
    let mut worst: Vec<_> = concerns.iter().map(|it| it.health).collect();
    concerns.iter().zip(&roots).for_each(|(it, root)| worst[*root] = worst[*root].max(it.health));
    let key =
        |index: usize| (Reverse(worst[roots[index]]), roots[index], index != roots[index], link(&concerns[index]));
    let keys: Vec<_> = (0..concerns.len()).map(key).collect();
    let mut keyed: Vec<_> = keys.into_iter().zip(concerns).collect();
    keyed.sort_by_key(|(key, _)| *key);
    let finish = |((Reverse(worst), _, consequence, _), it): ((_, _, bool, _), v1::Concern)| v1::Concern {
        health: if consequence { it.health } else { worst },
        consequence,
        ..it
    };
    keyed.into_iter().map(finish).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::issues::{amber, red};
    use crate::testing::{History, slot};

    fn ordered(concerns: Vec<v1::Concern>) -> Vec<String> {
        let mut history = History::new(1);
        history.registers("w", 1, "w:7500");
        history.submits("a", None);
        history.assigns("a", &[slot("w", 0)]);
        let line =
            |it: v1::Concern| format!("{}{:?} {}", if it.consequence { "> " } else { "" }, it.health(), it.cause);
        order(Some(&history.state), concerns).into_iter().map(line).collect()
    }

    #[test]
    fn an_unreachable_server_does_not_explain_data_loss_or_another_topologys_issues() {
        let of = |name: &str| format!("topology {name}");
        let concerns = vec![
            amber(of("a"), codes::ROWS_DROPPED, "dropped", ""),
            amber(of("b"), LATE, "late in b", ""),
            red(of("a"), codes::NO_PROGRESS, "pending", ""),
            amber(of("a"), LATE, "late", ""),
            v1::Concern {
                topology: "a".to_owned(),
                slot: Some((&crate::testing::slot("w", 0)).into()),
                ..amber("worker w".to_owned(), codes::SLOT_OUT_OF_MEMORY, "slot 0 of a: memory", "")
            },
            amber(of("a"), codes::COMPONENT_PROBLEM, "cannot connect", ""),
        ];
        let expected =
            ["Red cannot connect", "> Amber late", "> Red pending", "Amber dropped", "Amber late in b"].into_iter();
        assert_eq!(ordered(concerns), Vec::from_iter(expected.chain(["Amber slot 0 of a: memory"])));
    }

    #[test]
    fn a_lost_worker_explains_only_the_silence_of_its_own_slots() {
        let concerns = |worker: &str| {
            ordered(vec![
                amber("topology a".to_owned(), WAITING, "waiting", ""),
                amber("topology a".to_owned(), codes::NO_METRICS, "silent", ""),
                amber(format!("worker {worker}"), codes::WORKER_AMBER, "cut off", ""),
            ])
        };
        assert_eq!(concerns("w"), ["Amber cut off", "> Amber silent", "> Amber waiting"]);
        assert_eq!(concerns("other"), ["Amber silent", "> Amber waiting", "Amber cut off"]);
    }
}
