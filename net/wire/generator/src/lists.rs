//! Writes the Rust that lists all APIs: their keys, their versions, and the enum of their requests.

use std::fmt::{self, Write};

use crate::{
    rust::snake,
    table::{Api, Versions},
};

/// An API with its served versions.
type Row<'a> = (&'a Api, Versions);

/// A line for each API, made from its name.
fn each(rows: &[Row<'_>], line: impl Fn(&str) -> String) -> String {
    rows.iter().map(|(api, _)| line(&api.name) + "\n").collect()
}

/// `apis.rs`, from Kafka's APIs and Millrace's own.
pub(crate) fn apis(kafka: &[Row<'_>], own: &[Row<'_>]) -> Result<String, fmt::Error> {
    let mut out = String::from(
        "// @generated\n//! Which APIs are served, in which versions. Made from `net/wire/generator/messages.txt`.\n\n",
    );
    writeln!(
        out,
        "/// An API that is served, with its number.\n#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]\n\
         #[allow(missing_docs, reason = \"they are those of Kafka's protocol guide\")]\n#[non_exhaustive]\npub enum Api {{"
    )?;
    for (api, _) in kafka.iter().chain(own) {
        writeln!(out, "{} = {},", api.name, api.key)?;
    }
    writeln!(
        out,
        "}}\n\n/// Versions of a served API.\n#[derive(Clone, Copy, Debug)]\npub struct Served {{\n\
         /// Which API.\npub api: Api,\n\
         /// Lowest version that ApiVersions names. It may be below `min`: librdkafka enables features by\n\
         /// its presence.\n\
         pub offered_from: i16,\n\
         /// Lowest version served.\npub min: i16,\n\
         /// Highest version served.\npub max: i16,\n\
         /// First version with compact lengths and tagged fields.\npub flexible_from: i16,\n}}\n\n\
         /// Kafka's APIs that are served, in the order of their keys.\n#[rustfmt::skip]\npub const SERVED: &[Served] = &["
    )?;
    rows(&mut out, kafka)?;
    writeln!(
        out,
        "];\n\n/// Millrace's own APIs, which ApiVersions names only to clients that ask for them.\n\
         #[rustfmt::skip]\npub const EXTENSIONS: &[Served] = &["
    )?;
    rows(&mut out, own)?;
    writeln!(
        out,
        "];\n\n/// What is served of an API, if anything.\n#[must_use]\n\
         pub fn find(key: i16) -> Option<&'static Served> {{\n\
         SERVED.iter().chain(EXTENSIONS).find(|s| s.api as i16 == key)\n}}"
    )?;
    Ok(out)
}

fn rows(out: &mut String, served: &[Row<'_>]) -> fmt::Result {
    for (api, Versions { first, last }) in served {
        let flexible = match api.flexible_from {
            i16::MAX => "i16::MAX".to_owned(),
            version => version.to_string(),
        };
        writeln!(
            out,
            "    Served {{ api: Api::{}, offered_from: {}, min: {first}, max: {last}, flexible_from: {flexible} }},",
            api.name,
            api.offered.map_or(*first, |o| o.first),
        )?;
    }
    Ok(())
}

/// `messages/mod.rs`.
pub(crate) fn messages(served: &[Row<'_>]) -> Result<String, fmt::Error> {
    let modules = each(served, |name| format!("pub mod {};", snake(name)));
    let exports = each(served, |name| {
        format!("pub use {}::{{{name}Request, {name}Response}};", snake(name))
    });
    let mut out = format!(
        "// @generated\n//! Requests and responses of the APIs served. Made from `net/wire/generator/messages.txt`.\n\n\
         #![allow(missing_docs, reason = \"Kafka's protocol guide explains fields; docs name their versions\")]\n\n\
         {modules}\n{exports}\n\
         use super::{{apis::Api, wire::{{ReadError, Reader, Wire}}}};\n\n\
         /// A request's body, which says what its response's is.\npub trait ApiRequest: Wire {{\n/// Its API.\n\
         const KEY: Api;\n/// The response's body.\ntype Response: Wire;\n}}\n\n\
         /// The body of any request served.\n"
    );
    let variants = each(served, |name| format!("{name}({name}Request),"));
    let arms = each(served, |name| format!("Self::{name}(r) => r,"));
    writeln!(
        out,
        "#[derive(Clone, Debug, PartialEq)]\npub enum Body {{\n{variants}}}\n\nimpl Body {{\n\
         /// The request of whichever API.\npub(super) fn message(&self) -> &dyn Wire {{\n\
         match self {{\n{arms}}}\n}}"
    )?;
    let arms = each(served, |name| format!("Api::{name} => Self::{name}(r.read()?),"));
    writeln!(
        out,
        "\npub(super) fn read(api: Api, r: &mut Reader<'_>) -> Result<Self, ReadError> {{\n\
         Ok(match api {{\n{arms}}})\n}}\n}}"
    )?;
    Ok(out)
}
