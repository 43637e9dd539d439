//! Statistics of two variables. Their argument is the list `[y, x]`.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use squall_types::Value;

/// The names of the statistics.
pub(super) const STATISTICS: [&str; 12] = [
    "corr",
    "covar_pop",
    "covar_samp",
    "regr_avgx",
    "regr_avgy",
    "regr_count",
    "regr_intercept",
    "regr_r2",
    "regr_slope",
    "regr_sxx",
    "regr_sxy",
    "regr_syy",
];

/// One of [`STATISTICS`]. With the alias, serde does not try to borrow the name from its input.
pub(super) type Statistic = &'static str;

pub(super) fn deserialize_statistic<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Statistic, D::Error> {
    let name = String::deserialize(deserializer)?;
    STATISTICS.into_iter().find(|known| *known == name).ok_or_else(|| D::Error::unknown_variant(&name, &STATISTICS))
}

/// The means of some pairs, and the sums of the products of their differences from the means. This type is stored.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Pairs {
    count: i64,
    x: f64,
    y: f64,
    xx: f64,
    xy: f64,
    yy: f64,
}

impl Pairs {
    pub const WIDTH: usize = 6;

    pub fn one(y: f64, x: f64) -> Self {
        Self { count: 1, x, y, ..Self::default() }
    }

    pub fn merge(&mut self, other: &Self) {
        if self.count == 0 || other.count == 0 {
            *self = if self.count == 0 { *other } else { *self };
            return;
        }
        let (dx, dy) = (other.x - self.x, other.y - self.y);
        let share = other.count as f64 / (self.count + other.count) as f64;
        let weight = self.count as f64 * share;
        *self = Self {
            count: self.count + other.count,
            x: self.x + dx * share,
            y: self.y + dy * share,
            xx: self.xx + other.xx + dx * dx * weight,
            xy: self.xy + other.xy + dx * dy * weight,
            yy: self.yy + other.yy + dy * dy * weight,
        };
    }

    pub fn write(self, row: &mut Vec<Value>) {
        row.push(Value::Int(self.count));
        row.extend([self.x, self.y, self.xx, self.xy, self.yy].map(Value::Float));
    }

    pub fn read(values: &[Value]) -> Option<Self> {
        use Value::{Float, Int};
        let &[Int(count), Float(x), Float(y), Float(xx), Float(xy), Float(yy)] = values else { return None };
        Some(Self { count, x, y, xx, xy, yy })
    }

    /// Returns one of [`STATISTICS`].
    pub fn statistic(self, name: &str) -> Value {
        let Self { count, x, y, xx, xy, yy } = self;
        let slope = (xx != 0.0).then(|| xy / xx);
        let result = match name {
            "regr_count" => return Value::Int(count),
            _ if count == 0 => None,
            "corr" => (xx != 0.0 && yy != 0.0).then(|| xy / (xx * yy).sqrt()),
            "covar_pop" => Some(xy / count as f64),
            "covar_samp" => (count > 1).then(|| xy / (count - 1) as f64),
            "regr_avgx" => Some(x),
            "regr_avgy" => Some(y),
            "regr_intercept" => slope.map(|slope| y - slope * x),
            "regr_r2" => slope.map(|slope| if yy == 0.0 { 1.0 } else { slope * xy / yy }),
            "regr_slope" => slope,
            "regr_sxx" => Some(xx),
            "regr_sxy" => Some(xy),
            _ => Some(yy),
        };
        result.into()
    }
}
