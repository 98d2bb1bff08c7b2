//! The stored password on which a login rests. The login ends when that password is replaced or deleted.

use millrace_cluster::{
    access::scram::{ScramCredential, ScramMechanism},
    metadata::Image,
};

/// A user's password, as the metadata had it when a login began.
#[derive(Clone, Debug)]
pub struct UsedPassword {
    user: String,
    mechanism: ScramMechanism,
    /// `None` for a user of the node's own settings, whose password a stored one replaces.
    stored: Option<ScramCredential>,
    /// The last version of the metadata that was seen to have it.
    checked_version: u64,
}

impl UsedPassword {
    pub(in crate::kafka) fn of(image: &Image, user: &str, mechanism: ScramMechanism) -> Self {
        Self {
            user: user.to_owned(),
            mechanism,
            stored: image.credential(user, mechanism).cloned(),
            checked_version: image.version,
        }
    }

    /// The name of its user.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Whether the user still has this password.
    #[must_use]
    pub fn is_in(&self, image: &Image) -> bool {
        image.credential(&self.user, self.mechanism) == self.stored.as_ref()
    }

    /// As [`Self::is_in`], and looks only after a change of the metadata.
    pub(super) fn is_valid(&mut self, image: &Image) -> bool {
        let is_valid = image.version == self.checked_version || self.is_in(image);
        debug_assert_eq!(is_valid, self.is_in(image), "the password of {}", self.user);
        if is_valid {
            self.checked_version = image.version;
        }
        is_valid
    }
}
