//! Tests cluster formation under message loss and arbitrary restarts.

use std::collections::BTreeSet;

use proptest::prelude::*;
use squall_types::cluster::{ClusterId, Epoch, FeatureLevel, MasterName, RaftId};

use super::core::{Decision, Formation, Identity, Seed, SeedRefused, Waiting};

fn address(number: usize) -> String {
    format!("m{number}:7400")
}

fn name(number: usize) -> MasterName {
    format!("m{number}").parse().unwrap()
}

fn id(number: usize) -> RaftId {
    RaftId::new(100 + number as u64).unwrap()
}

fn list(count: usize) -> Vec<String> {
    (0..count).map(address).collect()
}

fn formation(number: usize, listed: Vec<String>) -> Formation {
    Formation::new(id(number), address(number), listed)
}

fn empty(number: usize, listed: Vec<String>) -> Identity {
    Identity {
        id: id(number),
        name: name(number),
        cluster: None,
        epoch: Epoch::ZERO,
        knows_asker: false,
        undecided: false,
        member_there: None,
        listed,
        level: FeatureLevel::new(1),
    }
}

fn knowing(number: usize, cluster: u64, knows_asker: bool) -> Identity {
    Identity { cluster: ClusterId::new(cluster), knows_asker, ..empty(number, list(3)) }
}

fn waits(formation: &Formation) -> Waiting {
    match formation.decide() {
        Decision::Wait(waiting) => waiting,
        decided => panic!("{decided:?}"),
    }
}

#[test]
fn a_single_master_founds_a_cluster_once_it_has_reached_itself() {
    let mut alone = formation(0, Vec::new());
    assert_eq!(waits(&alone), Waiting::Silent(list(1)));
    alone.record_response(&address(0), empty(0, list(1)));
    assert_eq!(alone.level(), FeatureLevel::new(1));
    let Decision::Found(founders) = alone.decide() else { panic!() };
    assert_eq!(founders.iter().map(|it| it.id).collect::<Vec<_>>(), [id(0)]);
}

#[test]
fn the_first_listed_master_founds_the_cluster_and_the_others_wait() {
    let [mut first, mut second] = [0, 1].map(|number| formation(number, list(3)));
    for number in 0..3 {
        first.record_response(&address(number), empty(number, list(3)));
        second.record_response(&address(number), empty(number, list(3)));
    }
    assert!(matches!(first.decide(), Decision::Found(founders) if founders.len() == 3));
    assert_eq!(waits(&second), Waiting::First { first: address(0) });
}

#[test]
fn founding_needs_a_response_from_every_master_in_the_same_round() {
    let mut first = formation(0, list(3));
    (0..3).for_each(|number| first.record_response(&address(number), empty(number, list(3))));
    first.start_round();
    (0..2).for_each(|number| first.record_response(&address(number), empty(number, list(3))));
    assert_eq!(waits(&first), Waiting::Silent(vec![address(2)]));
}

#[test]
fn a_master_that_lost_its_disk_waits_and_advises_a_replacement() {
    let mut wiped = formation(0, list(3));
    wiped.record_response(&address(0), empty(0, list(3)));
    let knows_another_there = Identity { member_there: Some(name(0)), ..knowing(1, 7, false) };
    wiped.record_response(&address(1), knows_another_there);
    let waiting = waits(&wiped);
    assert!(waiting.next_step().ends_with("squall masters replace m0"), "{}", waiting.next_step());
}

#[test]
fn a_new_master_advises_adding_it_whether_or_not_it_lists_itself() {
    for listed in [list(3), list(6)] {
        let mut new = formation(5, listed);
        new.record_response(&address(1), knowing(1, 7, false));
        assert!(waits(&new).next_step().ends_with("squall masters add m5:7400"));
    }
}

#[test]
fn an_added_master_joins_even_if_others_do_not_respond() {
    let mut new = formation(5, list(3));
    new.record_response(&address(1), knowing(1, 7, false));
    new.record_response(&address(2), knowing(2, 7, true));
    assert_eq!(new.decide(), Decision::Join(ClusterId::new(7).unwrap()));
}

#[test]
fn a_founder_waits_for_the_seed_until_the_cluster_has_committed() {
    let mut new = formation(0, list(3));
    let undecided = |number| Identity { undecided: true, ..knowing(number, 7, true) };
    new.record_response(&address(1), undecided(1));
    assert_eq!(waits(&new), Waiting::Seed { at: address(1) });
    new.record_response(&address(2), knowing(2, 7, false));
    assert_eq!(waits(&new), Waiting::Seed { at: address(1) }, "who doesn't know this one doesn't count");
    new.record_response(&address(2), knowing(2, 7, true));
    assert_eq!(new.decide(), Decision::Join(ClusterId::new(7).unwrap()));
}

#[test]
fn two_clusters_in_one_list_are_reported() {
    let mut new = formation(0, list(3));
    new.record_response(&address(1), knowing(1, 7, true));
    new.record_response(&address(2), knowing(2, 8, false));
    assert_eq!(waits(&new), Waiting::TwoClusters { one: address(1), other: address(2) });
}

#[test]
fn inconsistent_lists_are_reported_before_a_cluster_is_founded() {
    let mut other = formation(0, list(2));
    other.record_response(&address(0), empty(0, list(2)));
    other.record_response(&address(1), empty(1, list(3)));
    assert!(matches!(waits(&other), Waiting::OtherList { at, .. } if at == address(1)));

    let mut twice = formation(0, list(2));
    twice.record_response(&address(0), empty(0, list(2)));
    twice.record_response(&address(1), empty(0, list(2)));
    assert!(matches!(waits(&twice), Waiting::Twice { .. }));

    let mut namesakes = formation(0, list(2));
    namesakes.record_response(&address(0), empty(0, list(2)));
    namesakes.record_response(&address(1), Identity { name: name(0), ..empty(1, list(2)) });
    assert!(matches!(waits(&namesakes), Waiting::Namesakes { .. }));

    let mut unlisted = formation(5, list(2));
    (0..2).for_each(|number| unlisted.record_response(&address(number), empty(number, list(2))));
    assert_eq!(waits(&unlisted), Waiting::NotListed);

    let mut repeated = formation(0, [list(2), list(2)].concat());
    (0..2).for_each(|number| repeated.record_response(&address(number), empty(number, list(2))));
    assert!(matches!(repeated.decide(), Decision::Found(founders) if founders.len() == 2));
}

#[test]
fn a_seed_is_accepted_only_by_the_disks_that_it_lists() {
    let cluster = ClusterId::new(7).unwrap();
    let mut first = formation(0, list(2));
    (0..2).for_each(|number| first.record_response(&address(number), empty(number, list(2))));
    let Decision::Found(founders) = first.decide() else { panic!() };
    let seed = Seed { cluster, founders };
    assert_eq!(formation(1, list(2)).accept(&seed), Ok(()));
    assert_eq!(formation(2, list(2)).accept(&seed), Err(SeedRefused::NotNamed(id(2))));
}

/// One master's disk and process.
#[derive(Debug)]
struct Node {
    disk: u64,
    formation: Formation,
    /// The cluster on its disk.
    cluster: Option<ClusterId>,
    /// The seed on its disk. A master that has joined has none until the leader sends it a snapshot.
    seed: Option<Seed>,
}

/// One action of a master, with the messages that are delivered.
#[derive(Clone, Debug)]
enum Step {
    /// The master polls all others and acts on the result. Each bit of the value decides whether one response or seed
    /// is delivered.
    Round { node: usize, answers: u8, seeds: u8 },
    /// The master's process restarts.
    Restart { node: usize },
    /// An earlier seed arrives late.
    Late { seed: usize, to: usize },
    /// The master's disk is replaced by an empty one.
    Wipe { node: usize },
    /// Each cluster that has a quorum commits an entry.
    Decide,
}

fn steps(wipes: bool) -> impl Strategy<Value = Vec<Step>> {
    let round = (0..5_usize, any::<u8>(), any::<u8>());
    let round = prop_oneof![round.clone(), round.prop_map(|(node, _, seeds)| (node, 0xff, seeds))]
        .prop_map(|(node, answers, seeds)| Step::Round { node, answers, seeds });
    let restart = (0..5_usize).prop_map(|node| Step::Restart { node });
    let late = (0..5_usize, 0..5_usize).prop_map(|(seed, to)| Step::Late { seed, to });
    let wipe = (0..5_usize).prop_map(|node| Step::Wipe { node });
    let step = prop_oneof![12 => round, 3 => restart, 2 => late, 2 => Just(Step::Decide), u32::from(wipes) => wipe];
    prop::collection::vec(step, 0..60)
}

#[derive(Debug)]
struct World {
    nodes: Vec<Node>,
    sent: Vec<Seed>,
    /// The clusters that have committed an entry.
    decided: BTreeSet<ClusterId>,
    disks: u64,
}

impl World {
    fn new(count: usize) -> Self {
        let mut world = Self { nodes: Vec::new(), sent: Vec::new(), decided: BTreeSet::new(), disks: 0 };
        world.nodes = (0..count).map(|number| world.fresh(number, count)).collect();
        world
    }

    fn fresh(&mut self, number: usize, count: usize) -> Node {
        self.disks += 1;
        let formation = Formation::new(RaftId::new(self.disks).unwrap(), address(number), list(count));
        Node { disk: self.disks, formation, cluster: None, seed: None }
    }

    fn identity(&self, of: usize, asker: u64) -> Identity {
        let node = &self.nodes[of];
        let mut seeds = self.sent.iter().filter(|seed| Some(seed.cluster) == node.cluster);
        let knows = seeds.any(|seed| seed.founders.iter().any(|founder| founder.id.get() == asker));
        Identity {
            id: RaftId::new(node.disk).unwrap(),
            name: name(of),
            cluster: node.cluster,
            epoch: Epoch::ZERO,
            knows_asker: knows,
            undecided: node.cluster.is_some_and(|cluster| !self.decided.contains(&cluster)),
            member_there: None,
            listed: node.formation.listed().to_vec(),
            level: FeatureLevel::new(1),
        }
    }

    fn take(&mut self, number: usize, seed: &Seed) {
        let node = &mut self.nodes[number];
        if node.cluster.is_none() && node.formation.accept(seed).is_ok() {
            node.cluster = Some(seed.cluster);
            node.seed = Some(seed.clone());
        }
    }

    fn round(&mut self, number: usize, answers: u8, seeds: u8) {
        let count = self.nodes.len();
        if self.nodes[number].cluster.is_none() {
            let asker = self.nodes[number].disk;
            let responses: Vec<_> = (0..count)
                .filter(|other| answers >> other & 1 == 1)
                .map(|other| (address(other), self.identity(other, asker)))
                .collect();
            let node = &mut self.nodes[number];
            node.formation.start_round();
            responses.into_iter().for_each(|(at, identity)| node.formation.record_response(&at, identity));
            match node.formation.decide() {
                Decision::Found(founders) => {
                    let cluster = ClusterId::new(1_000 + self.sent.len() as u64).unwrap();
                    let seed = Seed { cluster, founders };
                    node.cluster = Some(cluster);
                    node.seed = Some(seed.clone());
                    self.sent.push(seed);
                }
                Decision::Join(cluster) => node.cluster = Some(cluster),
                Decision::Wait(_) => {}
            }
        }
        if let Some(seed) = self.nodes[number].seed.clone() {
            (0..count).filter(|other| seeds >> other & 1 == 1).for_each(|other| self.take(other, &seed));
        }
    }

    fn step(&mut self, step: &Step) {
        let count = self.nodes.len();
        match *step {
            Step::Round { node, answers, seeds } => self.round(node % count, answers, seeds),
            Step::Restart { node } => {
                let (number, node) = (node % count, &mut self.nodes[node % count]);
                node.formation = Formation::new(RaftId::new(node.disk).unwrap(), address(number), list(count));
            }
            Step::Late { seed, to } => {
                if let Some(seed) = self.sent.get(seed).cloned() {
                    self.take(to % count, &seed);
                }
            }
            Step::Wipe { node } => {
                let fresh = self.fresh(node % count, count);
                self.nodes[node % count] = fresh;
            }
            // A majority must have the seed before it can elect a leader.
            Step::Decide => self.decided.extend(self.seeded()),
        }
    }

    /// Returns the clusters whose seed is on a majority of their founders' disks.
    fn seeded(&self) -> Vec<ClusterId> {
        let has = |seed: &Seed| {
            let named = |node: &&Node| seed.founders.iter().any(|it| it.id.get() == node.disk);
            let with_it = |node: &&Node| node.seed.as_ref().is_some_and(|it| it.cluster == seed.cluster);
            self.nodes.iter().filter(named).filter(with_it).count() * 2 > seed.founders.len()
        };
        self.sent.iter().filter(|seed| has(seed)).map(|seed| seed.cluster).collect()
    }

    fn clusters(&self) -> BTreeSet<ClusterId> {
        self.nodes.iter().filter_map(|node| node.cluster).collect()
    }

    /// Counts the clusters that a majority of their founders belongs to, and that can therefore commit.
    fn alive(&self) -> usize {
        let holds = |seed: &&Seed| {
            let held = |node: &&Node| {
                node.cluster == Some(seed.cluster) && seed.founders.iter().any(|it| it.id.get() == node.disk)
            };
            self.nodes.iter().filter(held).count() * 2 > seed.founders.len()
        };
        self.sent.iter().filter(holds).count()
    }
}

proptest! {
    #[test]
    fn without_disk_loss_all_masters_form_exactly_one_cluster(
        count in 1_usize..6, steps in steps(false),
    ) {
        let mut world = World::new(count);
        for step in &steps {
            world.step(step);
            prop_assert!(world.clusters().len() <= 1, "{world:?}");
        }
        for number in (0..count).chain(0..count) {
            world.round(number, 0xff, 0xff);
        }
        prop_assert!(world.nodes.iter().all(|node| node.cluster.is_some()), "{world:?}");
        prop_assert_eq!(world.clusters().len(), 1);
    }

    #[test]
    fn losing_one_disk_at_any_time_leaves_a_working_cluster(
        count in 3_usize..6, steps in steps(false), lost in 0..5_usize,
    ) {
        let mut world = World::new(count);
        steps.iter().for_each(|step| world.step(step));
        world.step(&Step::Wipe { node: lost });
        for number in (0..count).chain(0..count) {
            world.round(number, 0xff, 0xff);
        }
        let has_state = world.nodes.iter().any(|node| node.seed.is_some());
        prop_assert!(has_state && world.alive() == 1, "{world:?}");
    }

    #[test]
    fn at_most_one_cluster_can_commit_even_if_disks_are_lost(count in 1_usize..6, steps in steps(true)) {
        let mut world = World::new(count);
        for step in &steps {
            world.step(step);
            prop_assert!(world.alive() <= 1, "{world:?}");
        }
    }
}
