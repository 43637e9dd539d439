//! `time_bucket`, which is `date_bin` with a default origin and with strides of whole months.

use squall_types::{Timestamp, Value};

use super::calendar::{self, DAY, civil, out_of_range};
use super::interval::Interval;
use super::param::{Calendar, Local, Param, Time};
use super::{Builtin, time};
use crate::EvalError;
use crate::expr::node::Eval;
use crate::expr::types::Type;

/// 2000-01-01, the default origin of months.
const JANUARY: i64 = 10_957 * DAY;
/// 2000-01-03, the default origin of fixed strides.
const MONDAY: i64 = JANUARY + 2 * DAY;

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("time_bucket", Timestamp, |stride: Stride, at: Time| bucket(stride, at, None)),
    builtin!("time_bucket", Local, |stride: Stride, at: Local| bucket(stride, at, None)),
    builtin!("time_bucket", Timestamp, |stride: Stride, at: Time, origin: Time| bucket(stride, at, Some(origin))),
    builtin!("time_bucket", Local, |stride: Stride, at: Local, origin: Local| bucket(stride, at, Some(origin))),
];

/// A positive interval that has either months or a fixed length.
struct Stride;

impl Param for Stride {
    const TYPE: Type = Type::Calendar;
    type State = ();
    type Item<'a> = Interval;

    fn prepare(constant: &Value) -> Eval<()> {
        Self::read(&(), constant).map(drop)
    }

    fn read<'a>(state: &'a (), value: &'a Value) -> Eval<Interval> {
        match Calendar::read(state, value)? {
            stride @ (Interval { months: 1.., micros: 0 } | Interval { months: 0, micros: 1.. }) => Ok(stride),
            _ => Err(EvalError::new(
                "the stride of time_bucket must be positive, and cannot mix months with shorter units",
            )),
        }
    }
}

fn bucket(stride: Interval, at: Timestamp, origin: Option<Timestamp>) -> Eval<Timestamp> {
    if stride.months == 0 {
        return time::bin(stride.micros, at, origin.map_or(MONDAY, Timestamp::micros));
    }

    let origin = origin.unwrap_or(Timestamp::from_micros(JANUARY));
    let first = month_of(origin)?;
    if start_of(first)? != origin {
        return Err(EvalError::new("with a stride of months, the origin of time_bucket must be the start of a month"));
    }

    let month = month_of(at)?;
    start_of(month - (month - first).rem_euclid(stride.months))
}

/// Returns the number of whole months since the start of the year 0.
fn month_of(at: Timestamp) -> Eval<i64> {
    civil(at).map(|time| i64::from(time.year()) * 12 + i64::from(time.month()) - 1)
}

fn start_of(month: i64) -> Eval<Timestamp> {
    calendar::date(month / 12, month % 12 + 1, 1).ok_or_else(out_of_range)
}
