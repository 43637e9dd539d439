//! Runs the operator's tutorial as written, with only the addresses replaced.

use std::os::unix::fs::symlink;
use std::process::Command;

use squall_test_servers::{Postgres, wait_for};
use squall_tests::Daemon;

use super::site::Site;

const PAGE: &str = include_str!("../../../../docs/operations/tutorial.md");

/// Marks the end of each block's output.
const END: &str = "END-OF-BLOCK";

#[test]
fn the_operators_tutorial_runs_as_written() {
    let postgres = Postgres::start();
    let site = Site::empty();
    let psql = postgres.client("psql");
    symlink(psql.get_program(), site.path("psql")).unwrap();
    symlink(&site.binary, site.path("squall")).unwrap();

    let page = PAGE.replace("127.0.0.", site.host(0).strip_suffix('0').unwrap());
    let page = page.replace("postgres://$USER@localhost/shop", &postgres.url());
    let blocks: Vec<_> = page.split("```").skip(1).step_by(2).collect();
    let commands: Vec<_> = blocks.iter().filter_map(|block| block.strip_prefix("sh\n")).collect();
    let mark = format!("echo {END}\n");
    site.write("tutorial.sh", &format!("{}{mark}", commands.join(mark.as_str())));

    let home = site.path("");
    let mut bash = Command::new("bash");
    bash.args(["-e", "tutorial.sh"]).current_dir(&home).env_clear();
    bash.envs(psql.get_envs().filter_map(|(name, value)| Some((name, value?))));
    bash.env("PATH", format!("{}:/usr/bin:/bin", home.display())).env("HOME", &home);
    let mut shell = Daemon::start(&mut bash, &site.path("output")).unwrap();

    // The commands wait for each total. A `text` block is a part of the output of the commands before it.
    let mut finished = 0;
    for block in blocks {
        if let Some(expected) = block.strip_prefix("text\n") {
            let output = site.read("output");
            assert!(output.split(END).nth(finished - 1).unwrap().contains(expected), "no {expected:?} in\n{output}");
            continue;
        }

        finished += 1;
        wait_for(block, || {
            let is_running = shell.ended().unwrap().is_none();
            let output = site.read("output");
            let is_done = output.matches(END).count() >= finished;
            assert!(is_done || is_running, "a command failed in\n{block}\n{output}");
            if is_done { Ok(()) } else { Err(output) }
        });
    }
    assert!(site.read("output").contains("\n150\n"));
}
