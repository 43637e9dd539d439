//! A new value of a secret reaches every topology that works with it, and a wrong one stops none for long.

use super::*;
use crate::State;
use crate::registry::{NewSecret, RegistryCommand, RegistryEvent, SecretKeyId};

/// Runs `t0`, `t1` and `t2` with checkpoints. Their secrets `user` and `password` are both `old`.
fn running() -> Cluster {
    let mut cluster = Cluster::new(&["w1"]);
    cluster.history.done(RegistryCommand::UseSecretKey(SecretKeyId(1)).into());
    cluster.set("user", "old", false);
    cluster.set("password", "old", false);

    for number in 0..3 {
        cluster.history.submits_with_checkpoints(&format!("t{number}"));
        cluster.history.assigns(&format!("t{number}"), &[history::slot("w1", number)]);
    }
    cluster.run_for(1);
    cluster
}

impl Cluster {
    fn set(&mut self, name: &str, value: &str, erases_previous: bool) {
        let topologies = ["t0", "t1", "t2"].map(topology).into();
        let secret = NewSecret {
            name: name.parse().unwrap(),
            key: SecretKeyId(1),
            sealed: value.into(),
            topologies,
            erases_previous,
        };
        self.history.done(RegistryCommand::RollOutSecret(secret).into());
    }

    /// Returns the values of a topology, as `PASSWORD/USER`.
    fn login(&self, name: &str) -> String {
        let name = topology(name);
        let values = self.history.state.secret_values(&name).map(|(_, value)| String::from_utf8_lossy(value));
        Vec::from_iter(values).join("/")
    }

    fn logins(&self) -> [String; 3] {
        ["t0", "t1", "t2"].map(|name| self.login(name))
    }

    /// Runs with a server that accepts these logins. Returns the most topologies that it refused at once.
    fn serve(&mut self, seconds: u64, accepted: &[&str]) -> usize {
        let mut most = 0;
        for _ in 0..seconds {
            let mut refused = 0;
            for name in ["t0", "t1", "t2"] {
                let mut opening = Opening::Opened;
                if !accepted.contains(&&*self.login(name)) {
                    opening =
                        Opening::Pending(Obstacle { cause: "denied".to_owned(), is_final: true, is_refusal: true });
                    refused += 1;
                }
                let secrets = ["user", "password"].map(|secret| (secret.parse().unwrap(), opening.clone()));
                self.secrets.insert(topology(name), secrets.into());
            }
            most = most.max(refused);
            self.run_for(1);

            let state = &self.history.state;
            assert_eq!(&State::decode(&state.encode(), Supported::newest()).unwrap(), state);
        }
        most
    }

    fn restarts(&self) -> usize {
        self.count_events(
            |event| matches!(event, EventKind::Registry(it) if matches!(**it, RegistryEvent::Restarted(..))),
        )
    }

    fn keeps_previous_value(&self) -> bool {
        !self.history.state.rollouts().is_empty()
    }
}

#[test]
fn a_right_value_reaches_each_topology_in_turn_and_the_previous_one_is_then_erased() {
    let mut cluster = running();
    cluster.set("password", "new", false);
    assert_eq!(cluster.logins(), ["old/old"; 3]);

    cluster.serve(1, &["old/old", "new/old"]);
    assert_eq!(cluster.logins(), ["new/old", "old/old", "old/old"]);

    cluster.serve(10, &["old/old", "new/old"]);
    assert_eq!(cluster.logins(), ["new/old"; 3]);
    assert_eq!((cluster.restarts(), cluster.keeps_previous_value()), (3, false));
}

#[test]
fn a_wrong_value_pauses_one_topology_once_even_across_an_election() {
    let mut cluster = running();
    cluster.set("password", "typo", false);
    assert_eq!(cluster.serve(3, &["old/old"]), 1);

    cluster.elect();
    assert_eq!(cluster.serve(120, &["old/old"]), 1);
    assert_eq!((cluster.logins(), cluster.restarts()), (["old/old"; 3].map(str::to_owned), 2));

    cluster.set("password", "old", false);
    cluster.serve(10, &["old/old"]);
    assert_eq!((cluster.restarts(), cluster.keeps_previous_value()), (2, false), "the old value needs no restart");
}

#[test]
fn a_value_that_was_set_too_early_is_tried_again_when_it_is_repeated_or_the_old_one_is_refused() {
    for repeats in [true, false] {
        let mut cluster = running();
        cluster.set("password", "new", false);
        cluster.serve(20, &["old/old"]);

        if repeats {
            cluster.set("password", "new", false);
            cluster.serve(10, &["old/old", "new/old"]);
        } else {
            cluster.serve(10, &["new/old"]);
        }
        assert_eq!((cluster.logins(), cluster.keeps_previous_value()), (["new/old"; 3].map(str::to_owned), false));
    }
}

#[test]
fn a_second_wrong_value_keeps_the_last_one_that_worked() {
    let mut cluster = running();
    cluster.set("password", "typo", false);
    cluster.serve(2, &["old/old"]);
    cluster.set("password", "other typo", false);

    cluster.serve(30, &["old/old"]);
    assert_eq!(cluster.logins(), ["old/old"; 3]);
}

#[test]
fn two_values_that_work_only_together_are_tried_together() {
    for pause in [0, 2, 20] {
        let mut cluster = running();
        cluster.set("user", "new", false);
        cluster.serve(pause, &["old/old", "new/new"]);
        cluster.set("password", "new", false);

        cluster.serve(30, &["old/old", "new/new"]);
        assert_eq!(cluster.logins(), ["new/new"; 3], "after {pause} s");
    }
}

#[test]
fn a_topology_that_works_with_neither_value_tries_ever_less_often() {
    let mut cluster = running();
    cluster.set("password", "new", false);
    cluster.serve(600, &[]);

    assert!((6..=36).contains(&cluster.restarts()), "{}", cluster.restarts());
    assert!(cluster.keeps_previous_value());
}

#[test]
fn a_leaked_value_is_erased_at_once() {
    let mut cluster = running();
    cluster.set("password", "new", true);

    assert_eq!(cluster.logins(), ["new/old"; 3]);
    assert_eq!((cluster.restarts(), cluster.keeps_previous_value()), (3, false));
}

#[test]
fn a_topology_that_could_lose_state_keeps_its_value() {
    let mut cluster = Cluster::new(&["w1"]);
    cluster.history.done(RegistryCommand::UseSecretKey(SecretKeyId(1)).into());
    cluster.set("password", "old", false);
    cluster.history.submits("t0", None);
    cluster.history.assigns("t0", &[history::slot("w1", 0)]);

    cluster.set("password", "new", false);
    cluster.serve(60, &["new"]);
    assert_eq!((&*cluster.login("t0"), cluster.restarts()), ("old", 0));
}
