//! Finds members that have moved, by asking the listed masters for their Raft ids.
//!
//! A master that moves alone tells the others its new address when it calls them. If several move at once, none knows
//! where to call, and the log cannot record the new addresses without a leader.

use squall_types::cluster::{ClusterId, RaftId};

use super::core::Identity;

/// Returns the members that answered at another address than the one that `known` returns for them. `known` returns
/// `None` for masters that are not members.
pub(super) fn moved<'a>(
    cluster: ClusterId,
    known: impl Fn(RaftId) -> Option<&'a str>,
    answers: &[(String, Identity)],
) -> Vec<(RaftId, String)> {
    let ours = || answers.iter().filter(|(_, it)| it.cluster == Some(cluster));
    let has_moved = |id| known(id).is_some_and(|known| !ours().any(|(at, it)| it.id == id && at == known));
    ours().filter(|(_, it)| has_moved(it.id)).map(|(at, it)| (it.id, at.clone())).collect()
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::{Epoch, FeatureLevel};

    use super::*;

    /// Returns the address changes that are detected in cluster 7, whose members 1 and 2 are known at addresses `a` and
    /// `b`.
    fn moves(answers: &[(&str, u64, u64)]) -> Vec<(u64, String)> {
        let answer = |(at, id, cluster): &(&str, u64, u64)| {
            let identity = Identity {
                id: RaftId::new(*id).unwrap(),
                name: "m".parse().unwrap(),
                cluster: ClusterId::new(*cluster),
                epoch: Epoch::new(1),
                knows_asker: true,
                undecided: false,
                member_there: None,
                listed: Vec::new(),
                level: FeatureLevel::new(1),
            };
            ((*at).to_owned(), identity)
        };
        let known = |id: RaftId| ["a", "b"].get(id.get() as usize - 1).copied();
        let moves = moved(ClusterId::new(7).unwrap(), known, &answers.iter().map(answer).collect::<Vec<_>>());
        moves.into_iter().map(|(id, at)| (id.get(), at)).collect()
    }

    #[test]
    fn a_member_has_moved_only_if_it_answers_elsewhere_and_not_at_its_known_address() {
        assert_eq!(moves(&[("a", 1, 7), ("x", 2, 7)]), [(2, "x".to_owned())]);
        assert_eq!(moves(&[("b", 1, 7), ("a", 2, 7)]), [(1, "b".to_owned()), (2, "a".to_owned())]);
        assert_eq!(moves(&[("a", 1, 7), ("alias", 1, 7)]), []);
        assert_eq!(moves(&[("x", 1, 8), ("y", 2, 0), ("z", 3, 7)]), [], "another cluster, no cluster, no member");
    }
}
