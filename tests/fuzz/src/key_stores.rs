//! Key stores and trust stores: PEM, DER, PKCS#12 and JKS.
//!
//! The files in `seeds/` hold a throwaway key with the password `secret`. OpenSSL and keytool wrote
//! them, with the cheapest key derivation that they allow.

use std::io::Write;

use base64::{Engine, prelude::BASE64_STANDARD};
use millrace_net::{
    certificates::{Contents, KeySource, KeyStore, TrustStore, revocation_lists},
    text::Secret,
};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

const PASSWORD: &str = "secret";
const JKS_MAGIC: [u8; 4] = [0xFE, 0xED, 0xFE, 0xED];

/// Stores with a key and its certificate.
const KEY_STORES: [&[u8]; 4] = [
    include_bytes!("../seeds/aes.p12"),
    include_bytes!("../seeds/legacy-without-mac.p12"),
    include_bytes!("../seeds/plain-without-mac.p12"),
    include_bytes!("../seeds/keys.jks"),
];
const OTHERS: [&[u8]; 3] = [
    include_bytes!("../seeds/trust.jks"),
    include_bytes!("../seeds/pbkdf2-key.der"),
    include_bytes!("../seeds/scrypt-key.der"),
];

pub(crate) fn run(data: &[u8]) {
    let _ = revocation_lists(data);
    if let Ok(contents) = Contents::read(data) {
        let _ = (contents.leaf(), contents.key());
    }
    load(data);
    match data.split_last_chunk::<20>() {
        Some((body, _)) if data.starts_with(&JKS_MAGIC) => load(&with_digest(body)),
        // Damage to base64 text rarely leaves a key's structure intact.
        _ => load(pem("ENCRYPTED PRIVATE KEY", data).as_bytes()),
    };
}

/// Reads a file as both kinds of store. Returns whether it has a key and the key's certificate.
fn load(bytes: &[u8]) -> bool {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(bytes).expect("room for it");
    let (certificates, password) = (KeySource::File(file.path().to_owned()), Some(Secret::from(PASSWORD)));
    let trust = TrustStore {
        certificates: certificates.clone(),
        password: password.clone(),
    };
    let _ = trust.load();
    let keys = KeyStore {
        certificates,
        key: None,
        password,
        key_password: None,
    };
    keys.load().is_ok()
}

fn with_digest(body: &[u8]) -> Vec<u8> {
    let password: Vec<u8> = PASSWORD.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let hashed = [&password[..], b"Mighty Aphrodite", body].concat();
    [body, digest(&SHA1_FOR_LEGACY_USE_ONLY, &hashed).as_ref()].concat()
}

fn pem(label: &str, der: &[u8]) -> String {
    let text = BASE64_STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let [.., plain, jks] = KEY_STORES;
    let contents = Contents::read(plain).expect("it needs no password");
    let (certificate, key) = (contents.leaf().expect("a certificate"), contents.key().expect("a key"));
    let text = pem("PRIVATE KEY", key.secret_der()) + &pem("CERTIFICATE", &certificate);
    assert!(KEY_STORES.into_iter().chain([text.as_bytes()]).all(load));
    assert_eq!(with_digest(&jks[..jks.len() - 20]), jks);
    let seeds = KEY_STORES
        .into_iter()
        .chain(OTHERS)
        .chain([text.as_bytes(), &certificate]);
    seeds.map(<[u8]>::to_vec).collect()
}
