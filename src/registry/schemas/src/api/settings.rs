//! The routes `/config` and `/mode`, of a subject or a context. Every client may read those of a
//! context.

use std::collections::BTreeMap;

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value, json, value::RawValue};

use super::{access::Operation, error::Refusal, request::RegistryRequest, response::Decision, route::SettingRoute};
use crate::store::{Config, Key, Mode, Record, Subject};

/// Bytes of a request that changes settings.
const BODY_BYTES_MAX: usize = 64 << 10;
/// What a request may set, beside `compatibility`.
const SETTINGS: [&str; 7] = [
    "alias",
    "normalize",
    "compatibilityGroup",
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
];

pub(super) fn config(
    request: &RegistryRequest<'_>,
    subject: &Subject,
    route: SettingRoute,
) -> Result<Decision, Refusal> {
    need_right(request, subject, route)?;
    let store = request.store;
    let own = store.own_config(subject);
    let subject = subject.clone();
    match route {
        SettingRoute::Get if subject.is_context() || request.query.default_to_global => {
            Ok(Decision::json(&store.config(&subject)))
        }
        SettingRoute::Get => own.map(Decision::json).ok_or(Refusal::NoConfig { subject }),
        SettingRoute::Set => set_config(request, &subject),
        SettingRoute::Remove if own.is_none() && !subject.is_context() => Err(Refusal::NoSubject { subject }),
        SettingRoute::Remove => {
            request.need_writable(&subject)?;
            let removed = Decision::json(&own.cloned().unwrap_or_else(|| store.config(&subject)));
            let tombstones = own.map(|_| store.tombstones(&Key::Config(subject)));
            Ok(removed.after(tombstones.unwrap_or_default()))
        }
    }
}

/// What the request does not name keeps its value.
fn set_config(request: &RegistryRequest<'_>, subject: &Subject) -> Result<Decision, Refusal> {
    if request.body.len() > BODY_BYTES_MAX {
        let bytes_max = BODY_BYTES_MAX;
        return Err(Refusal::LongRequest { bytes_max });
    }
    let mut given: Map<String, Value> = request.parse_body()?;
    given.retain(|_, value| !value.is_null());
    let mut change = read_config(request, &given)?;
    if let Some(level) = given.get("compatibility").or(given.get("compatibilityLevel")) {
        change.level = Some(read_word(level).map_err(|given| Refusal::InvalidLevel { given })?);
        given.remove("compatibilityLevel");
        given.insert("compatibility".to_owned(), json!(change.level));
    }
    // Other clients' requests for this subject will go to the alias, with their own rights.
    if let Some(alias) = change.alias.as_deref().filter(|alias| !alias.is_empty()) {
        request
            .rights
            .need(Operation::AlterConfigs, &Subject::parse(alias, &subject.context))?;
    }
    request.need_writable(subject)?;
    let own = request.store.own_config(subject);
    let mut config = change.or(own.cloned().unwrap_or_default());
    config.alias.take_if(|alias| alias.is_empty());
    config.compatibility_group.take_if(|property| property.is_empty());
    if own == Some(&config) {
        return Ok(Decision::json(&given));
    }
    request.need_room(subject, config.weight())?;
    Ok(Decision::json(&given).after(vec![Record::of_config(subject, &config)]))
}

/// All but the level. Some clients send `false` or nothing for each setting that they know.
fn read_config(request: &RegistryRequest<'_>, given: &Map<String, Value>) -> Result<Config, Refusal> {
    // Only the text has a number's digits, which become a string in metadata.
    let mut known: BTreeMap<String, Box<RawValue>> = request.parse_body()?;
    known.retain(|name, _| SETTINGS.contains(&name.as_str()));
    for (name, value) in given {
        let is_unset = *value == json!(false) || *value == json!("");
        let is_level = ["compatibility", "compatibilityLevel"].contains(&name.as_str());
        if !is_unset && !is_level && !known.contains_key(name) {
            let name = name.clone();
            return Err(Refusal::UnsupportedSetting { name });
        }
    }
    let text = serde_json::to_string(&known).expect("all keys are strings");
    serde_json::from_str(&text).map_err(|error| {
        // The position is not that in the request.
        let position = format!(" at line {} column {}", error.line(), error.column());
        let reason = format!("in its body, {}", error.to_string().trim_end_matches(&position));
        Refusal::Malformed { reason }
    })
}

pub(super) fn mode(request: &RegistryRequest<'_>, subject: &Subject, route: SettingRoute) -> Result<Decision, Refusal> {
    need_right(request, subject, route)?;
    let store = request.store;
    let own = store.own_mode(subject);
    let show = |mode: Mode| Decision::json(&json!({ "mode": mode }));
    let subject = subject.clone();
    match route {
        SettingRoute::Get if subject.is_context() || request.query.default_to_global => Ok(show(store.mode(&subject))),
        SettingRoute::Get => own.map(show).ok_or(Refusal::NoMode { subject }),
        SettingRoute::Set => {
            let mode = read_mode(request, &subject)?;
            let records = (own != Some(mode)).then(|| Record::of_mode(&subject, mode));
            Ok(show(mode).after(records.into_iter().collect()))
        }
        SettingRoute::Remove if own.is_none() && !subject.is_context() => Err(Refusal::NoSubject { subject }),
        SettingRoute::Remove => {
            let is_recursive = request.query.recursive && subject.is_context();
            let mut records = Vec::new();
            for other in store.subjects_with_modes() {
                if *other == subject || is_recursive && other.context == subject.context {
                    request.rights.need(Operation::AlterConfigs, other)?;
                    records.extend(store.tombstones(&Key::Mode(other.clone())));
                }
            }
            Ok(show(own.unwrap_or_else(|| store.mode(&subject))).after(records))
        }
    }
}

/// The mode of the request's body, if the subject may enter it.
fn read_mode(request: &RegistryRequest<'_>, subject: &Subject) -> Result<Mode, Refusal> {
    #[derive(Deserialize)]
    struct Body {
        #[serde(default)]
        mode: Value,
    }
    let body: Body = request.parse_body()?;
    let mode = read_word(&body.mode).map_err(|given| Refusal::InvalidMode { given })?;
    let store = request.store;
    let enters_import = mode == Mode::Import && store.mode(subject) != Mode::Import;
    let mut affected = store
        .all_versions()
        .filter(|found| found.name.subject.is_under(subject));
    if enters_import && !request.query.force && affected.any(|found| !found.version.is_deleted) {
        return Err(Refusal::ImportIntoSchemas);
    }
    if store.own_mode(subject).is_none() {
        request.need_room(subject, subject.name.len())?;
    }
    Ok(mode)
}

/// A word in either case. The error is what was given.
fn read_word<T: DeserializeOwned>(given: &Value) -> Result<T, String> {
    let word = given.as_str().ok_or_else(|| given.to_string())?;
    serde_json::from_value(word.to_ascii_uppercase().into()).map_err(|_| word.to_owned())
}

fn need_right(request: &RegistryRequest<'_>, subject: &Subject, route: SettingRoute) -> Result<(), Refusal> {
    match route {
        SettingRoute::Get if subject.is_context() => Ok(()),
        SettingRoute::Get => request.rights.need(Operation::Describe, subject),
        SettingRoute::Set | SettingRoute::Remove => request.rights.need(Operation::AlterConfigs, subject),
    }
}
