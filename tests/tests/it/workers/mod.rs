//! Workers and their slots as real processes: a topology runs on several, and goes on when they die.

mod checkpoints;
mod deaths;
mod deployments;
mod guard;
mod health;
mod life;
mod lines;
mod metrics;
mod moves;
mod restored;
mod rolling_upgrade;
mod secured;
mod slot_inputs;
mod upgrades;
