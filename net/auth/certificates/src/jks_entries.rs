//! The entries of a JKS file, its digest, and the encryption of its keys. The `jks` crate allocates whatever a
//! length or a count says, and panics on a malformed key.

use pkcs8::{
    der::{AnyRef, Decode, Reader, Tag, Tagged},
    spki::AlgorithmIdentifierRef,
};
use ring::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};

pub(super) const MAGIC: u32 = 0xFEED_FEED;
const VERSION_01: u32 = 1;
const VERSION_02: u32 = 2;
const PRIVATE_KEY_TAG: u32 = 1;
const TRUSTED_CERT_TAG: u32 = 2;

type Sha1 = [u8; SHA1_OUTPUT_LEN];

fn sha1(parts: &[&[u8]]) -> Sha1 {
    let hash = digest::digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat());
    hash.as_ref().try_into().expect("it has this length")
}

/// The digest at the end of a file. `password` is in UTF-16.
pub(super) fn file_digest(body: &[u8], password: &[u8]) -> Sha1 {
    sha1(&[password, b"Mighty Aphrodite", body])
}

/// An encrypted key with its chain, or one trusted certificate.
pub(super) struct JksEntry<'a> {
    pub(super) key: Option<&'a [u8]>,
    pub(super) chain: Vec<&'a [u8]>,
}

/// The bytes that are still to be read.
struct Rest<'a>(&'a [u8]);

impl<'a> Rest<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn number(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let len = u16::from_be_bytes(self.array()?);
        self.0.split_off(..usize::from(len))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..len)
    }

    fn certificate(&mut self, version: u32) -> Option<&'a [u8]> {
        match version {
            VERSION_01 => {}
            VERSION_02 => _ = self.text()?,
            _ => return None,
        }
        self.bytes()
    }

    fn entry(&mut self, version: u32) -> Option<JksEntry<'a>> {
        let (tag, _alias, _created) = (self.number()?, self.text()?, self.array::<8>()?);
        let (key, count) = match tag {
            PRIVATE_KEY_TAG => (Some(self.bytes()?), self.number()?),
            TRUSTED_CERT_TAG => (None, 1),
            _ => return None,
        };
        let chain = (0..count).map(|_| self.certificate(version)).collect::<Option<_>>()?;
        Some(JksEntry { key, chain })
    }
}

/// The entries of a file without its digest; `None` if it is damaged.
pub(super) fn read(body: &[u8]) -> Option<Vec<JksEntry<'_>>> {
    let mut rest = Rest(body);
    let (_magic, version, count) = (rest.number()?, rest.number()?, rest.number()?);
    (0..count).map(|_| rest.entry(version)).collect()
}

/// A key as Java's `KeyProtector` stores it.
pub(super) struct EncryptedKey<'a> {
    salt: &'a Sha1,
    encrypted: &'a [u8],
    /// Of the password and the decrypted key.
    digest: &'a Sha1,
}

impl<'a> EncryptedKey<'a> {
    /// Reads PKCS#8's `EncryptedPrivateKeyInfo`; `None` if it is damaged.
    pub(super) fn parse(key: &'a [u8]) -> Option<Self> {
        let data = AnyRef::from_der(key).and_then(|key| {
            key.sequence(|fields| {
                fields.decode::<AlgorithmIdentifierRef<'_>>()?;
                fields.decode::<AnyRef<'_>>()
            })
        });
        let data = data.ok().filter(|data| data.tag() == Tag::OctetString)?;
        let (salt, rest) = data.value().split_first_chunk()?;
        let (encrypted, digest) = rest.split_last_chunk()?;
        Some(Self {
            salt,
            encrypted,
            digest,
        })
    }

    /// `None` if the password, in UTF-16, is wrong.
    pub(super) fn decrypt(&self, password: &[u8]) -> Option<Vec<u8>> {
        let blocks = std::iter::successors(Some(*self.salt), |previous| Some(sha1(&[password, previous])));
        let key_stream = blocks.skip(1).flatten();
        let key = Vec::from_iter(self.encrypted.iter().zip(key_stream).map(|(byte, mask)| byte ^ mask));
        (sha1(&[password, &key]) == *self.digest).then_some(key)
    }
}

#[cfg(test)]
mod tests {
    use millrace_wire::text::Secret;
    use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

    use super::*;
    use crate::{Contents, Problem, formats::Password};

    /// Opens a store whose digest is right, and whose one entry has this key and claims such a chain.
    fn open(key: &[u8], chain_len: u32) -> Result<(), Problem> {
        let head = [MAGIC, VERSION_02, 1, PRIVATE_KEY_TAG].map(u32::to_be_bytes).concat();
        let key_len = u32::try_from(key.len()).expect("short").to_be_bytes();
        let body = [&head[..], &[0; 10], &key_len, key, &chain_len.to_be_bytes()].concat();
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[b"\0pMighty Aphrodite", &body[..]].concat());
        let (setting, value) = ("password", Some(&Secret::from("p")));
        let contents = Contents::unlock(&[&body, hash.as_ref()].concat(), Password { setting, value })?;
        contents.unlock_key(Password { setting, value }).map(drop)
    }

    #[test]
    fn false_counts_and_malformed_keys_are_damage() {
        assert!(matches!(
            open(&[], u32::MAX),
            Err(Problem::Damaged { what: "JKS file" })
        ));
        for key in [&b"\x30\0"[..], b"\x30\x02\x30\0", b"\x30\x04\x30\x7f\x06\0"] {
            assert!(matches!(open(key, 0), Err(Problem::Damaged { what: "key" })));
        }
    }
}
