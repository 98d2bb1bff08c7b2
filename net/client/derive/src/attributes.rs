//! Reads `#[value(…)]`, and what `#[rkyv(…)]` says about the archived type.

use proc_macro2::{TokenStream, TokenTree};
use quote::{format_ident, quote};
use syn::{Attribute, DeriveInput, Field, Ident, LitInt, LitStr, Result, Token, Type, ext::IdentExt};

pub(crate) struct TypeAttributes {
    pub(crate) name: LitStr,
    pub(crate) version: u32,
    /// The type that rkyv's derive archives this one as, unless `as` names one that exists already.
    pub(crate) archived: Option<Ident>,
    /// The type only tells rkyv how to archive another crate's type.
    pub(crate) is_remote: bool,
}

impl TypeAttributes {
    pub(crate) fn read(input: &DeriveInput) -> Result<Self> {
        let ident = input.ident.unraw();
        let mut options = Self {
            name: LitStr::new(&ident.to_string(), ident.span()),
            version: 1,
            archived: Some(format_ident!("Archived{ident}")),
            is_remote: false,
        };
        for attribute in named(&input.attrs, "value") {
            attribute.parse_nested_meta(|meta| {
                match meta.path.get_ident() {
                    Some(key) if key == "name" => options.name = meta.value()?.parse()?,
                    Some(key) if key == "version" => {
                        options.version = meta.value()?.parse::<LitInt>()?.base10_parse()?
                    }
                    _ => return Err(meta.error("expected `name = \"…\"` or `version = N`")),
                }
                Ok(())
            })?;
        }
        for attribute in named(&input.attrs, "rkyv") {
            attribute.parse_nested_meta(|meta| {
                if meta.path.is_ident("archived") {
                    options.archived = Some(meta.value()?.parse()?);
                } else if meta.path.is_ident("as") {
                    let other: Type = meta.value()?.parse()?;
                    options.archived = (quote!(#other).to_string() == "Self").then(|| input.ident.clone());
                } else if meta.input.peek(Token![=]) {
                    options.is_remote |= meta.path.is_ident("remote");
                    meta.value()?.parse::<Type>()?;
                } else if !meta.input.is_empty() && !meta.input.peek(Token![,]) {
                    meta.input.parse::<TokenTree>()?;
                }
                Ok(())
            })?;
        }
        Ok(options)
    }
}

/// The name in a field's `#[value(opaque = "…")]`.
pub(crate) fn opaque_name(field: &Field) -> Result<Option<TokenStream>> {
    let mut name: Option<LitStr> = None;
    for attribute in named(&field.attrs, "value") {
        attribute.parse_nested_meta(|meta| {
            if !meta.path.is_ident("opaque") {
                return Err(meta.error("expected `opaque = \"…\"`"));
            }
            name = Some(meta.value()?.parse()?);
            Ok(())
        })?;
    }
    Ok(name.map(|name| quote!(#name)))
}

fn named<'a>(attributes: &'a [Attribute], name: &'a str) -> impl Iterator<Item = &'a Attribute> {
    attributes.iter().filter(move |it| it.path().is_ident(name))
}
