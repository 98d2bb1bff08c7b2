//! The stored password on which a login rests. The login ends when that password is replaced or deleted.

use std::{cell::RefCell, collections::HashMap};

use millrace_cluster::{
    access::scram::{ScramCredential, ScramMechanism},
    metadata::Image,
};
use millrace_net::random;
use siphasher::sip128::SipHasher;

/// Users whose passwords are remembered. With more, all are forgotten.
const REMEMBERED_MAX: usize = 10_000;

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

    /// The mechanism whose credential a password in clear text is checked against.
    pub(in crate::kafka) fn mechanism_for_plain(image: &Image, user: &str) -> ScramMechanism {
        let is_known = |mechanism: &ScramMechanism| image.credential(user, *mechanism).is_some();
        ScramMechanism::ALL
            .into_iter()
            .find(is_known)
            .unwrap_or(ScramMechanism::Sha256)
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

/// Passwords that were right, as keyed hashes. The check against a stored credential takes a millisecond or more.
///
/// Invariant: a remembered password counts only while a new check would accept it.
pub struct VerifiedPasswords {
    by_user: RefCell<HashMap<String, (u128, UsedPassword)>>,
    /// Has a random key.
    hasher: SipHasher,
}

impl Default for VerifiedPasswords {
    fn default() -> Self {
        let key: [u8; 16] = *random::bytes().first_chunk().expect("there are enough random bytes");
        Self {
            by_user: RefCell::default(),
            hasher: SipHasher::new_with_key(&key),
        }
    }
}

impl VerifiedPasswords {
    /// `None` says nothing about the password: it must be checked then.
    #[must_use]
    pub fn find(&self, image: &Image, user: &str, password: &str) -> Option<UsedPassword> {
        let given = self.digest(password);
        let by_user = self.by_user.borrow();
        let (digest, used) = by_user.get(user)?;
        let is_current = used.is_in(image) && used.mechanism == UsedPassword::mechanism_for_plain(image, user);
        (*digest == given && is_current).then(|| used.clone())
    }

    /// Notes that `password` has passed the check against `used`.
    pub fn remember(&self, password: &str, used: &UsedPassword) {
        let mut by_user = self.by_user.borrow_mut();
        if by_user.len() >= REMEMBERED_MAX {
            by_user.clear();
        }
        by_user.insert(used.user.clone(), (self.digest(password), used.clone()));
    }

    fn digest(&self, password: &str) -> u128 {
        self.hasher.hash(password.as_bytes()).as_u128()
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::MetadataRecord;

    use super::*;

    #[test]
    fn a_remembered_password_counts_only_while_a_new_check_would_use_its_credential() {
        let [first, second] = ScramMechanism::ALL;
        let set = |mechanism, secret: Option<&[u8]>| MetadataRecord::Credential {
            user: "ann".into(),
            mechanism,
            credential: secret.map(|secret| ScramCredential::decoy(mechanism, "ann", secret)),
        };
        let image = Image::default().apply(&[set(second, Some(b"old"))]);
        let passwords = VerifiedPasswords::default();
        passwords.remember("right", &UsedPassword::of(&image, "ann", second));
        assert!(passwords.find(&image, "ann", "right").is_some());
        assert!(passwords.find(&image, "ann", "wrong").is_none());
        assert!(passwords.find(&image, "bob", "right").is_none());
        for change in [set(second, Some(b"new")), set(second, None), set(first, Some(b"new"))] {
            let changed = image.apply(std::slice::from_ref(&change));
            assert!(passwords.find(&changed, "ann", "right").is_none(), "{change:?}");
        }
    }
}
