//! Generates the `IntoRow` and `FromTuple` implementations.

use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{DeriveInput, Index, Lifetime, LitStr, Result};

use crate::row::Row;

/// Expands the derive for a struct.
///
/// Both implementations share one static list of field names, because a schema caches the address of a matching list.
pub fn expand(input: &DeriveInput) -> Result<TokenStream> {
    let row = Row::new(input)?;
    let (count, names) = (Index::from(row.fields.len()), row.fields.iter().map(|(_, name)| name));
    let (into_row, from_tuple) = (into_row(&row), from_tuple(&row));
    Ok(quote! {
        const _: () = {
            static FIELDS: [&'static str; #count] = [#(#names),*];
            #into_row
            #from_tuple
        };
    })
}

fn into_row(row: &Row<'_>) -> TokenStream {
    let Row { squall, name, .. } = row;
    let (impl_generics, type_generics, bounds) = row.generics.split_for_impl();
    let (count, fields) = (Index::from(row.fields.len()), row.fields.iter().map(|(ident, _)| ident));
    quote! {
        #[automatically_derived]
        impl #impl_generics #squall::IntoRow for #name #type_generics #bounds {
            const WIDTH: ::core::option::Option<usize> = ::core::option::Option::Some(#count);

            #[inline]
            fn fields() -> ::core::option::Option<&'static [&'static str]> {
                ::core::option::Option::Some(&FIELDS)
            }

            #[inline(always)]
            fn write(self, row: &mut #squall::RowWriter<'_>) {
                #(row.put(self.#fields);)*
            }
        }
    }
}

fn from_tuple(row: &Row<'_>) -> TokenStream {
    let Row { squall, name, .. } = row;
    let (_, type_generics, bounds) = row.generics.split_for_impl();
    let lifetime = row.lifetime.cloned().unwrap_or_else(|| Lifetime::new("'tuple", Span::mixed_site()));
    let params = if row.lifetime.is_some() { &row.generics.params } else { &syn::parse_quote!(#lifetime) };
    let idents: Vec<_> = row.fields.iter().map(|(ident, _)| ident).collect();
    let names: Vec<&LitStr> = row.fields.iter().map(|(_, name)| name).collect();
    let positions: Vec<Index> = (0..row.fields.len()).map(Index::from).collect();
    let count = Index::from(row.fields.len());
    // The per-row path must be small enough to inline: a call adds a third to the cost of a row. Uncommon cases and
    // errors fall back to a separate cold function.
    quote! {
        #[inline(always)]
        fn by_position<#params>(
            values: &#lifetime [#squall::Value; #count],
        ) -> ::core::option::Option<#name #type_generics> #bounds {
            ::core::option::Option::Some(#name { #(#idents: #squall::FromValue::from_value(&values[#positions])?),* })
        }

        #[cold]
        #[inline(never)]
        fn checked<#params>(
            tuple: &#squall::Tuple<#lifetime>,
        ) -> ::core::result::Result<#name #type_generics, #squall::RowError> #bounds {
            if tuple.schema().matches(&FIELDS) {
                ::core::result::Result::Ok(#name { #(#idents: tuple.get(#positions)?),* })
            } else {
                ::core::result::Result::Ok(#name { #(#idents: tuple.field(#names)?),* })
            }
        }

        #[automatically_derived]
        impl<#params> #squall::FromTuple<#lifetime> for #name #type_generics #bounds {
            #[inline(always)]
            fn from_tuple(
                tuple: &#squall::Tuple<#lifetime>,
            ) -> ::core::result::Result<Self, #squall::RowError> {
                match tuple.verified(&FIELDS).and_then(by_position) {
                    ::core::option::Option::Some(row) => ::core::result::Result::Ok(row),
                    ::core::option::Option::None => checked(tuple),
                }
            }
        }
    }
}
