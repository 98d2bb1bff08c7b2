//! The users that JAAS names for one listener. As in Kafka, they are the only ones who can log in there with PLAIN,
//! and the cluster does not store them: a user who is removed from the settings is gone after the restart.

use std::collections::BTreeMap;

use millrace_net::{
    settings::jaas::{self, LoginModule},
    text::Secret,
};
use subtle::ConstantTimeEq;

use super::restrictions::check_modules;

/// Passwords by the user's name.
#[derive(Clone, Default, Debug)]
pub(crate) struct ListenerUsers(BTreeMap<String, Secret>);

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

    pub(crate) fn accepts(&self, name: &str, password: &str) -> bool {
        let known = self.0.get(name);
        known.is_some_and(|known| known.expose().as_bytes().ct_eq(password.as_bytes()).into())
    }
}
