//! The formats of keys and certificates, detected by their first bytes: JKS, PKCS#12, DER, PEM.

use millrace_wire::text::{self, Secret};
use p12_keystore::{Pkcs12Archive, error::Error as Pkcs12Error};
use pem::Pem;
use pkcs8::{
    ObjectIdentifier,
    der::{self, Any, Encode, Tag, TagNumber},
};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_parser::{certificate::X509Certificate, parse_x509_certificate};

use super::{
    jks_entries::{self, EncryptedKey, MAGIC},
    problems::{KEY_PASSWORD, KEYSTORE_PASSWORD, Problem},
};

const JCEKS_MAGIC: [u8; 4] = [0xCE; 4];
/// The SHA-1 at the end of a JKS file.
const JKS_DIGEST_BYTES: usize = 20;

/// A password, if it was given, and the setting that is for it.
#[derive(Clone, Copy)]
pub(super) struct Password<'a> {
    pub(super) setting: &'static str,
    pub(super) value: Option<&'a Secret>,
}

impl Password<'_> {
    fn text(&self) -> &str {
        self.value.map_or("", Secret::expose)
    }

    /// The password in UTF-16, as JKS hashes it.
    fn utf16(&self) -> Vec<u8> {
        self.text().encode_utf16().flat_map(u16::to_be_bytes).collect()
    }

    fn refused(&self) -> Problem {
        let setting = self.setting;
        match self.value {
            Some(_) => Problem::WrongPassword { setting },
            None => Problem::NoPassword { setting },
        }
    }
}

/// A private key as it is stored. Reading only the certificates needs no password for the key.
enum StoredKey {
    Plain(PrivateKeyDer<'static>),
    /// PKCS#8's `EncryptedPrivateKeyInfo`.
    Encrypted(Vec<u8>),
    /// OpenSSL's own encryption, from before PKCS#8.
    Traditional,
    Jks(Vec<u8>),
}

/// What a file or setting holds.
#[derive(Default)]
pub struct Contents {
    keys: Vec<StoredKey>,
    /// Each with whether Java trusts it if this is a trust store: of a key's chain it trusts only
    /// the first.
    certificates: Vec<(CertificateDer<'static>, bool)>,
}

impl Contents {
    /// Reads what needs no password.
    ///
    /// # Errors
    /// [`Problem`] if the format is unknown or unsupported, or the contents are damaged.
    pub fn read(bytes: &[u8]) -> Result<Self, Problem> {
        let (setting, value) = (KEYSTORE_PASSWORD, None);
        Self::unlock(bytes, Password { setting, value }).map_err(Problem::without_settings)
    }

    pub(super) fn unlock(bytes: &[u8], password: Password<'_>) -> Result<Self, Problem> {
        let contents = match first_element(bytes) {
            _ if bytes.starts_with(&MAGIC.to_be_bytes()) => Self::from_jks(bytes, password)?,
            _ if bytes.starts_with(&JCEKS_MAGIC) => return Err(Problem::Jceks),
            // The version, 3.
            Some([0x02, 1, 3, ..]) => Self::from_pkcs12(bytes, password)?,
            // An object identifier.
            Some([0x06, ..]) => return Err(Problem::Pkcs7 { form: "DER" }),
            Some(_) if parse(bytes).is_ok() => Self {
                keys: Vec::new(),
                certificates: vec![(bytes.to_vec().into(), true)],
            },
            _ => Self::from_pem(bytes)?,
        };
        for (certificate, _) in &contents.certificates {
            parse(certificate)?;
        }
        Ok(contents)
    }

    fn from_pem(bytes: &[u8]) -> Result<Self, Problem> {
        let mut found = Self::default();
        for section in sections(bytes)? {
            let der = section.contents().to_vec();
            match section.tag() {
                "CERTIFICATE" | "X509 CERTIFICATE" => found.certificates.push((der.into(), true)),
                "PKCS7" => return Err(Problem::Pkcs7 { form: "PEM" }),
                _ if section.headers().get("DEK-Info").is_some() => found.keys.push(StoredKey::Traditional),
                "ENCRYPTED PRIVATE KEY" => found.keys.push(StoredKey::Encrypted(der)),
                "RSA PRIVATE KEY" => found.keys.push(StoredKey::Plain(PrivateKeyDer::Pkcs1(der.into()))),
                "EC PRIVATE KEY" => found.keys.push(StoredKey::Plain(PrivateKeyDer::Sec1(der.into()))),
                // Keys of other kinds are refused when they are used.
                tag if tag.ends_with("PRIVATE KEY") => found.keys.push(StoredKey::Plain(pkcs8_key(der))),
                // Parameters of curves, requests and revocation lists.
                _ => {}
            }
        }
        Ok(found)
    }

    fn from_pkcs12(bytes: &[u8], password: Password<'_>) -> Result<Self, Problem> {
        let archive = Pkcs12Archive::from_pkcs12(bytes, password.text()).map_err(|error| match error {
            Pkcs12Error::MacError(_) => password.refused(),
            _ => Problem::UnsupportedPkcs12,
        })?;
        // OpenSSL does not mark certificates as trusted.
        let has_no_marks = archive.keys.is_empty() && archive.certs.iter().all(|bag| !bag.trusted);
        let certificates = archive.certs.iter().map(|bag| {
            let is_trusted = has_no_marks || bag.trusted || bag.local_key_id.is_some();
            (bag.cert.as_der().to_vec().into(), is_trusted)
        });
        let keys = archive.keys.iter().map(|bag| pkcs8_key(bag.key.as_der().to_vec()));
        Ok(Self {
            keys: keys.map(StoredKey::Plain).collect(),
            certificates: certificates.collect(),
        })
    }

    fn from_jks(bytes: &[u8], password: Password<'_>) -> Result<Self, Problem> {
        let damaged = || Problem::Damaged { what: "JKS file" };
        let split = bytes.split_last_chunk::<JKS_DIGEST_BYTES>();
        let (body, digest) = split.ok_or_else(damaged)?;
        // As in Java, a trust store can be read without its password, and is then not checked.
        if password.value.is_some() && jks_entries::file_digest(body, &password.utf16()) != *digest {
            return Err(password.refused());
        }
        let mut found = Self::default();
        for entry in jks_entries::read(body).ok_or_else(damaged)? {
            match entry.key {
                Some(_) if password.value.is_none() => return Err(password.refused()),
                key => found.keys.extend(key.map(|key| StoredKey::Jks(key.to_vec()))),
            }
            let chain = entry.chain.into_iter().enumerate();
            (found.certificates).extend(chain.map(|(at, der)| (der.to_vec().into(), at == 0)));
        }
        Ok(found)
    }

    /// All certificates, in the order in which they are stored.
    ///
    /// # Errors
    /// [`Problem::NoCertificate`] if there is none.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Problem> {
        self.select(|_| true)
    }

    /// The certificates that count in a trust store.
    pub(super) fn trusted(&self) -> Result<Vec<CertificateDer<'static>>, Problem> {
        self.select(|is_trusted| is_trusted)
    }

    fn select(&self, wanted: fn(bool) -> bool) -> Result<Vec<CertificateDer<'static>>, Problem> {
        let found = self.certificates.iter().filter(|(_, is_trusted)| wanted(*is_trusted));
        let found: Vec<_> = found.map(|(certificate, _)| certificate.clone()).collect();
        if found.is_empty() {
            return Err(Problem::NoCertificate);
        }
        Ok(found)
    }

    /// The certificate at the end of a chain in any order: the first that has issued no other.
    ///
    /// # Errors
    /// [`Problem::NoCertificate`] if there is none.
    pub fn leaf(&self) -> Result<CertificateDer<'static>, Problem> {
        let all = self.certificates()?;
        let parsed: Vec<_> = all.iter().map(|c| parse(c)).collect::<Result<_, _>>()?;
        let is_issuer = |ca: &X509Certificate<'_>| {
            (parsed.iter()).any(|other| other.issuer() == ca.subject() && other.subject() != ca.subject())
        };
        Ok(all[parsed.iter().position(|c| !is_issuer(c)).unwrap_or(0)].clone())
    }

    /// The first private key, which must not be encrypted.
    ///
    /// # Errors
    /// [`Problem`] if there is no key, or the key is encrypted.
    pub fn key(&self) -> Result<PrivateKeyDer<'static>, Problem> {
        let (setting, value) = (KEY_PASSWORD, None);
        self.unlock_key(Password { setting, value })
            .map_err(Problem::without_settings)
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn unlock_key(&self, password: Password<'_>) -> Result<PrivateKeyDer<'static>, Problem> {
        match self.keys.first().ok_or(Problem::NoKey)? {
            StoredKey::Plain(key) => Ok(key.clone_key()),
            StoredKey::Traditional => Err(Problem::OldKeyEncryption),
            StoredKey::Jks(key) => {
                let key = EncryptedKey::parse(key).ok_or(Problem::Damaged { what: "key" })?;
                key.decrypt(&password.utf16())
                    .map(pkcs8_key)
                    .ok_or_else(|| password.refused())
            }
            StoredKey::Encrypted(key) => {
                let archive = as_pkcs12(key).map_err(|_| Problem::Damaged { what: "key" })?;
                let archive = Pkcs12Archive::from_pkcs12(&archive, password.text()).map_err(|error| match error {
                    Pkcs12Error::UnsupportedEncryptionScheme
                    | Pkcs12Error::InvalidParameters
                    | Pkcs12Error::DerError(_) => Problem::OldKeyEncryption,
                    _ => password.refused(),
                })?;
                let bag = archive.keys.first().ok_or(Problem::NoKey)?;
                Ok(pkcs8_key(bag.key.as_der().to_vec()))
            }
        }
    }
}

/// The certificate revocation lists in a PEM text.
///
/// # Errors
/// [`Problem`] if the text is malformed.
pub fn revocation_lists(bytes: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, Problem> {
    let lists = sections(bytes)?
        .into_iter()
        .filter(|section| section.tag() == "X509 CRL");
    Ok(lists.map(|section| section.into_contents().into()).collect())
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Problem> {
    match parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(Problem::Damaged { what: "certificate" }),
    }
}

fn pkcs8_key(der: Vec<u8>) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(der.into())
}

/// What follows the header of an ASN.1 sequence. Its length has the long or the indefinite form,
/// which no text has.
fn first_element(bytes: &[u8]) -> Option<&[u8]> {
    match bytes {
        [0x30, length @ 0x80..=0x84, rest @ ..] => rest.get(usize::from(length & 0x7F)..),
        _ => None,
    }
}

/// The sections of a PEM text. It may be indented, or on one line, as in a properties file.
fn sections(bytes: &[u8]) -> Result<Vec<Pem>, Problem> {
    const BEGIN: &str = "-----BEGIN ";
    let text =
        text::decode(bytes).map_err(
            |error| match bytes.windows(BEGIN.len()).any(|it| it == BEGIN.as_bytes()) {
                true => Problem::Encoding(error),
                false => Problem::UnknownFormat,
            },
        )?;
    let mut clean = String::new();
    for line in text.lines().map(str::trim) {
        // For the parser an empty line ends the headers, of which this is the last.
        let end = if line.starts_with("DEK-Info:") { "\n\n" } else { "\n" };
        if !line.is_empty() && !line.starts_with('#') {
            clean.extend([line, end]);
        }
    }
    // The parser's errors quote the text, and it drops a section that has no end.
    let sections = pem::parse_many(&clean).map_err(|_| Problem::DamagedPem)?;
    let counts = [BEGIN, "-----END "].map(|line| clean.matches(line).count());
    match sections.len() {
        found if counts != [found; 2] => Err(Problem::DamagedPem),
        0 if !clean.is_empty() => Err(Problem::UnknownFormat),
        _ => Ok(sections),
    }
}

/// A PKCS#12 file whose only content is an encrypted key (RFC 7292, 4 and 4.2.2). The library for
/// those has PBE-SHA1-3DES, the cipher that Kafka's users are told to take; that for PKCS#8 has not.
fn as_pkcs12(encrypted_key: &[u8]) -> der::Result<Vec<u8>> {
    const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
    const SHROUDED_KEY_BAG: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");
    const EXPLICIT: Tag = Tag::ContextSpecific {
        constructed: true,
        number: TagNumber(0),
    };
    let element = |tag, parts: &[&[u8]]| Any::new(tag, parts.concat())?.to_der();
    let typed = |kind: ObjectIdentifier, content: &[u8]| {
        element(Tag::Sequence, &[&kind.to_der()?, &element(EXPLICIT, &[content])?])
    };
    let data_with = |one: &[u8]| typed(DATA, &element(Tag::OctetString, &[&element(Tag::Sequence, &[one])?])?);
    let safe = data_with(&typed(SHROUDED_KEY_BAG, encrypted_key)?)?;
    element(Tag::Sequence, &[&3u8.to_der()?, &data_with(&safe)?])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn made() -> (String, CertificateDer<'static>) {
        let made = rcgen::generate_simple_self_signed(["a".to_owned()]).expect("a valid name");
        (
            made.signing_key.serialize_pem() + &made.cert.pem(),
            made.cert.der().clone(),
        )
    }

    #[test]
    fn pem_is_read_however_it_was_saved() {
        let (pem, certificate) = made();
        let utf16 = |text: String| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        for bytes in [
            format!("\u{feff}{}", pem.replace('\n', "\r\n")).into_bytes(),
            pem.replace('\n', "\r").into_bytes(),
            pem.replace('\n', " \n\n    ").into_bytes(),
            pem.replace('\n', " ").into_bytes(),
            pem.replace('\n', "").into_bytes(),
            format!("Bag Attributes\n# -----BEGIN CERTIFICATE-----\n{pem}").into_bytes(),
            utf16(format!("\u{feff}{pem}")),
        ] {
            let contents = Contents::read(&bytes).expect("PEM");
            assert_eq!(
                contents.certificates().expect("one"),
                std::slice::from_ref(&certificate)
            );
            contents.key().expect("a key");
        }
    }

    #[test]
    fn pem_in_another_encoding_is_told_from_other_bytes() {
        let (pem, _) = made();
        let latin_1 = [b"# f\xfcr Tests\n", pem.as_bytes()].concat();
        assert!(matches!(Contents::read(&latin_1), Err(Problem::Encoding(_))));
        assert!(matches!(Contents::read(b"\x01\xfc"), Err(Problem::UnknownFormat)));
    }

    #[test]
    fn a_section_that_is_cut_off_is_not_skipped() {
        let (pem, _) = made();
        for text in [format!("{pem}{}", &pem[..100]), format!("{}{pem}", &pem[100..])] {
            assert!(matches!(Contents::read(text.as_bytes()), Err(Problem::DamagedPem)));
        }
    }

    proptest! {
        #[test]
        fn no_content_panics(
            start in prop::sample::select(vec![
                &b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01\0\0\0\x01\0\0"[..],
                b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01\0\0\0\x02\0\0",
                b"\x30\x82\0\x20\x02\x01\x03",
                b"\x30\x84",
                b"-----BEGIN CERTIFICATE-----",
            ]),
            rest in prop::collection::vec(any::<u8>(), 0..100),
        ) {
            let _ = Contents::read(&[start, &rest].concat());
        }
    }
}
