//! The `#[derive(Tuple)]` macro, which maps a struct to a row of a stream.
//!
//! Code generation lives in `expand`, where it can be unit tested.

mod attributes;
mod expand;
mod row;
#[cfg(test)]
mod tests;

use proc_macro::TokenStream;

/// Derives `IntoRow` and `FromTuple`, so that a struct can be emitted as a row and read from a tuple. The struct's
/// named fields become the row's fields, in order.
///
/// ```ignore
/// #[derive(Tuple)]
/// struct Word<'a> {
///     word: &'a str,
///     #[tuple(rename = "n")]
///     count: i64,
/// }
/// ```
///
/// The struct may have one lifetime, for strings and bytes borrowed from the tuple, and no type parameters. Fields are
/// read by position if the stream has exactly the same fields in the same order, and by name otherwise.
///
/// - `#[tuple(rename = "x")]` on a field sets its name in the stream.
/// - `#[tuple(crate = "path")]` on the struct sets the path to the SDK. Defaults to `::squall`.
#[proc_macro_derive(Tuple, attributes(tuple))]
pub fn derive_tuple(input: TokenStream) -> TokenStream {
    let expanded = syn::parse(input).and_then(|input| expand::expand(&input));
    expanded.unwrap_or_else(syn::Error::into_compile_error).into()
}
