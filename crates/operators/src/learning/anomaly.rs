//! The options of the `anomaly` bolt.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::half_space::HalfSpaceTrees;
use super::z_score::ZScore;
use super::{Common, MAX_MAGNITUDE};
use crate::operator::{Operator, OperatorError, OperatorInput, OperatorOptions};

/// Appends a score that says how unusual a row is, compared with the earlier rows of its key.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AnomalyOptions {
    /// The columns that select a model. By default, there is one model for all rows.
    #[serde(default)]
    pub key: Vec<String>,
    /// The algorithm. Defaults to `zscore`.
    #[serde(default)]
    pub method: AnomalyMethod,
    /// SQL expressions with numeric or boolean values. `zscore` takes exactly one.
    pub features: Vec<String>,
    /// The number of earlier rows that a row is compared with, from 2 to 100,000. Defaults to 250.
    pub window: Option<usize>,
    /// For `zscore`: the number of earlier rows below which the score is NULL. Defaults to 30, or a smaller `window`.
    pub min_rows: Option<usize>,
    /// For `half_space_trees`, required: the usual lowest and highest value of each feature, such as `[[0, 500]]`.
    pub ranges: Option<Vec<Vec<f64>>>,
    /// For `half_space_trees`: the number of trees, up to 100. Defaults to 10.
    pub trees: Option<usize>,
    /// For `half_space_trees`: the height of each tree, up to 12. Defaults to 8.
    pub height: Option<u32>,
    /// For `half_space_trees`: the seed of the random splits. Defaults to 0.
    pub seed: Option<u64>,
    /// The name of the added column. Defaults to `score`.
    pub output: Option<String>,
    /// Forgets the model of a key that has had no row for this long. By default, models are never forgotten.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub ttl: Option<Duration>,
}

/// An algorithm for anomaly detection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AnomalyMethod {
    /// The distance from the window's mean, in standard deviations.
    #[default]
    Zscore,
    /// A score from 0 to 1 that is high where few rows of the previous window were.
    HalfSpaceTrees,
}

impl OperatorOptions for AnomalyOptions {
    const TYPE: &'static str = "anomaly";

    fn plan(&self, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        let require = OperatorError::require;
        let output = self.output.as_deref().unwrap_or("score");
        let common = Common { key: &self.key, features: &self.features, label: None, output, ttl: self.ttl };
        let window = self.window.unwrap_or(250);
        require((2..=100_000).contains(&window), "window", "`window` must be from 2 to 100000")?;
        if self.method == AnomalyMethod::Zscore {
            let foreign = [
                ("ranges", self.ranges.is_some()),
                ("trees", self.trees.is_some()),
                ("height", self.height.is_some()),
                ("seed", self.seed.is_some()),
            ];
            for (option, is_set) in foreign {
                require(!is_set, option, "this option needs method = \"half_space_trees\"")?;
            }
            require(
                self.features.len() == 1,
                "features",
                "`zscore` takes one feature; for more, use `half_space_trees`",
            )?;
            let min_rows = self.min_rows.unwrap_or(window.min(30));
            require((2..=window).contains(&min_rows), "min_rows", "`min_rows` must be from 2 to `window`")?;
            return common.plan(input, ZScore { window, min_rows }, "zscore");
        }
        require(self.min_rows.is_none(), "min_rows", "this option needs method = \"zscore\"")?;
        let (trees, height, seed) = (self.trees.unwrap_or(10), self.height.unwrap_or(8), self.seed.unwrap_or(0));
        require((1..=100).contains(&trees), "trees", "`trees` must be from 1 to 100")?;
        require((1..=12).contains(&height), "height", "`height` must be from 1 to 12")?;
        let range = |range: &Vec<f64>| match range[..] {
            [low, high] if low < high && low.abs().max(high.abs()) <= MAX_MAGNITUDE => Some((low, high)),
            _ => None,
        };
        let ranges: Option<Vec<_>> = self.ranges.iter().flatten().map(range).collect();
        let ranges = ranges.filter(|ranges| !ranges.is_empty() && ranges.len() == self.features.len());
        let ranges =
            ranges.ok_or_else(|| OperatorError::new("ranges", "`ranges` needs a [low, high] pair for each feature"))?;
        let layout = format!("half-space trees {ranges:?} {window} {trees} {height} {seed}");
        common.plan(input, HalfSpaceTrees::new(&ranges, window, trees, height, seed), &layout)
    }
}
