//! The `postgres-cdc` source, in local runs of the real binary. Each case has a database of its own on one server.

mod constraints;
mod footprint;
mod migrations;
pub mod parts;
pub mod pgbench;
mod soak;
mod switchover;
mod tables;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::process::{Pid, Signal, kill_process};
use squall_test_servers::{Postgres, wait_for};
use tempfile::TempDir;

/// A database of a server.
pub struct Database<'a> {
    server: &'a Postgres,
    pub url: String,
}

impl<'a> Database<'a> {
    pub fn create(server: &'a Postgres, name: &str) -> Self {
        server.psql(&format!("CREATE DATABASE {name}"));
        Self::open(server, name)
    }

    fn open(server: &'a Postgres, name: &str) -> Self {
        Self { server, url: format!("postgres://postgres@{}/{name}", server.address()) }
    }

    #[track_caller]
    pub fn psql(&self, sql: &str) -> String {
        self.server.try_psql_at(&self.url, sql).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Waits until a query returns `true`. `context` describes the topology if it never does.
    #[track_caller]
    pub fn wait_until(&self, query: &str, context: impl Fn() -> String) {
        // The description can be slow to get, so only a failure fetches it.
        let describe = || std::fmt::from_fn(|f| f.write_str(&context()));
        wait_for(query, || if self.psql(query) == "t" { Ok(()) } else { Err(describe()) });
    }
}

/// `squall run` with a state directory. Dropping it kills the process.
pub struct Run {
    child: Option<Child>,
    secrets: Vec<(&'static str, String)>,
    folder: TempDir,
}

impl Run {
    pub fn new(file: &str, secrets: &[(&'static str, &str)]) -> Self {
        let secrets = secrets.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        let run = Self { child: None, secrets, folder: tempfile::tempdir().unwrap() };
        fs::write(run.path("p.toml"), format!("{file}\n[checkpoints]\ninterval = \"100ms\"\n")).unwrap();
        run
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn edit(&self, from: &str, to: &str) {
        let file = fs::read_to_string(self.path("p.toml")).unwrap();
        assert!(file.contains(from), "{file}");
        fs::write(self.path("p.toml"), file.replacen(from, to, 1)).unwrap();
    }

    /// Kills any running process, and starts a new one with an empty log.
    pub fn start(&mut self) {
        self.start_with(&["--state", "state"]);
    }

    pub fn start_with(&mut self, flags: &[&str]) {
        self.kill();
        let mut command = Command::new(squall_tests::binary::squall());
        command.args(["run", "p.toml", "--cores", "2"]).args(flags).envs(self.secrets.clone());
        command.current_dir(self.folder.path()).stdin(Stdio::null()).stdout(Stdio::null());
        self.child = Some(command.stderr(File::create(self.path("log")).unwrap()).spawn().unwrap());
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Stops the process as Ctrl-C does, and returns its log.
    pub fn stop(&mut self) -> String {
        let mut child = self.child.take().unwrap();
        kill_process(Pid::from_child(&child), Signal::INT).unwrap();
        child.wait().unwrap();
        self.log()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    /// Waits until the process fails, and asserts that its log has `cause`.
    #[track_caller]
    pub fn assert_fails(&mut self, cause: &str) {
        let (log, child) = (self.path("log"), self.child.as_mut().unwrap());
        let status = wait_for(cause, || child.try_wait().unwrap().ok_or_else(|| fs::read_to_string(&log).unwrap()));
        assert!(!status.success() && self.log().contains(cause), "{status}, without {cause:?}:\n{}", self.log());
        self.child = None;
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The cases that hold for every version of PostgreSQL. A soak repeats them on the newest.
const CASES: &[fn(&Postgres)] = &[
    tables::every_type_and_change_arrives,
    tables::setup_errors_name_the_statement_that_fixes_them,
    tables::extreme_values_survive_with_the_chosen_fields,
    tables::limits_of_a_role_or_a_publication_are_named,
    migrations::retyped_and_replaced_columns_are_loaded_again,
    migrations::renamed_columns_and_tables_are_followed,
    migrations::a_dropped_partition_reloads_only_its_table,
    tables::no_change_after_a_dropped_key_is_committed,
    tables::a_gap_in_the_log_is_an_error,
    tables::a_table_that_may_have_missed_changes_is_loaded_again,
    tables::a_renamed_value_of_an_enum_reaches_the_old_rows,
    tables::a_partitioned_table_is_followed,
    tables::the_summary_counts_the_rows_of_each_spout,
    tables::a_crash_during_the_snapshot_commits_none_of_it,
    footprint::a_stored_generated_column_blocks_no_write,
    footprint::a_partition_that_has_lost_its_identity_is_refused,
    footprint::tables_whose_writes_are_at_risk_get_a_warning,
    footprint::a_run_without_state_has_its_own_publication,
    footprint::a_failed_first_start_drops_only_what_it_created,
    footprint::a_failed_sink_leaves_the_slot_only_after_a_checkpoint,
];

/// Runs cases side by side, and then one that needs the server to itself.
fn run_cases(server: &Postgres, cases: &[fn(&Postgres)]) {
    // The source limits the time of its cleanup, so the cases must not starve each other.
    const THREADS: usize = 4;
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                    case(server);
                }
            });
        }
    });

    footprint::a_stop_while_the_slot_is_created_leaves_nothing(server);
}

#[test]
fn tables_are_followed_through_changes_and_failures() {
    let mut server = Postgres::start();
    let more = [
        tables::a_snapshot_that_is_staged_in_parts_is_one_transaction,
        parts::a_snapshot_reaches_files_once_in_parts,
        super::recipes::live_table,
    ];
    run_cases(&server, &[&more, CASES].concat());
    pgbench::the_example_equals_the_batch_query(&mut server);
}

#[test]
fn tables_are_followed_on_postgres_18() {
    let cases = [
        tables::every_type_and_change_arrives,
        footprint::a_stored_generated_column_blocks_no_write,
        footprint::a_virtual_column_is_refused_before_it_blocks_writes,
        footprint::only_the_default_publication_is_repaired,
        tables::a_snapshot_outlasts_the_timeouts_of_its_role,
    ];
    run_cases(&Postgres::start_18(), &cases);
}
