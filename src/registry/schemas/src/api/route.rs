//! The routes of Confluent's REST API.

use percent_encoding::percent_decode_str;
use uuid::Uuid;

use super::error::Refusal;
use crate::store::{Context, Subject};

/// A version in a path.
#[derive(Clone, Copy, Debug)]
pub(super) enum Chosen {
    Latest,
    Number(i32),
}

#[derive(Debug)]
pub(super) enum Route {
    Root,
    Formats,
    /// Confluent's newest serializers ask for a topic's associations before they name its subject.
    Associations,
    Contexts,
    DeleteContext(Context),
    Subjects,
    Schemas,
    Id(i32, IdRoute),
    Guid(Uuid),
    IdsOfGuid(Uuid),
    /// An alias applies to these.
    Subject(Subject, SubjectRoute),
    Config(Subject, SettingRoute),
    Mode(Subject, SettingRoute),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum IdRoute {
    Schema,
    Text,
    Subjects,
    Versions,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum SubjectRoute {
    Versions,
    Version(Chosen),
    Text(Chosen),
    Referrers(Chosen),
    Changes(Chosen),
    WithMetadata,
    LookUp,
    Register,
    /// Against one version, or against those that the level names.
    Check(Option<Chosen>),
    Delete,
    DeleteVersion(Chosen),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum SettingRoute {
    Get,
    Set,
    Remove,
}

pub(super) struct Routed {
    /// That of the prefix `/contexts/NAME`.
    pub(super) context: Option<Context>,
    pub(super) route: Route,
}

pub(super) fn parse(method: &str, path: &str) -> Result<Routed, Refusal> {
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    let decoded = segments.map(|segment| percent_decode_str(segment).decode_utf8());
    let decoded: Vec<_> = decoded.collect::<Result<_, _>>().map_err(|_| Refusal::Malformed {
        reason: "the path is not UTF-8".to_owned(),
    })?;
    let mut segments: Vec<&str> = decoded.iter().map(AsRef::as_ref).collect();
    let mut context = None;
    if let ["contexts", name, _, ..] = segments[..] {
        context = Some(Context::named(name));
        segments.drain(..2);
    }
    let enclosing = context.clone().unwrap_or_default();
    let is_route = |method| !matches!(find(method, &segments, &enclosing), Err(Refusal::UnknownRoute));
    match find(method, &segments, &enclosing) {
        Err(Refusal::UnknownRoute) if ["GET", "POST", "DELETE"].into_iter().any(is_route) => Err(Refusal::WrongMethod),
        found => found.map(|route| Routed { context, route }),
    }
}

fn find(method: &str, segments: &[&str], context: &Context) -> Result<Route, Refusal> {
    let of_subject = |name: &str, route| {
        let subject = Subject::parse(name, context);
        if subject.is_context() {
            return Err(Refusal::InvalidSubject);
        }
        Ok(Route::Subject(subject, route))
    };
    Ok(match (method, segments) {
        ("GET" | "POST", []) => Route::Root,
        ("GET", ["associations", ..]) => Route::Associations,
        ("GET", ["contexts"]) => Route::Contexts,
        ("DELETE", ["contexts", name]) => Route::DeleteContext(Context::named(name)),

        ("GET", ["schemas"]) => Route::Schemas,
        ("GET", ["schemas", "types"]) => Route::Formats,
        ("GET", ["schemas", "ids", id]) => Route::Id(identifier(id)?, IdRoute::Schema),
        ("GET", ["schemas", "ids", id, "schema"]) => Route::Id(identifier(id)?, IdRoute::Text),
        ("GET", ["schemas", "ids", id, "subjects"]) => Route::Id(identifier(id)?, IdRoute::Subjects),
        ("GET", ["schemas", "ids", id, "versions"]) => Route::Id(identifier(id)?, IdRoute::Versions),
        ("GET", ["schemas", "guids", guid]) => Route::Guid(identifier(guid)?),
        ("GET", ["schemas", "guids", guid, "ids"]) => Route::IdsOfGuid(identifier(guid)?),

        ("GET", ["subjects"]) => Route::Subjects,
        (_, ["subjects", name, rest @ ..]) => of_subject(name, find_of_subject(method, rest)?)?,
        ("POST", ["compatibility", "subjects", name, "versions"]) => of_subject(name, SubjectRoute::Check(None))?,
        ("POST", ["compatibility", "subjects", name, "versions", version]) => {
            of_subject(name, SubjectRoute::Check(Some(chosen(version)?)))?
        }

        (_, ["config"]) => Route::Config(context.subject(""), find_of_setting(method)?),
        (_, ["config", name]) => Route::Config(Subject::parse(name, context), find_of_setting(method)?),
        (_, ["mode"]) => Route::Mode(context.subject(""), find_of_setting(method)?),
        (_, ["mode", name]) => Route::Mode(Subject::parse(name, context), find_of_setting(method)?),
        _ => return Err(Refusal::UnknownRoute),
    })
}

fn find_of_subject(method: &str, segments: &[&str]) -> Result<SubjectRoute, Refusal> {
    Ok(match (method, segments) {
        ("POST", []) => SubjectRoute::LookUp,
        ("DELETE", []) => SubjectRoute::Delete,
        ("GET", ["metadata"]) => SubjectRoute::WithMetadata,
        ("GET", ["versions"]) => SubjectRoute::Versions,
        ("POST", ["versions"]) => SubjectRoute::Register,
        ("GET", ["versions", version]) => SubjectRoute::Version(chosen(version)?),
        ("DELETE", ["versions", version]) => SubjectRoute::DeleteVersion(chosen(version)?),
        ("GET", ["versions", version, "schema"]) => SubjectRoute::Text(chosen(version)?),
        ("GET", ["versions", version, "referencedby"]) => SubjectRoute::Referrers(chosen(version)?),
        ("GET", ["versions", version, "changes"]) => SubjectRoute::Changes(chosen(version)?),
        _ => return Err(Refusal::UnknownRoute),
    })
}

fn find_of_setting(method: &str) -> Result<SettingRoute, Refusal> {
    match method {
        "GET" => Ok(SettingRoute::Get),
        "PUT" => Ok(SettingRoute::Set),
        "DELETE" => Ok(SettingRoute::Remove),
        _ => Err(Refusal::UnknownRoute),
    }
}

fn identifier<T: std::str::FromStr>(text: &str) -> Result<T, Refusal> {
    text.parse().map_err(|_| Refusal::NoSchema {
        sought: format!("`{text}` is no id"),
    })
}

fn chosen(text: &str) -> Result<Chosen, Refusal> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Chosen::Number(number)),
        Ok(-1) => Ok(Chosen::Latest),
        _ if text.eq_ignore_ascii_case("latest") => Ok(Chosen::Latest),
        _ => Err(Refusal::InvalidVersion { given: text.to_owned() }),
    }
}
