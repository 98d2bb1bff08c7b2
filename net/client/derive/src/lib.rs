//! `#[derive(Value)]`, which `millrace-client` exports and documents.

#![warn(missing_docs)]

mod attributes;

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Data, DeriveInput, Error, Fields, Ident, Member, Result, ext::IdentExt, parse_quote, spanned::Spanned};

use crate::attributes::{TypeAttributes, opaque_name};

/// Implements `Value` with the hash of the type's whole archived layout.
#[proc_macro_derive(Value, attributes(value))]
pub fn derive_value(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let expanded = syn::parse(input).and_then(|input| expand(&input));
    expanded.unwrap_or_else(Error::into_compile_error).into()
}

fn expand(input: &DeriveInput) -> Result<TokenStream> {
    let options = TypeAttributes::read(input)?;
    let layout = options.archived.as_ref().map(|archived| impl_layout(input, archived));
    let layout = layout.transpose()?;
    // One name cannot tell the instances of a generic type apart, so it can only be a field's type.
    let is_generic = input.generics.params.len() > input.generics.lifetimes().count();
    let value = (!is_generic && !options.is_remote).then(|| impl_value(input, &options));
    Ok(quote! {
        const _: () = {
            use ::millrace_client::typed::layout as __layout;
            #layout
            #value
        };
    })
}

fn impl_value(input: &DeriveInput, TypeAttributes { name, version, .. }: &TypeAttributes) -> TokenStream {
    let (ident, (declared, used, bounds)) = (&input.ident, input.generics.split_for_impl());
    let lifetimes = input.generics.lifetimes().map(|_| quote!('static));
    quote! {
        static __DESCRIPTION: ::std::sync::LazyLock<__layout::Description> = ::std::sync::LazyLock::new(|| {
            __layout::Description::of::<__layout::rkyv::Archived<#ident<#(#lifetimes),*>>>(#name, #version)
        });

        #[automatically_derived]
        impl #declared ::millrace_client::Value for #ident #used #bounds {
            const NAME: &'static str = #name;
            const VERSION: u32 = #version;
            const LAYOUT: ::millrace_client::typed::Described = ::core::option::Option::Some(|| &__DESCRIPTION);
        }
    }
}

fn impl_layout(input: &DeriveInput, archived: &Ident) -> Result<TokenStream> {
    let shape = match &input.data {
        Data::Struct(data) => {
            let parts = parts(&quote!(Self), &data.fields)?;
            quote!(__layout::Shape::of_struct([#(#parts),*]))
        }
        Data::Enum(data) => {
            let mut variants = Vec::new();
            for variant in &data.variants {
                let (ident, name) = (&variant.ident, variant.ident.unraw().to_string());
                let parts = parts(&quote!(Self::#ident), &variant.fields)?;
                variants.push(quote!((#name, __Tag::#ident as u8, ::std::vec![#(#parts),*])));
            }
            // The compiler numbers these as it numbers the variants of rkyv's enum.
            let tags = data.variants.iter().map(|variant| {
                let (ident, tag) = (&variant.ident, variant.discriminant.iter().map(|(_, tag)| tag));
                quote!(#ident #(= #tag)*)
            });
            quote! {
                #[repr(u8)]
                enum __Tag { #(#tags),* }
                __layout::Shape::of_enum([#(#variants),*])
            }
        }
        Data::Union(_) => return Err(Error::new_spanned(input, "a union cannot be a Value")),
    };
    let mut generics = input.generics.clone();
    let bounds = &mut generics.make_where_clause().predicates;
    bounds.push(parse_quote!(Self: 'static));
    for parameter in input.generics.type_params().map(|parameter| &parameter.ident) {
        bounds.push(parse_quote!(#parameter: __layout::rkyv::Archive<Archived: __layout::Layout>));
    }
    let (declared, used, bounds) = generics.split_for_impl();
    Ok(quote! {
        #[automatically_derived]
        #[allow(unreachable_patterns, unused_variables, non_shorthand_field_patterns, non_camel_case_types, clippy::all)]
        impl #declared __layout::Layout for #archived #used #bounds {
            fn shape(__types: &mut __layout::Types) -> __layout::Shape {
                #shape
            }
        }
    })
}

/// An expression for each field of a struct or variant. It takes the field's type from the archived
/// type itself, so `#[rkyv(with = …)]` is accounted for.
fn parts(owner: &TokenStream, fields: &Fields) -> Result<Vec<TokenStream>> {
    let part = |(field, member): (&syn::Field, Member)| {
        let name = match &member {
            Member::Named(ident) => ident.unraw().to_string(),
            Member::Unnamed(number) => number.index.to_string(),
        };
        let pick = quote! {
            |__owner: &Self| match __owner {
                #owner { #member: __field, .. } => ::core::option::Option::Some(__field),
                _ => ::core::option::Option::None,
            }
        };
        let types = quote!(__types);
        Ok(match opaque_name(field)? {
            Some(type_name) => quote!(#types.opaque_field(#name, #pick, #type_name)),
            None => quote_spanned!(field.ty.span()=> #types.field(#name, #pick)),
        })
    };
    fields.iter().zip(fields.members()).map(part).collect()
}
