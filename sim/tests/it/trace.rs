//! Tests that a seed determines the whole run. As in `cargo xtask sim`, each seed runs in a separate process, because
//! some counters are process-wide.

use std::process::Command;

fn trace(seed: u64) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_squall-sim"));
    let output = command.args(["run", &seed.to_string(), "--trace"]).output().unwrap();
    assert!(output.status.success(), "seed {seed}: {}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a seed twice, checks that both traces are equal, and returns one.
fn repeatable_trace(seed: u64) -> String {
    let (first, second) = (trace(seed), trace(seed));
    assert!(first == second, "seed {seed}");
    assert!(first.lines().count() > 200, "{first}");
    first
}

#[test]
fn the_same_seed_gives_the_same_trace_to_the_byte() {
    repeatable_trace(1);
}

mod soak {
    #[test]
    #[ignore = "soak"]
    fn more_seeds_give_the_same_trace_to_the_byte() {
        let traces: std::collections::BTreeSet<_> = (2..=5).map(super::repeatable_trace).collect();
        assert_eq!(traces.len(), 4);
    }

    /// With each of these seeds, an invariant once reported a false violation. In the first three, a rebalance
    /// correctly does not wait for a dead slot. In the last, a disk is lost after it has acknowledged an entry.
    #[test]
    #[ignore = "soak"]
    fn seeds_that_once_failed_pass() {
        for seed in [3_000_053, 3_000_062, 3_000_279, 3_000_326] {
            super::trace(seed);
        }
    }
}
