//! The `learn` bolt: linear and logistic regression by stochastic gradient descent.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{Common, MAX_MAGNITUDE, Model};
use crate::operator::{Operator, OperatorError, OperatorInput, OperatorOptions};

/// Appends a prediction to each row, then trains the model on the row if it has a label.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LearnOptions {
    /// The columns that select a model. By default, there is one model for all rows.
    #[serde(default)]
    pub key: Vec<String>,
    /// The kind of regression.
    pub model: LearnModel,
    /// Up to 256 SQL expressions with numeric or boolean values.
    pub features: Vec<String>,
    /// The SQL expression to predict. A row whose label is NULL gets a prediction, and does not train the model.
    pub label: String,
    /// The step size of gradient descent. Defaults to 0.01.
    pub learning_rate: Option<f64>,
    /// The strength of L2 regularisation. Defaults to 0.
    pub l2: Option<f64>,
    /// Whether features are standardised with their running mean and variance. Defaults to `true`.
    pub scale: Option<bool>,
    /// The name of the added column. Defaults to `prediction`.
    pub output: Option<String>,
    /// Forgets the model of a key that has had no row for this long. By default, models are never forgotten.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub ttl: Option<Duration>,
}

/// A kind of regression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum LearnModel {
    /// Predicts the probability that the label is true, or 1.
    Logistic,
    /// Predicts a number.
    Linear,
}

impl LearnOptions {
    /// Creates options for one model with the default settings.
    pub fn new(
        model: LearnModel,
        features: impl IntoIterator<Item = impl Into<String>>,
        label: impl Into<String>,
    ) -> Self {
        let (features, label) = (features.into_iter().map(Into::into).collect(), label.into());
        Self {
            key: Vec::new(),
            model,
            features,
            label,
            learning_rate: None,
            l2: None,
            scale: None,
            output: None,
            ttl: None,
        }
    }
}

impl OperatorOptions for LearnOptions {
    const TYPE: &'static str = "learn";

    fn plan(&self, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        let (rate, l2, scale) =
            (self.learning_rate.unwrap_or(0.01), self.l2.unwrap_or(0.0), self.scale.unwrap_or(true));
        OperatorError::require(
            rate > 0.0 && rate <= 10.0,
            "learning_rate",
            "`learning_rate` must be above 0 and at most 10",
        )?;
        OperatorError::require(l2 >= 0.0 && l2 * rate < 1.0, "l2", "`l2` must be from 0 to below 1 / learning_rate")?;
        let (output, is_logistic) =
            (self.output.as_deref().unwrap_or("prediction"), self.model == LearnModel::Logistic);
        let common =
            Common { key: &self.key, features: &self.features, label: Some(&self.label), output, ttl: self.ttl };
        let layout = format!("regression, logistic {is_logistic}, scaled {scale}");
        common.plan(input, Regression { is_logistic, rate, l2, scale }, &layout)
    }
}

struct Regression {
    is_logistic: bool,
    rate: f64,
    l2: f64,
    scale: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Parameters {
    /// The number of training rows.
    rows: u64,
    intercept: f64,
    features: Vec<Feature>,
}

/// A feature's weight, with its mean and variance over the training rows.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Feature {
    weight: f64,
    mean: f64,
    variance: f64,
}

impl Regression {
    fn input(&self, feature: &Feature, value: f64) -> f64 {
        match self.scale {
            false => value,
            true if feature.variance > 0.0 => (value - feature.mean) / feature.variance.sqrt(),
            true => 0.0,
        }
    }

    fn predict(&self, intercept: f64, features: &[Feature], inputs: impl Iterator<Item = f64>) -> f64 {
        let sum = intercept + features.iter().zip(inputs).map(|(it, input)| it.weight * input).sum::<f64>();
        if self.is_logistic { 1.0 / (1.0 + (-sum).exp()) } else { sum }
    }

    fn train(&self, model: &mut Parameters, values: &[f64], label: f64) -> Result<(), String> {
        if self.is_logistic && label != 0.0 && label != 1.0 {
            return Err(format!("the label is {label}; logistic regression needs true, false, 1 or 0"));
        }
        let rows = (model.rows + 1) as f64;
        let mut next = SmallVec::<Feature, 32>::from(&model.features[..]);
        let mut inputs = SmallVec::<f64, 32>::from(values);
        for (feature, value) in next.iter_mut().zip(&mut inputs) {
            let deviation = *value - feature.mean;
            feature.mean += deviation / rows;
            feature.variance += (deviation * (*value - feature.mean) - feature.variance) / rows;
            *value = self.input(feature, *value);
        }
        let error = self.predict(model.intercept, &next, inputs.iter().copied()) - label;
        // The derivative of the log loss, or of the squared error.
        let gradient = if self.is_logistic { error } else { 2.0 * error };
        for (feature, input) in next.iter_mut().zip(&inputs) {
            feature.weight -= self.rate * (gradient * input + self.l2 * feature.weight);
        }
        let intercept = model.intercept - self.rate * gradient;
        if !next.iter().map(|it| it.weight).chain([intercept]).all(|weight| weight.abs() <= MAX_MAGNITUDE) {
            return Err(
                "training on this row would overflow the model; lower `learning_rate` or scale the values".to_owned()
            );
        }
        model.features.copy_from_slice(&next);
        (model.intercept, model.rows) = (intercept, model.rows + 1);
        Ok(())
    }
}

impl Model for Regression {
    type State = Parameters;

    fn step(&self, model: &mut Parameters, values: &[f64], label: Option<f64>) -> Result<Option<f64>, String> {
        model.features.resize(values.len(), Feature::default());
        let inputs = model.features.iter().zip(values).map(|(feature, value)| self.input(feature, *value));
        let prediction = self.predict(model.intercept, &model.features, inputs);
        label.map_or(Ok(()), |label| self.train(model, values, label))?;
        Ok(Some(prediction).filter(|it| it.is_finite()))
    }
}
