//! Tests that a seed determines the whole run. Each seed runs in a separate process, as in `cargo xtask sim --slots`.

use std::process::Command;

fn trace(seed: u64) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_squall-sim-slots"));
    let output = command.args(["run", &seed.to_string(), "--trace"]).output().unwrap();
    assert!(output.status.success(), "seed {seed}: {}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns a seed's trace, after checking that a second run gives the same one.
fn repeatable_trace(seed: u64) -> String {
    let (first, second) = (trace(seed), trace(seed));
    assert!(first == second, "seed {seed}:\n{first}\n{second}");
    assert!(first.lines().count() > 20, "{first}");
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
        assert!(super::repeatable_trace(2) != super::repeatable_trace(3));
    }
}
