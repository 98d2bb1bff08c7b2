//! Rows of logins and users.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
    time::{SystemTime, UNIX_EPOCH},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest,
    alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion},
};
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
use serde_json::json;

use super::{
    requests::{check, eventually},
    site::Site,
};
use crate::{Outcome, features::unique_name, machine::host, process::KillOnDrop, target::free_port};

const USER: &str = "bench";
/// The number of SCRAM-SHA-256 in requests.
const SCRAM_SHA_256: i8 = 1;
const REALM: &str = "MILLRACE.TEST";
/// Brokers advertise their address.
const SERVICE: &str = "kafka/127.0.0.1";

pub(super) fn plain(site: &mut Site, count: u32) -> Outcome<()> {
    const PASSWORD: &str = "only-for-benchmarks";
    if site.is_kafka() {
        let login = format!(
            "listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
             required username=\"{USER}\" password=\"{PASSWORD}\" user_{USER}=\"{PASSWORD}\";"
        );
        let settings = [
            "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms=PLAIN",
            "sasl.mechanism.inter.broker.protocol=PLAIN",
            &login,
        ];
        site.start(1, &settings)?;
    } else {
        site.discard_brokers();
        site.start(1, &[])?;
        let password = site.file("password")?;
        fs::write(&password, PASSWORD)?;
        host::run(site.millrace(&["user", "add", USER]).stdin(File::open(password)?))?;
        site.restart(&["security.protocol=SASL_PLAINTEXT", "sasl.plain.without.tls=true"])?;
    }
    log_in(site, count, "PLAIN", format!("\0{USER}\0{PASSWORD}"))
}

pub(super) fn oauth(site: &mut Site, count: u32) -> Outcome<()> {
    let key = KeyPair::generate_for(&PKCS_ED25519)?;
    let public = URL_SAFE_NO_PAD.encode(key.public_key_raw());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "bench", "x": public }] });
    let path = site.file("keys.json")?;
    fs::write(&path, keys.to_string())?;
    let settings = [
        "security.protocol=SASL_PLAINTEXT",
        "sasl.plain.without.tls=true",
        "sasl.enabled.mechanisms=OAUTHBEARER",
        "sasl.oauthbearer.expected.audience=bench",
        "sasl.oauthbearer.expected.issuer=bench",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", path.display()),
    ];
    site.start(1, &settings)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let claims = json!({ "sub": USER, "aud": "bench", "iss": "bench", "iat": now, "exp": now + 3_600 });
    let parts = [json!({ "alg": "EdDSA", "kid": "bench" }), claims];
    let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())?);
    log_in(
        site,
        count,
        "OAUTHBEARER",
        format!("n,,\x01auth=Bearer {signed}.{signature}\x01\x01"),
    )?;
    site.discard_brokers();
    Ok(())
}

/// Times logins that take one message, each on a new connection.
fn log_in(site: &mut Site, count: u32, mechanism: &str, message: String) -> Outcome<()> {
    let handshake = SaslHandshakeRequest {
        mechanism: mechanism.into(),
    };
    let login = SaslAuthenticateRequest {
        auth_bytes: message.into(),
    };
    site.time(|site| {
        (0..count).try_for_each(|_| {
            let mut stream = wire::connect(&site.address)?;
            check(
                "the error of a handshake",
                wire::call(&mut stream, 1, &handshake)?.error_code,
                0,
            )?;
            // OAUTHBEARER refuses a token by a message, and not by the error code.
            let response = wire::call(&mut stream, 1, &login)?;
            check(
                "the response to a login",
                (response.error_code, &*response.auth_bytes),
                (0, &[]),
            )
        })
    })
}

/// A Kerberos realm in a folder, with MIT's KDC on loopback.
struct Realm(PathBuf);

impl Realm {
    /// A program that knows only this realm, and none of the user's tickets or keys.
    fn confine<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let folder = self.0.display();
        command
            .env("KRB5_CONFIG", format!("{folder}/krb5.conf"))
            .env("KRB5_KDC_PROFILE", format!("{folder}/krb5.conf"))
            .env("KRB5CCNAME", format!("FILE:{folder}/tickets"))
            .env("KRB5_CLIENT_KTNAME", format!("FILE:{folder}/keytab"))
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Outcome<()> {
        host::run(self.confine(Command::new(program).args(arguments)))
    }

    fn keytab(&self) -> String {
        format!("{}/keytab", self.0.display())
    }

    /// Makes the keys of [`SERVICE`] and [`USER`], starts the KDC, and gets the user's ticket.
    fn start(&self) -> Outcome<KillOnDrop> {
        fs::create_dir(&self.0)?;
        let folder = self.0.display();
        let kdc = format!("127.0.0.1:{}", free_port()?);
        let configuration = format!(
            "[libdefaults]\ndefault_realm = {REALM}\ndns_lookup_kdc = false\ndns_lookup_realm = false\n\
             dns_uri_lookup = false\ndns_canonicalize_hostname = false\nrdns = false\nqualify_shortname = \"\"\n\
             [kdcdefaults]\nkdc_listen = {kdc}\nkdc_tcp_listen = {kdc}\n\
             [realms]\n{REALM} = {{\nkdc = {kdc}\ndatabase_name = {folder}/principals\n\
             key_stash_file = {folder}/stash\n}}\n[logging]\nkdc = FILE:{folder}/kdc.log\n"
        );
        fs::write(self.0.join("krb5.conf"), configuration)?;
        self.run("/usr/sbin/kdb5_util", &["create", "-s", "-P", "only-for-benchmarks"])?;
        for principal in [SERVICE, USER] {
            self.run("/usr/sbin/kadmin.local", &["addprinc", "-randkey", principal])?;
            self.run("/usr/sbin/kadmin.local", &["ktadd", "-k", &self.keytab(), principal])?;
        }
        let mut command = Command::new("/usr/sbin/krb5kdc");
        let kdc = KillOnDrop(self.confine(command.arg("-n").stderr(Stdio::null())).spawn()?);
        eventually(|| self.run("kinit", &["-k", "-t", &self.keytab(), USER]))?;
        Ok(kdc)
    }
}

/// Each login is a run of `millrace topic list`, whose own CPU time does not count.
pub(super) fn kerberos(site: &mut Site, count: u32) -> Outcome<()> {
    let realm = Realm(site.file(&unique_name())?);
    let _kdc = realm.start()?;
    let settings = [
        "security.protocol=SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=GSSAPI",
        // The default rule would depend on the host's krb5.conf.
        "sasl.kerberos.principal.to.local.rules=RULE:[1:$1]",
        &format!("sasl.kerberos.keytab={}", realm.keytab()),
        &format!("sasl.kerberos.principal={SERVICE}@{REALM}"),
    ];
    site.start(1, &settings)?;
    let client = realm.0.join("client.properties");
    fs::write(
        &client,
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI\nsasl.kerberos.service.name=kafka\n",
    )?;
    let mut command = site.millrace(&["topic", "list"]);
    realm.confine(command.arg("--command-config").arg(client));
    // The first login loads the Kerberos library.
    host::run(&mut command)?;
    site.time(|_| (0..count).try_for_each(|_| host::run(&mut command)))?;
    site.discard_brokers();
    Ok(())
}

fn alter_users(address: &str, added: &[ByteString], deleted: &[ByteString]) -> Outcome<()> {
    let upsertion = |name: &ByteString| ScramCredentialUpsertion {
        name: name.clone(),
        mechanism: SCRAM_SHA_256,
        iterations: 4096,
        salt: Bytes::from_static(&[1; 16]),
        salted_password: Bytes::from_static(&[2; 32]),
    };
    let deletion = |name: &ByteString| ScramCredentialDeletion {
        name: name.clone(),
        mechanism: SCRAM_SHA_256,
    };
    let request = AlterUserScramCredentialsRequest {
        upsertions: added.iter().map(upsertion).collect(),
        deletions: deleted.iter().map(deletion).collect(),
    };
    let results = wire::call(&mut wire::connect(address)?, 0, &request)?.results;
    (results.iter()).try_for_each(|result| check("the error of a user's change", result.error_code, 0))
}

fn wait_for_users(address: &str, count: usize) -> Outcome<()> {
    let all = DescribeUserScramCredentialsRequest { users: None };
    eventually(|| {
        check(
            "users",
            wire::call(&mut wire::connect(address)?, 0, &all)?.results.len(),
            count,
        )
    })
}

pub(super) fn add_users(site: &mut Site, beside: u32) -> Outcome<()> {
    const ADDED: u32 = 100;
    const USERS_AT_ONCE: usize = 1_000;
    site.start(1, &[])?;
    let users: Vec<ByteString> = (0..beside + ADDED).map(|_| unique_name()).collect();
    let (earlier, added) = users.split_at(beside as usize);
    (earlier.chunks(USERS_AT_ONCE)).try_for_each(|some| alter_users(&site.address, some, &[]))?;
    wait_for_users(&site.address, earlier.len())?;
    site.time(|site| added.chunks(1).try_for_each(|one| alter_users(&site.address, one, &[])))?;
    wait_for_users(&site.address, users.len())?;
    (users.chunks(USERS_AT_ONCE)).try_for_each(|some| alter_users(&site.address, &[], some))
}
