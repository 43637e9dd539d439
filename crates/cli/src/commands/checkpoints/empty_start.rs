//! The option that accepts a start with empty state.

/// The option `--start-empty`.
#[derive(clap::Args)]
pub struct EmptyStartArgs {
    /// Start with empty state, even if that overwrites a killed pipeline's totals, or loses keyed state in place
    #[arg(long)]
    pub start_empty: bool,
}
