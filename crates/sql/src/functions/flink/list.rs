//! Flink's functions of arrays. Unlike PostgreSQL's, they find NULL among the items, and are NULL if the array is.

use squall_types::Value;

use super::types::{Kind, Narrow, Typed};
use super::{Call, Compiled};
use crate::expr::coerce::unify;
use crate::expr::node::{Eval, Node, Operand, combine};
use crate::expr::order::total_order;
use crate::expr::types::Type;
use crate::functions::list::with_item;
use crate::functions::param::{IntoValue as _, List, Param as _, collect_list};
use crate::functions::{self};

fn position(items: &[Value], item: &Value) -> Option<usize> {
    items.iter().position(|other| total_order(other, item).is_eq())
}

/// Compiles the functions of an array and one item.
pub(super) fn with_one(call: &Call<'_>) -> Compiled {
    let [list, item] = &call.args[..] else { return Ok(None) };
    let Some(item_type) = list.operand.ty.item() else { return Ok(None) };

    // Flink casts a number to the type of the array's items.
    let item = match (Kind::of(item_type, list.narrow), item.kind()) {
        (Some(to), Some(from)) if to.is_number() && from.is_number() => super::cast::cast(item, None, to, false)?,
        _ => None,
    }
    .unwrap_or_else(|| item.clone());
    let operands = with_item(list.operand.clone(), item.operand.clone())?;

    type Body = fn(&[Value], Value) -> Eval<Value>;
    let (ty, narrow, body): (_, _, Body) = match call.name {
        "array_contains" => (Type::Bool, Narrow::None, |items, item| Ok(position(items, &item).is_some().into())),
        "array_position" => (Type::Int, Narrow::INT, |items, item| {
            (!item.is_null()).then(|| position(items, &item).map_or(0, |at| at + 1)).into_value()
        }),
        "array_remove" => (operands[0].ty, list.narrow, |items, item| {
            Vec::from_iter(items.iter().filter(|other| total_order(other, &item).is_ne()).cloned()).into_value()
        }),
        "array_prepend" => (operands[0].ty, list.narrow.common(item.narrow), |items, item| {
            collect_list([item].into_iter().chain(items.iter().cloned()).map(Ok)).into_value()
        }),
        _ => (operands[0].ty, list.narrow.common(item.narrow), |items, item| {
            collect_list(items.iter().cloned().chain([item]).map(Ok)).into_value()
        }),
    };

    let operand = combine(operands.into(), ty, call.span, |nodes| {
        Node::call(move |row| match &*nodes[0].get(row)? {
            Value::Null => Ok(Value::Null),
            list => body(List::read(&(), list)?, nodes[1].eval(row)?),
        })
    });
    Ok(Some(Typed { operand, narrow }))
}

/// Compiles `array_concat`.
pub(super) fn concat(call: &Call<'_>) -> Compiled {
    let mut operands = call.operands();
    let ty = unify(&mut operands, call.name)?;
    if ty.item().is_none() {
        return Ok(None);
    }

    let operand = combine(operands, ty, call.span, |nodes| {
        Node::call(move |row| {
            let lists = nodes.iter().map(|node| node.eval(row)).collect::<Eval<Vec<_>>>()?;
            if lists.iter().any(Value::is_null) {
                return Ok(Value::Null);
            }
            collect_list(lists.iter().filter_map(Value::as_list).flatten().cloned().map(Ok)).into_value()
        })
    });
    let narrow = call.args.iter().map(|arg| arg.narrow).reduce(Narrow::common).unwrap_or_default();
    Ok(Some(Typed { operand, narrow }))
}

/// Compiles `array_sort` in ascending order, in which NULL is first.
pub(super) fn sort(call: &Call<'_>) -> Compiled {
    let [list] = &call.args[..] else { return Ok(None) };
    if list.operand.ty.item().is_none() {
        return Ok(None);
    }

    let operand = list.operand.clone().map(list.operand.ty, |list| {
        let mut items = List::read(&(), list)?.to_vec();
        items.sort_by(|a, b| b.is_null().cmp(&a.is_null()).then_with(|| total_order(a, b)));
        items.into_value()
    });
    Ok(Some(Typed { operand, narrow: list.narrow }))
}

/// Compiles `array_join`, which skips NULL.
pub(super) fn join(call: &Call<'_>) -> Compiled {
    match call.kinds()[..] {
        [None, Some(Kind::Text { .. })] => {
            let joined: Operand = functions::call("array_to_string", call.operands(), call.span)?;
            Ok(Some(joined.into()))
        }
        _ => Ok(None),
    }
}
