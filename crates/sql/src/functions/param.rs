//! Converts between values and the Rust types that built-in functions take and return.

use std::borrow::Cow;
use std::marker::PhantomData;

use compact_str::CompactString;
use squall_types::{Decimal, FromValue as _, Str, Timestamp, Value};

use crate::expr::node::{Eval, Node, Operand, mismatch};
use crate::expr::types::Type;
use crate::{EvalError, SqlError};

/// The largest text or byte string that a function returns.
pub(crate) const MAX_BYTES: usize = 16 << 20;
/// The longest list that a function returns.
pub(crate) const MAX_ITEMS: usize = 1_000_000;

/// The type of a parameter of a built-in function.
pub(crate) trait Param {
    const TYPE: Type;
    /// Computed once, when the call is compiled.
    type State: Default + Send + Sync;
    type Item<'a>;

    /// Precomputes the state for a constant argument that is not NULL.
    fn prepare(_constant: &Value) -> Eval<Self::State> {
        Ok(Self::State::default())
    }

    fn read<'a>(state: &'a Self::State, value: &'a Value) -> Eval<Self::Item<'a>>;
}

macro_rules! params {
    ($($name:ident: $ty:ident => $item:ty, $read:expr;)+) => {$(
        pub(crate) struct $name;

        impl Param for $name {
            const TYPE: Type = Type::$ty;
            type State = ();
            type Item<'a> = $item;

            #[inline]
            fn read<'a>(_: &'a (), value: &'a Value) -> Eval<$item> {
                $read(value).ok_or_else(|| mismatch(Self::TYPE, value))
            }
        }
    )+};
}

params! {
    Bool: Bool => bool, Value::as_bool;
    Int: Int => i64, Value::as_i64;
    Float: Float => f64, Value::as_f64;
    Exact: Numeric => Decimal, Decimal::from_value;
    Day: Date => Timestamp, Value::as_timestamp;
    Text: Text => &'a str, Value::as_str;
    Bytes: Bytes => &'a [u8], Value::as_bytes;
    Time: Timestamp => Timestamp, Value::as_timestamp;
    Local: Local => Timestamp, Value::as_timestamp;
    Micros: Interval => i64, Value::as_i64;
    Calendar: Calendar => super::interval::Interval, super::interval::Interval::from_value;
    Json: Json => &'a Value, |doc: &'a Value| Some(super::json::unmark(doc));
    List: List => &'a [Value], Value::as_list;
}

/// The compiled form of a text argument, such as a pattern or a time zone.
pub(crate) trait Compile: Clone + Send + Sync + 'static {
    fn compile(text: &str) -> Eval<Self>;
}

/// A text parameter that is compiled once if it is a constant, and for each row otherwise.
pub(crate) struct Compiled<T>(PhantomData<T>);

impl<T: Compile> Param for Compiled<T> {
    const TYPE: Type = Type::Text;
    type State = Option<T>;
    type Item<'a> = Cow<'a, T>;

    fn prepare(constant: &Value) -> Eval<Option<T>> {
        T::compile(Text::read(&(), constant)?).map(Some)
    }

    #[inline]
    fn read<'a>(state: &'a Option<T>, value: &'a Value) -> Eval<Cow<'a, T>> {
        match state {
            Some(compiled) => Ok(Cow::Borrowed(compiled)),
            None => T::compile(Text::read(&(), value)?).map(Cow::Owned),
        }
    }
}

pub(super) struct Argument<P: Param> {
    pub node: Node,
    pub state: P::State,
}

impl<P: Param> Argument<P> {
    pub fn new(operand: Option<Operand>) -> Result<Self, SqlError> {
        let operand = operand.ok_or_else(|| SqlError::new("too few arguments", None))?;
        let state = match operand.node.as_constant() {
            None | Some(Value::Null) => P::State::default(),
            Some(constant) => P::prepare(constant).map_err(|error| error.at(operand.span))?,
        };
        Ok(Self { node: operand.node, state })
    }
}

/// Fails if a result of `bytes` bytes would be too large. Call it before building a result that can outgrow its inputs.
#[inline]
pub(crate) fn check_size(bytes: usize) -> Eval<()> {
    if bytes > MAX_BYTES { Err(EvalError::new("the result is larger than 16 MiB")) } else { Ok(()) }
}

/// Converts a text buffer to a string. Neither allocates for up to 24 bytes.
#[inline]
pub(crate) fn finish(text: CompactString) -> Eval<Str> {
    check_size(text.len())?;
    Ok(Str::new(&text))
}

/// Collects a list, and stops as soon as it is too large.
pub(super) fn collect_list(items: impl IntoIterator<Item = Eval<Value>>) -> Eval<Vec<Value>> {
    let (mut list, mut bytes) = (Vec::new(), 0);
    for item in items {
        let item = item?;
        bytes += item.heap_bytes();
        check_size(bytes)?;
        if list.len() == MAX_ITEMS {
            return Err(EvalError::new("the list has more than 1,000,000 items"));
        }
        list.push(item);
    }
    Ok(list)
}

/// The result of a built-in function.
pub(crate) trait IntoValue {
    fn into_value(self) -> Eval<Value>;
}

macro_rules! results {
    ($($type:ty, |$value:ident| $convert:expr;)+) => {$(
        impl IntoValue for $type {
            #[inline]
            fn into_value(self) -> Eval<Value> {
                let $value = self;
                Ok($convert)
            }
        }
    )+};
}

results! {
    Value, |value| value;
    &Value, |value| value.clone();
    bool, |truth| Value::Bool(truth);
    i64, |number| Value::Int(number);
    usize, |count| Value::Int(count as i64);
    f64, |number| Value::Float(number);
    Decimal, |number| number.into();
    Timestamp, |at| Value::Timestamp(at);
    &str, |text| Value::Str(Str::new(text));
    Str, |text| Value::Str(text);
    CompactString, |text| Value::Str(finish(text)?);
    String, |text| check_size(text.len()).map(|()| Value::Str(text.into()))?;
    Vec<u8>, |data| check_size(data.len()).map(|()| Value::Bytes(data.into()))?;
    Vec<Value>, |items| Value::List(items.into());
}

impl<T: IntoValue> IntoValue for Option<T> {
    #[inline]
    fn into_value(self) -> Eval<Value> {
        self.map_or(Ok(Value::Null), T::into_value)
    }
}

impl<T: IntoValue> IntoValue for Eval<T> {
    #[inline]
    fn into_value(self) -> Eval<Value> {
        self?.into_value()
    }
}
