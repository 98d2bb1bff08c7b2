//! Writes the Rust that lists all APIs: their keys, their versions, and the enum of their requests.
//!
//! Each list is written twice. One type has all APIs and can grow. The other is exhaustive, and has
//! only those that it was released with.

use std::fmt::{self, Write};

use crate::{
    rust::snake,
    table::{Api, Versions},
};

/// An API with its served versions.
type Row<'a> = (&'a Api, Versions);

fn released<'a>(rows: &[Row<'a>]) -> Vec<Row<'a>> {
    rows.iter().copied().filter(|(api, _)| api.is_released()).collect()
}

/// A line for each API, made from its name.
fn each(rows: &[Row<'_>], line: impl Fn(&str) -> String) -> String {
    rows.iter().map(|(api, _)| line(&api.name) + "\n").collect()
}

/// `apis.rs`, from Kafka's APIs and Millrace's own.
pub(crate) fn apis(kafka: &[Row<'_>], own: &[Row<'_>]) -> Result<String, fmt::Error> {
    let mut out = String::from(
        "// @generated\n//! Which APIs are served, in which versions. Made from `net/protocol/messages.txt`.\n\n",
    );
    versions(&mut out, ("Api", "#[non_exhaustive]\n"), kafka, own)?;
    Ok(out)
}

/// `versions.rs`, from the same.
pub(crate) fn released_apis(kafka: &[Row<'_>], own: &[Row<'_>]) -> Result<String, fmt::Error> {
    let (kafka, own) = (released(kafka), released(own));
    let mut out = String::from(
        "// @generated\n//! [`apis`](super::apis) without the APIs that came after release 0.2, in exhaustive types. Made\n\
         //! from `net/protocol/messages.txt`.\n\nuse super::apis::Api;\n\n",
    );
    versions(&mut out, ("ApiKey", ""), &kafka, &own)?;
    let arms = each(&[kafka, own].concat(), |name| format!("Self::{name} => Api::{name},"));
    writeln!(
        out,
        "\nimpl ApiKey {{\npub(super) const fn successor(self) -> Api {{\nmatch self {{\n{arms}}}\n}}\n\n\
         /// The key of an API, unless that came after release 0.2.\n#[must_use]\n\
         pub fn of(api: Api) -> Option<Self> {{\nfind(api as i16).map(|served| served.api)\n}}\n}}\n\n\
         impl From<ApiKey> for Api {{\nfn from(key: ApiKey) -> Self {{\nkey.successor()\n}}\n}}"
    )?;
    Ok(out)
}

/// The enum `key` and the table of versions. Both types get `attribute`.
fn versions(out: &mut String, (key, attribute): (&str, &str), kafka: &[Row<'_>], own: &[Row<'_>]) -> fmt::Result {
    writeln!(
        out,
        "/// An API that is served, with its number.\n#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]\n\
         #[allow(missing_docs, reason = \"they are those of Kafka's protocol guide\")]\n{attribute}pub enum {key} {{"
    )?;
    for (api, _) in kafka.iter().chain(own) {
        writeln!(out, "{} = {},", api.name, api.key)?;
    }
    writeln!(
        out,
        "}}\n\n/// Versions of a served API.\n#[derive(Clone, Copy, Debug)]\n{attribute}pub struct Served {{\n\
         /// Which API.\npub api: {key},\n\
         /// Lowest version that ApiVersions names. It may be below `min`: librdkafka enables features by\n\
         /// its presence.\n\
         pub offered_from: i16,\n\
         /// Lowest version served.\npub min: i16,\n\
         /// Highest version served.\npub max: i16,\n\
         /// First version with compact lengths and tagged fields.\npub flexible_from: i16,\n}}\n\n\
         /// Kafka's APIs that are served, in the order of their keys.\n#[rustfmt::skip]\npub const SERVED: &[Served] = &["
    )?;
    rows(out, key, kafka)?;
    writeln!(
        out,
        "];\n\n/// Millrace's own APIs, which ApiVersions names only to clients that ask for them.\n\
         #[rustfmt::skip]\npub const EXTENSIONS: &[Served] = &["
    )?;
    rows(out, key, own)?;
    writeln!(
        out,
        "];\n\n/// What is served of an API, if anything.\n#[must_use]\n\
         pub fn find(key: i16) -> Option<&'static Served> {{\n\
         SERVED.iter().chain(EXTENSIONS).find(|s| s.api as i16 == key)\n}}"
    )
}

fn rows(out: &mut String, key: &str, served: &[Row<'_>]) -> fmt::Result {
    for (api, Versions { first, last }) in served {
        let flexible = match api.flexible_from {
            i16::MAX => "i16::MAX".to_owned(),
            version => version.to_string(),
        };
        writeln!(
            out,
            "    Served {{ api: {key}::{}, offered_from: {}, min: {first}, max: {last}, flexible_from: {flexible} }},",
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
        "// @generated\n//! Requests and responses of the APIs served. Made from `net/protocol/messages.txt`.\n\n\
         #![allow(missing_docs, reason = \"Kafka's protocol guide explains fields; docs name their versions\")]\n\n\
         {modules}mod released;\n\n{exports}pub use released::{{Request, RequestBody}};\n\n\
         use super::{{apis::Api, wire::{{ReadError, Reader, Wire}}}};\n\n\
         /// A request's body, which says what its response's is.\npub trait ApiRequest: Wire {{\n/// Its API.\n\
         const KEY: Api;\n/// The response's body.\ntype Response: Wire;\n}}\n\n\
         /// The body of any request served.\n#[non_exhaustive]\n"
    );
    body(&mut out, "Body", served)?;
    let arms = each(served, |name| format!("Api::{name} => Self::{name}(r.read()?),"));
    writeln!(
        out,
        "\npub(super) fn read(api: Api, r: &mut Reader<'_>) -> Result<Self, ReadError> {{\n\
         Ok(match api {{\n{arms}}})\n}}\n}}"
    )?;
    Ok(out)
}

/// `messages/released.rs`.
pub(crate) fn released_messages(served: &[Row<'_>]) -> Result<String, fmt::Error> {
    let old = released(served);
    let mut out = String::from(
        "// @generated\n//! Views of [`ApiRequest`] and [`Body`] without the APIs that came after release 0.2. Made from\n\
         //! `net/protocol/messages.txt`.\n\nuse super::*;\nuse crate::kafka::versions::ApiKey;\n\n\
         /// An [`ApiRequest`] whose API has an [`ApiKey`].\npub trait Request: Wire {\n/// Its API.\n\
         const API: ApiKey;\n/// The response's body.\ntype Response: Wire;\n}\n\n\
         impl<Q: Request> ApiRequest for Q {\nconst KEY: Api = Q::API.successor();\n\
         type Response = <Q as Request>::Response;\n}\n\n\
         /// A [`Body`] whose API has an [`ApiKey`].\n",
    );
    body(&mut out, "RequestBody", &old)?;
    let views = each(served, |name| match old.iter().any(|(api, _)| api.name == name) {
        true => format!("Body::{name}(r) => Some(Self::{name}(r)),"),
        false => format!("Body::{name}(_) => None,"),
    });
    let successors = each(&old, |name| format!("RequestBody::{name}(r) => Self::{name}(r),"));
    writeln!(
        out,
        "\npub(in crate::kafka) fn of(body: Body) -> Option<Self> {{\nmatch body {{\n{views}}}\n}}\n}}\n\n\
         impl From<RequestBody> for Body {{\nfn from(body: RequestBody) -> Self {{\nmatch body {{\n{successors}}}\n}}\n}}"
    )?;
    Ok(out)
}

/// An enum of requests, and the start of its `impl`.
fn body(out: &mut String, enum_name: &str, served: &[Row<'_>]) -> fmt::Result {
    let variants = each(served, |name| format!("{name}({name}Request),"));
    let arms = each(served, |name| format!("Self::{name}(r) => r,"));
    writeln!(
        out,
        "#[derive(Clone, Debug, PartialEq)]\npub enum {enum_name} {{\n{variants}}}\n\nimpl {enum_name} {{\n\
         /// The request of whichever API.\npub(in crate::kafka) fn message(&self) -> &dyn Wire {{\n\
         match self {{\n{arms}}}\n}}"
    )
}
