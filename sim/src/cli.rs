//! The command line of both simulations.

use clap::{Parser, Subcommand};

use crate::plant::Bug;

/// Runs a deterministic simulation.
#[derive(Parser)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Simulate one seed.
    Run {
        /// The seed.
        seed: u64,
        /// Print everything that happens.
        #[arg(long)]
        trace: bool,
        /// Inject a bug.
        #[arg(long, value_enum, default_value_t = Bug::None)]
        plant: Bug,
    },
    /// Simulate many seeds.
    Many {
        /// The first seed.
        #[arg(long)]
        from: u64,
        /// The number of seeds.
        #[arg(long)]
        seeds: u64,
    },
    /// Check that injected bugs are detected.
    Hunt {
        /// The bug to inject [default: each in turn].
        bug: Option<Bug>,
        /// The most seeds to try for each bug.
        #[arg(long, default_value_t = 800)]
        seeds: u64,
    },
}
