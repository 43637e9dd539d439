//! The rolling z-score.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::Model;

/// The score of a value that differs from a constant window, and the limit of all scores.
const MAX_SCORE: f64 = 1e9;

pub(super) struct ZScore {
    pub window: usize,
    pub min_rows: usize,
}

/// The window, with its mean and sum of squared deviations as in Welford's algorithm.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Window {
    values: VecDeque<f64>,
    mean: f64,
    squares: f64,
    /// The largest value of `squares` since it was last computed from the values. Its rounding error scales with this.
    peak: f64,
    /// The number of removals since then.
    removals: usize,
}

impl Window {
    fn push(&mut self, value: f64) {
        self.values.push_back(value);
        let deviation = value - self.mean;
        self.mean += deviation / self.values.len() as f64;
        self.squares += deviation * (value - self.mean);
        self.peak = self.peak.max(self.squares);
    }

    fn pop(&mut self) {
        let Some(value) = self.values.pop_front() else { return };
        let deviation = value - self.mean;
        self.mean -= deviation / self.values.len() as f64;
        self.squares -= deviation * (value - self.mean);
        self.removals += 1;
        // Subtraction leaves rounding errors behind, above all those of an outlier.
        if self.removals >= self.values.len() || self.squares < self.peak * 1e-4 {
            let values = std::mem::take(&mut self.values);
            *self = Self { values: VecDeque::with_capacity(values.capacity()), ..Self::default() };
            values.into_iter().for_each(|value| self.push(value));
        }
    }
}

impl Model for ZScore {
    type State = Window;

    fn step(&self, window: &mut Window, features: &[f64], _: Option<f64>) -> Result<Option<f64>, String> {
        let (value, rows) = (features[0], window.values.len());
        let score = (rows >= self.min_rows).then(|| {
            let distance = (value - window.mean).abs();
            let deviation = (window.squares / (rows - 1) as f64).sqrt();
            if distance == 0.0 { 0.0 } else { (distance / deviation).min(MAX_SCORE) }
        });
        window.push(value);
        while window.values.len() > self.window {
            window.pop();
        }
        Ok(score)
    }
}
