//! The users of a JAAS file, and those of Bitnami's variables.

use std::collections::BTreeMap;

use millrace_cluster::access::scram::ScramMechanism;
use millrace_net::{
    settings::jaas::{self, LoginModule},
    text::{self, Secret},
};

use super::{Image, refusal, text_of, variables::JAAS_FILE};
use crate::{
    errors::{ConfigError, Origin},
    kafka_names::elements,
    kerberos,
    listeners::Addresses,
    sources::{Given, Sources},
    static_settings::MECHANISMS,
    users::ListenerUsers,
};

const BROKERS_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
const PLAIN_WITHOUT_TLS: &str = "sasl.plain.without.tls";
/// All mechanisms but PLAIN.
const OTHER_MECHANISMS: [&str; 4] = ["GSSAPI", "OAUTHBEARER", "SCRAM-SHA-256", "SCRAM-SHA-512"];
/// Bitnami's image uses this file without being told.
const BITNAMI_FILE: &str = "/opt/bitnami/kafka/config/kafka_jaas.conf";

/// The sections of a JAAS file.
struct JaasFile {
    origin: Origin,
    /// An option of the JVM names the file. Version 0.4 refuses that option, but runs beside Bitnami's file.
    is_named: bool,
    sections: BTreeMap<String, Vec<LoginModule>>,
}

struct User {
    name: String,
    password: Secret,
}

/// Gives the listeners their users. Returns the password with which Kafka's brokers log in to each other.
pub(super) fn follow(image: &mut Image, sources: &mut Sources) -> Result<Option<Secret>, ConfigError> {
    let mut listeners = sources.listeners()?;
    listeners.retain(|listener| listener.protocol.starts_with("SASL_"));
    let file = JaasFile::find(image, !listeners.is_empty())?;
    let mut password = follow_variables(image, sources, &listeners, file.is_some())?;
    let of_brokers = brokers_listener(sources);
    if let Some(file) = &file {
        file.follow(image, sources, &listeners)?;
        password = own_password(file.section(&of_brokers)).or(password);
    }
    let setting = sources.jaas(&of_brokers, text_of(sources, BROKERS_MECHANISM));
    let modules = setting.and_then(|given| jaas::read(&given.value).ok());
    let modules = modules.unwrap_or_default();
    if listeners.iter().any(|listener| listener.name == of_brokers) {
        let section = file.as_ref().map_or(&[][..], |file| file.section(&of_brokers));
        imply_first_user(image, sources, if modules.is_empty() { section } else { &modules });
    }
    Ok(own_password(&modules).or(password))
}

/// Kafka's brokers log in to each other with SCRAM only after a setup step has stored their user, in ZooKeeper or with
/// `kafka-storage`. Neither works here, but JAAS has the same name and password.
fn imply_first_user(image: &mut Image, sources: &Sources, modules: &[LoginModule]) {
    let named = text_of(sources, BROKERS_MECHANISM);
    if let Some(mechanism) = ScramMechanism::ALL.into_iter().find(|it| it.name() == named)
        && let Some(name) = modules.iter().find_map(|module| module.option("username"))
        && let Some(password) = own_password(modules)
        && !name.is_empty()
    {
        image.tasks.first_user.add(name, &password, mechanism);
    }
}

/// The name of the listener at which Kafka's brokers would reach each other.
pub(super) fn brokers_listener(sources: &Sources) -> String {
    let names = ["inter.broker.listener.name", "security.inter.broker.protocol"].map(|name| text_of(sources, name));
    let name = names.into_iter().find(|name| !name.is_empty());
    name.unwrap_or("PLAINTEXT").to_ascii_uppercase()
}

fn own_password(modules: &[LoginModule]) -> Option<Secret> {
    let password = modules.iter().find_map(|module| module.option("password"));
    password
        .filter(|text| !text.is_empty() && !text.contains("${"))
        .map(Secret::from)
}

fn offers(sources: &Sources, listener: &Addresses, mechanism: &str) -> bool {
    let own = format!("listener.name.{}.{MECHANISMS}", listener.name.to_ascii_lowercase());
    match sources.get(&own).or(sources.get(MECHANISMS)) {
        Some(given) => elements(&given.value).any(|name| name.eq_ignore_ascii_case(mechanism)),
        None => mechanism != "GSSAPI",
    }
}

/// Whether the listener offers only PLAIN without TLS, which is not allowed for the stored users.
fn needs_own_users(sources: &Sources, listener: &Addresses) -> bool {
    let own = format!(
        "listener.name.{}.{PLAIN_WITHOUT_TLS}",
        listener.name.to_ascii_lowercase()
    );
    listener.protocol == "SASL_PLAINTEXT"
        && !OTHER_MECHANISMS.iter().any(|other| offers(sources, listener, other))
        && sources.get(&own).or(sources.get(PLAIN_WITHOUT_TLS)).is_none()
}

fn no_login(origin: &Origin) -> ConfigError {
    let reason = "it says who may log in, but no listener asks for a login: give one the protocol SASL_SSL or \
                  SASL_PLAINTEXT, or remove the users";
    refusal(origin, reason)
}

impl JaasFile {
    fn find(image: &mut Image, has_logins: bool) -> Result<Option<Self>, ConfigError> {
        let named = image.deferred.remove(JAAS_FILE);
        let path = image.path_of(named.as_ref().map_or(BITNAMI_FILE, |given| &given.value));
        let is_named = named.is_some();
        let origin = match named {
            Some(given) => given.origin,
            None if has_logins && path.exists() => Origin::File {
                path: path.clone(),
                line: 1,
            },
            None => return Ok(None),
        };
        let jaas_text = text::read(&path).map_err(|error| {
            let reason = format!(
                "cannot read the JAAS file {}: {error}. Mount it, or remove the option and name the first user in \
                 MILLRACE_BOOTSTRAP_USER=NAME:PASSWORD",
                path.display()
            );
            refusal(&origin, reason)
        })?;
        let sections = jaas::read_sections(&jaas_text).map_err(|error| ConfigError::File {
            path,
            reason: error.to_string(),
        })?;
        Ok(Some(Self {
            origin,
            is_named,
            sections,
        }))
    }

    /// As in Kafka, a listener's own section replaces the common one.
    fn section(&self, listener: &str) -> &[LoginModule] {
        let own = self
            .sections
            .get(&format!("{}.KafkaServer", listener.to_ascii_lowercase()));
        own.or(self.sections.get("KafkaServer")).map_or(&[], Vec::as_slice)
    }

    /// Kafka does not start if a listener has neither a section nor a JAAS setting.
    fn check_section(&self, sources: &mut Sources, listener: &Addresses) -> Result<(), ConfigError> {
        let has_setting = |mechanism: &str| sources.jaas(&listener.name, mechanism).is_some();
        if !self.section(&listener.name).is_empty()
            || has_setting("PLAIN")
            || OTHER_MECHANISMS.into_iter().any(has_setting)
        {
            return Ok(());
        }
        let reason = format!(
            "the JAAS file has no section KafkaServer or {}.KafkaServer with a login module: add one, in exactly \
             this spelling",
            listener.name.to_ascii_lowercase()
        );
        if self.is_named || needs_own_users(sources, listener) {
            return Err(refusal(&self.origin, reason));
        }
        sources.cautions.push(format!("{}: {reason}", self.origin));
        Ok(())
    }

    /// Says who logs in because of a file that no setting names.
    fn warn_of_users(&self, sources: &mut Sources, listener: &Addresses, users: &ListenerUsers) {
        if !offers(sources, listener, "PLAIN") || sources.jaas(&listener.name, "PLAIN").is_some() {
            return;
        }
        let name = &listener.name;
        let reason = match users.is_empty() {
            true => format!(
                "this file names no user, so the cluster's stored users can log in with PLAIN at the listener \
                 {name}, where Kafka would admit nobody"
            ),
            false => format!(
                "the users of this file can log in with PLAIN at the listener {name}, and the cluster's stored users \
                 cannot. To admit the stored users instead, unmount the file"
            ),
        };
        sources.cautions.push(format!("{}: {reason}", self.origin));
    }

    fn follow(&self, image: &Image, sources: &mut Sources, listeners: &[Addresses]) -> Result<(), ConfigError> {
        if listeners.is_empty() && self.sections.keys().any(|name| name.ends_with("KafkaServer")) {
            return Err(no_login(&self.origin));
        }
        for listener in listeners {
            self.check_section(sources, listener)?;
            let modules = self.section(&listener.name);
            let users = ListenerUsers::of_modules(modules)
                .map_err(|reason| refusal(&self.origin, format!("the JAAS file cannot be followed: {reason}")))?;
            if users.is_empty() && modules.iter().any(|module| module.has_option_with_prefix("user_")) {
                sources.warn(format!("{}: as in Kafka, only PlainLoginModule has users", self.origin));
            }
            if !self.is_named {
                self.warn_of_users(sources, listener, &users);
            }
            if self.is_named || !users.is_empty() {
                sources.users.insert(listener.name.clone(), users);
            }
            if !offers(sources, listener, "GSSAPI") || sources.jaas(&listener.name, "GSSAPI").is_some() {
                continue;
            }
            for (setting, value) in kerberos::settings_in_modules(modules) {
                let name = format!("listener.name.{}.gssapi.{setting}", listener.name.to_ascii_lowercase());
                let value = match value.starts_with('/') {
                    true => image.path_of(&value).to_string_lossy().into_owned(),
                    false => value,
                };
                sources.put(self.origin.clone(), &name, &value)?;
            }
        }
        Ok(())
    }
}

/// Follows Bitnami's variables. Returns the brokers' password.
fn follow_variables(
    image: &mut Image,
    sources: &mut Sources,
    listeners: &[Addresses],
    has_jaas_file: bool,
) -> Result<Option<Secret>, ConfigError> {
    let clients = take_users(image, "client.users", "client.passwords")?;
    let brokers = take_users(image, "inter.broker.user", "inter.broker.password")?;
    let Some((origin, _)) = clients.as_ref().or(brokers.as_ref()) else {
        return Ok(None);
    };
    if listeners.is_empty() {
        return Err(no_login(origin));
    }
    if let Some(file) = &image.bitnami_file {
        let reason = format!("{origin}: Bitnami's image adds no users beside {}", file.display());
        sources.warn(reason);
        return Ok(None);
    }
    let clients = clients.map(|(_, users)| users).unwrap_or_default();
    let broker = brokers.and_then(|(_, users)| users.into_iter().next());
    let of_brokers = brokers_listener(sources);
    for listener in listeners.iter().filter(|_| !has_jaas_file) {
        let mut users = ListenerUsers::default();
        for user in clients
            .iter()
            .chain(broker.iter().filter(|_| listener.name == of_brokers))
        {
            users.add(&user.name, user.password.clone());
        }
        sources.users.insert(listener.name.clone(), users);
    }
    for mechanism in ScramMechanism::ALL {
        let is_offered = listeners
            .iter()
            .any(|listener| offers(sources, listener, mechanism.name()));
        let is_of_brokers = text_of(sources, BROKERS_MECHANISM) == mechanism.name();
        let users = clients.iter().filter(|_| is_offered);
        for user in users.chain(broker.iter().filter(|_| is_of_brokers)) {
            image.tasks.users.add(&user.name, &user.password, mechanism);
        }
    }
    Ok(broker.map(|user| user.password))
}

/// Reads a pair of lists. Bitnami's default password is public, and so is never assumed.
fn take_users(image: &mut Image, names: &str, passwords: &str) -> Result<Option<(Origin, Vec<User>)>, ConfigError> {
    let variable = passwords.to_ascii_uppercase().replace('.', "_");
    let is_list = names.ends_with('s');
    let words = |given: &Given| -> Vec<String> {
        let words = given
            .value
            .split(|c: char| is_list && (c == ',' || c == ';' || c.is_whitespace()));
        words.filter(|word| !word.is_empty()).map(Into::into).collect()
    };
    let names = image.deferred.remove(names);
    let passwords = image.deferred.remove(passwords);
    let Some(origin) = names.as_ref().or(passwords.as_ref()).map(|given| given.origin.clone()) else {
        return Ok(None);
    };
    let names = names.as_ref().map_or_else(|| vec!["user".to_owned()], words);
    let passwords = passwords.as_ref().map(words).unwrap_or_default();
    if names.len() != passwords.len() {
        let reason = format!(
            "there are {} users and {} passwords: give each user one in KAFKA_{variable}",
            names.len(),
            passwords.len()
        );
        return Err(refusal(&origin, reason));
    }
    let users = names.into_iter().zip(passwords).map(|(name, password)| User {
        name,
        password: password.as_str().into(),
    });
    Ok(Some((origin, users.collect())))
}
