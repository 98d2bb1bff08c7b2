//! The users that a node's own settings name. The cluster does not store them: a user who is removed from the
//! settings, or gets another password there, cannot log in with the old one after the restart.

use std::collections::BTreeMap;

use millrace_cluster::access::scram::{ITERATIONS, ScramCredential, ScramMechanism, readable};
use millrace_net::{
    random,
    settings::jaas::{self, LoginModule},
    text::Secret,
};
use subtle::ConstantTimeEq;

use super::restrictions::check_modules;

/// The passwords of one listener by the user's name. As in Kafka, only these users can log in there with PLAIN.
#[derive(Clone, Default, Debug)]
pub struct ListenerUsers(BTreeMap<String, Secret>);

impl ListenerUsers {
    /// Reads the value of `listener.name.LISTENER.plain.sasl.jaas.config`. The error is for users.
    pub(super) fn of_setting(value: &str) -> Result<Self, String> {
        Self::of_modules(&jaas::read(value).map_err(|error| error.to_string())?)
    }

    /// The error is for users.
    pub(super) fn of_modules(modules: &[LoginModule]) -> Result<Self, String> {
        check_modules(modules)?;
        let mut users = Self::default();
        // The first module that names a user counts.
        for (name, password) in modules.iter().rev().flat_map(LoginModule::plain_users) {
            // Java would replace the placeholder, whose text is no secret.
            if password.expose().contains("${") {
                return Err(format!(
                    "the password of {name:?} has a placeholder: write the password itself"
                ));
            }
            users.add(name, password.clone());
        }
        Ok(users)
    }

    pub(super) fn add(&mut self, name: &str, password: Secret) {
        self.0.insert(name.to_owned(), password);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn accepts(&self, name: &str, password: &str) -> bool {
        let known = self.0.get(name);
        known.is_some_and(|known| known.expose().as_bytes().ct_eq(password.as_bytes()).into())
    }
}

/// The users of Bitnami's variables who can log in with SCRAM, at every listener. A stored credential has precedence.
#[derive(Clone, Default, Debug)]
pub struct ScramUsers(Vec<ScramUser>);

#[derive(Clone, Debug)]
pub struct ScramUser {
    pub name: String,
    pub password: Secret,
    pub mechanism: ScramMechanism,
    credential: ScramCredential,
}

impl ScramUsers {
    /// Hashes the password, which takes milliseconds.
    pub(super) fn add(&mut self, name: &str, password: &Secret, mechanism: ScramMechanism) {
        self.0.retain(|user| user.name != name || user.mechanism != mechanism);
        self.0.push(ScramUser {
            name: name.to_owned(),
            password: password.clone(),
            mechanism,
            credential: new_credential(password.expose(), mechanism),
        });
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &ScramUser> {
        self.0.iter()
    }

    pub fn credential(&self, name: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        let user = self
            .iter()
            .find(|user| user.name == name && user.mechanism == mechanism)?;
        Some(&user.credential)
    }
}

/// A credential with a random salt.
pub fn new_credential(password: &str, mechanism: ScramMechanism) -> ScramCredential {
    let iterations = *ITERATIONS.start();
    let salt = readable(&random::bytes());
    let salted = mechanism.salted_password(password, &salt, iterations);
    ScramCredential::new(mechanism, salt, iterations, &salted)
}
