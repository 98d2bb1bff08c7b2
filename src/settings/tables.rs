//! The lookup of settings, and the macros that make their documentation and typed structs from
//! tables (`entries.rs`, `topic_entries.rs`).

use super::{
    cpu_list,
    entries::BROKER,
    group_entries::{GROUP, check_text},
    object_store, tiering,
    topic_entries::TOPIC,
    value::ValueKind,
};

/// What a setting belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// A broker.
    Broker {
        /// AlterConfigs can change it while the broker runs.
        dynamic: bool,
    },
    /// A topic.
    Topic {
        /// The broker setting that has its default.
        broker: Option<&'static str>,
    },
    /// A group.
    Group {
        /// The broker setting that has its default.
        broker: Option<&'static str>,
    },
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct SettingRow {
    /// Kafka's name where Kafka has the setting.
    pub name: &'static str,
    /// Type and bounds.
    pub kind: ValueKind,
    /// Default, in canonical form.
    pub default: &'static str,
    /// What it belongs to.
    pub scope: Scope,
    /// Heading under which the reference lists it.
    pub group: &'static str,
    /// Description for users.
    pub doc: &'static str,
}

impl SettingRow {
    /// Checks a value and returns it in canonical form.
    ///
    /// # Errors
    /// What the setting allows instead, for users.
    pub fn check(&self, value: &str) -> Result<String, String> {
        let name = self.name;
        let checked = match name {
            // The only word that Kafka takes in any case.
            "group.consumer.migration.policy" => self.kind.check(name, &value.to_ascii_lowercase())?,
            // Earlier releases have stored this word.
            tiering::BACKUP | tiering::DEFAULT_BACKUP if value.trim() == "auto" => "true".into(),
            "cores" => (self.kind.check(name, value)).map_err(|error| cpu_list::suggest(error, value))?,
            cpu_list::SHARD_CPUS => cpu_list::check(value)?,
            "schema.registry.url" => check_registry_url(value.trim())?,
            object_store::URL => object_store::check_url(value.trim())?,
            object_store::ENDPOINT => object_store::check_endpoint(value.trim())?,
            object_store::REGION | object_store::ACCOUNT => object_store::check_label(name, value.trim())?,
            _ => self.kind.check(name, value)?,
        };
        check_text(name, &checked).map_err(|why| format!("Invalid value {value} for configuration {name}: {why}"))?;
        Ok(checked)
    }

    /// Whether AlterConfigs can change it while the broker runs.
    #[must_use]
    pub fn is_dynamic(&self) -> bool {
        self.scope != Scope::Broker { dynamic: false }
    }
}

/// The setting is shown and logged, so it must have no password. Its errors do not quote it.
fn check_registry_url(urls: &str) -> Result<String, String> {
    let is_url = |url: &str| {
        ["http://", "https://"]
            .iter()
            .any(|scheme| url.trim().starts_with(scheme))
    };
    if urls.contains('@') {
        return Err("schema.registry.url must have no login: put it into schema.registry.basic.auth.user.info".into());
    }
    match urls.is_empty() || urls.split(',').all(is_url) {
        true => Ok(urls.to_owned()),
        false => Err("schema.registry.url must be a URL such as http://localhost:8081".into()),
    }
}

/// All broker settings.
pub fn broker_settings() -> impl Iterator<Item = &'static SettingRow> {
    BROKER.iter().chain(TOPIC.iter().filter(|e| is_of_broker(e)))
}

/// All topic settings.
pub fn topic_settings() -> impl Iterator<Item = &'static SettingRow> {
    TOPIC.iter().filter(|e| !is_of_broker(e))
}

/// All group settings.
pub fn group_settings() -> impl Iterator<Item = &'static SettingRow> {
    GROUP.iter()
}

/// A group setting.
#[must_use]
pub(crate) fn find_group_setting(name: &str) -> Option<&'static SettingRow> {
    group_settings().find(|e| e.name == name)
}

fn is_of_broker(entry: &SettingRow) -> bool {
    matches!(entry.scope, Scope::Broker { .. })
}

/// A broker setting.
#[must_use]
pub fn find_broker_setting(name: &str) -> Option<&'static SettingRow> {
    broker_settings().find(|e| e.name == name)
}

/// A topic setting.
#[must_use]
pub fn find_topic_setting(name: &str) -> Option<&'static SettingRow> {
    topic_settings().find(|e| e.name == name)
}

macro_rules! is_dynamic {
    () => {
        false
    };
    (dynamic) => {
        true
    };
}

macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

/// Makes a struct with a field for each setting, which is read from the settings' checked text. The
/// field after `and` is no setting, and begins with its default.
macro_rules! settings_struct {
    (
        $(#[$attribute:meta])*
        pub struct $Settings:ident {$(
            $(#[doc = $doc:literal])+
            $field:ident: $Type:ty = $name:literal;
        )+}
        $(and $derived:ident: $Derived:ty)?
    ) => {
        $(#[$attribute])*
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub struct $Settings {
            $($(#[doc = $doc])+ pub $field: $Type,)+
            $(pub $derived: $Derived,)?
        }

        impl $Settings {
            /// Reads the checked text of each setting.
            pub(super) fn read<'a>(text: impl Fn(&'static str) -> &'a str) -> Self {
                Self::read_from(&text)
            }

            /// This long function is not generic, so that it is compiled once.
            fn read_from<'a>(text: &dyn Fn(&'static str) -> &'a str) -> Self {
                Self {
                    $($field: super::value::read($name, text($name)),)+
                    $($derived: <$Derived>::default(),)?
                }
            }
        }
    };
}

/// Makes the struct of broker settings and the registry's part for brokers.
///
/// Each row is a field: its documentation, which users read too, its type, the setting's name, type
/// and bounds, and default; `dynamic` if AlterConfigs can change it. The rows under `others` have
/// no field.
macro_rules! define_broker_settings {
    (
        $(#[$attribute:meta])*
        pub struct $Settings:ident {$(
            $group:literal {$(
                $(#[doc = $doc:literal])+
                $field:ident: $Type:ty = $name:literal, $kind:expr, $default:literal $(, $dynamic:ident)?;
            )+}
        )+}
        others {$(
            $other_group:literal {$(
                $(#[doc = $other_doc:literal])+
                $other:literal, $other_kind:expr, $other_default:literal $(, $other_dynamic:ident)?;
            )+}
        )+}
    ) => {
        settings_struct! {
            $(#[$attribute])*
            pub struct $Settings {$($($(#[doc = $doc])+ $field: $Type = $name;)+)+}
        }

        /// Broker settings, but for defaults of topic settings.
        pub(super) const BROKER: &[SettingRow] = &[
            $($(SettingRow {
                name: $name,
                kind: $kind,
                default: $default,
                scope: Scope::Broker { dynamic: is_dynamic!($($dynamic)?) },
                group: $group,
                doc: concat!($($doc),+).trim_ascii(),
            },)+)+
            $($(SettingRow {
                name: $other,
                kind: $other_kind,
                default: $other_default,
                scope: Scope::Broker { dynamic: is_dynamic!($($other_dynamic)?) },
                group: $other_group,
                doc: concat!($($other_doc),+).trim_ascii(),
            },)+)+
        ];
    };
}

/// Makes the struct of topic settings and the registry's part for topics, with the broker settings
/// that have their defaults.
///
/// Rows are those of `define_broker_settings!`, with the name of that broker setting at the end.
/// As in Kafka, AlterConfigs can change all of those.
macro_rules! define_topic_settings {
    (
        $(#[$attribute:meta])*
        pub struct $Settings:ident {$(
            $group:literal {$(
                $(#[doc = $doc:literal])+
                $field:ident: $Type:ty = $name:literal, $kind:expr, $default:literal
                $(, default in $broker:literal)?;
            )+}
        )+}
        others {$(
            $other_group:literal {$(
                $(#[doc = $other_doc:literal])+
                $other:literal, $other_kind:expr, $other_default:literal $(, default in $other_broker:literal)?;
            )+}
        )+}
    ) => {
        settings_struct! {
            $(#[$attribute])*
            pub struct $Settings {$($($(#[doc = $doc])+ $field: $Type = $name;)+)+}
            and chosen: ChosenRetentions
        }

        impl $Settings {
            /// Reads the checked text of one setting, if it has a field.
            pub(super) fn set(&mut self, name: &str, text: &str) {
                match name {
                    $($($name => self.$field = super::value::read(name, text),)+)+
                    _ => {}
                }
            }
        }

        /// Topic settings, and the broker settings that have their defaults.
        pub(super) const TOPIC: &[SettingRow] = &[
            $($(SettingRow {
                name: $name,
                kind: $kind,
                default: $default,
                scope: Scope::Topic { broker: optional!($($broker)?) },
                group: $group,
                doc: concat!($($doc),+).trim_ascii(),
            },)+)+
            $($(SettingRow {
                name: $other,
                kind: $other_kind,
                default: $other_default,
                scope: Scope::Topic { broker: optional!($($other_broker)?) },
                group: $other_group,
                doc: concat!($($other_doc),+).trim_ascii(),
            },)+)+
            $($($(SettingRow {
                name: $broker,
                kind: $kind,
                default: $default,
                scope: Scope::Broker { dynamic: true },
                group: "Defaults of topic settings",
                doc: concat!("Default of the topic setting `", $name, "`."),
            },)?)+)+
            $($($(SettingRow {
                name: $other_broker,
                kind: $other_kind,
                default: $other_default,
                scope: Scope::Broker { dynamic: true },
                group: "Defaults of topic settings",
                doc: concat!("Default of the topic setting `", $other, "`."),
            },)?)+)+
        ];
    };
}

pub(super) use {define_broker_settings, define_topic_settings, is_dynamic, optional, settings_struct};
