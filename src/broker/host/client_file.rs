//! A mirror's client file, with the names of Kafka's Java client or those of kcat. The client crate reads TLS,
//! passwords and Kerberos from its settings. This adds OAUTHBEARER, and the line that a message is about. A mirror uses
//! only the keytab or ticket cache that the file names.
//!
//! No message quotes a secret, or a line that is no known setting.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use hyper::Uri;
use millrace_client::{Error, Security, security::check_spelling};
use millrace_net::{
    settings::{
        jaas::{self, LoginModule},
        properties::{self, Line},
        restrictions,
    },
    text,
};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use ureq::tls::{PemItem, TlsConfig, parse_pem};

use super::{
    https,
    tokens::{Provider, Tokens},
};

const PROTOCOL: &str = "security.protocol";
const JAAS: &str = "sasl.jaas.config";
const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
/// Settings that name a class. Kafka's own classes of these names do what this file does.
const CLASSES: [(&str, &[&str]); 2] = [
    (
        "sasl.login.callback.handler.class",
        &["OAuthBearerLoginCallbackHandler"],
    ),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &[
            "DefaultJwtRetriever",
            "ClientCredentialsJwtRetriever",
            "FileJwtRetriever",
        ],
    ),
];
const NO_EXTENSIONS: &str = "SASL extensions cannot be sent: log in with a password or an API key instead";
/// Nobody has chosen those tickets for a mirror, and they may differ between the nodes.
const NO_DEFAULT_CACHE: &str = "sasl.mechanism is GSSAPI, and a mirror does not use the tickets of the broker's user: \
                                set sasl.kerberos.keytab and sasl.kerberos.principal";
/// A shorter name is in a message only by chance.
const NAME_BYTES_MIN: usize = 8;

pub(crate) struct ClientFile {
    path: PathBuf,
    text: String,
    /// In their order. Of two with the same name, only the last.
    lines: Vec<Line>,
}

fn invalid(path: &Path, reason: impl std::fmt::Display) -> Error {
    Error::Config {
        setting: "security settings",
        reason: format!("{}: {reason}", path.display()),
    }
}

impl ClientFile {
    pub(crate) fn read(path: &Path) -> Result<Self, Error> {
        // This refuses a segment, by its NUL bytes. Its records could name any secret file of the broker as a token or
        // a keytab, and any URL as a provider.
        let text = text::read(path).map_err(|error| invalid(path, error))?;
        let all = properties::read(&text).map_err(|error| invalid(path, error))?;
        let last = BTreeMap::from_iter(all.into_iter().map(|line| (line.name.clone(), line)));
        let mut lines = Vec::from_iter(last.into_values());
        lines.sort_by_key(|line| line.number);
        let path = path.to_owned();
        Ok(Self { path, text, lines })
    }

    /// The lines that have a value, each with that value.
    fn given(&self) -> impl Iterator<Item = (&Line, &str)> {
        let all = self.lines.iter().map(|line| (line, line.value.trim()));
        all.filter(|(_, value)| !value.is_empty())
    }

    /// The value of the first of these names that has one.
    fn get(&self, names: &[&str]) -> Option<&str> {
        let value = |name: &&str| Some(self.given().find(|(line, _)| line.name == *name)?.1);
        names.iter().find_map(value)
    }

    fn settings(&self) -> BTreeMap<String, String> {
        BTreeMap::from_iter((self.lines.iter()).map(|line| (line.name.clone(), line.value.trim().to_owned())))
    }

    fn protocol(&self) -> Option<String> {
        self.get(&[PROTOCOL]).map(str::to_ascii_uppercase)
    }

    /// Begins a message with the line of the first setting or path that it names.
    fn locate(&self, message: &str) -> String {
        let place = |(line, value): (&Line, &str)| {
            // Messages have Java's name of the mechanism.
            let name = line.name.replace("sasl.mechanisms", "sasl.mechanism");
            let by_name = message.find(&name).filter(|_| name.len() >= NAME_BYTES_MIN);
            let by_path = message
                .find(&format!("{value}: "))
                .filter(|_| name.ends_with(".location"));
            Some((by_name.into_iter().chain(by_path).min()?, line.number))
        };
        match self.given().filter_map(place).min() {
            Some((_, number)) => format!("line {number}: {message}"),
            None => message.into(),
        }
    }

    /// Its TLS and its login. This reads the files that it names.
    pub(crate) fn security(&self) -> Result<Security, Error> {
        let refused = |reason: &str| {
            let sentences = [self.locate(reason)].into_iter().chain(self.doubts());
            invalid(&self.path, Vec::from_iter(sentences).join("; "))
        };
        let (mut settings, protocol, mut tokens) = (self.settings(), self.protocol().unwrap_or_default(), None);
        if let "SASL_SSL" | "SASL_PLAINTEXT" = &*protocol
            && self.get(&["sasl.mechanism", "sasl.mechanisms"]) == Some("OAUTHBEARER")
        {
            tokens = Some(self.tokens().map_err(|reason| refused(&reason))?);
            settings.insert(PROTOCOL.into(), protocol.replace("SASL_", ""));
        }
        let security = Security::from_properties(settings).map_err(|error| match error {
            Error::Config { reason, .. } => refused(&reason),
            other => other,
        })?;
        if security.uses_default_ticket_cache() {
            return Err(refused(NO_DEFAULT_CACHE));
        }
        Ok(match tokens {
            Some(tokens) => security.with_oauth_bearer(move || tokens.get()),
            None => security,
        })
    }

    /// Fails if a setting of OAUTHBEARER asks for more than the client credentials grant.
    fn check_grant(&self) -> Result<(), String> {
        for (Line { name, .. }, value) in self.given() {
            let is_kafkas = |known: &[&str]| {
                let (package, class) = value.rsplit_once('.').unwrap_or_default();
                package.contains("org.apache.kafka.common.security.oauthbearer") && known.contains(&class)
            };
            let checked = match (&**name, CLASSES.iter().find(|(setting, _)| setting == name)) {
                (_, Some((_, known))) if is_kafkas(known) => Ok(()),
                (_, Some(_)) => Err(format!("Java classes cannot be loaded: remove it, and set {ENDPOINT}")),
                ("sasl.oauthbearer.extensions", _) => Err(NO_EXTENSIONS.into()),
                ("sasl.oauthbearer.grant.type", _) if value == "client_credentials" => Ok(()),
                (name, _)
                    if name == "sasl.oauthbearer.grant.type" || name.starts_with("sasl.oauthbearer.assertion.") =>
                {
                    Err("tokens come only from a file, or for a client's id and secret".into())
                }
                (name, _) if name.starts_with("sasl.") => restrictions::check_client(name, value),
                _ => Ok(()),
            };
            checked.map_err(|reason| format!("{name} is not supported: {reason}"))?;
        }
        Ok(())
    }

    fn tokens(&self) -> Result<Tokens, String> {
        self.check_grant()?;
        let modules = jaas::read(self.get(&[JAAS]).unwrap_or_default()).map_err(|error| format!("{JAAS}: {error}"))?;
        let has_option = |prefix| modules.iter().any(|module| module.has_option_with_prefix(prefix));
        if modules.len() > 1 || !modules.iter().all(LoginModule::is_of_kafka) {
            return Err(format!("{JAAS} must have one login module, OAuthBearerLoginModule"));
        } else if has_option("extension_") {
            return Err(format!("{JAAS}: {NO_EXTENSIONS}"));
        } else if has_option("ssl.") {
            return Err(format!(
                "{JAAS}: its ssl options are not supported: name a PEM file with the provider's CAs in \
                 https.ca.location"
            ));
        }
        let url = self.get(&[ENDPOINT]).ok_or_else(|| {
            format!("sasl.mechanism is OAUTHBEARER, so set {ENDPOINT} to the provider's URL, or to file:///PATH")
        })?;
        if let Some(path) = url.strip_prefix("file:") {
            let path = percent_decode_str(path.strip_prefix("//").unwrap_or(path)).decode_utf8_lossy();
            return Ok(Tokens::File(PathBuf::from(&*path)));
        }
        let tls = match url.parse::<Uri>().ok().as_ref().and_then(Uri::scheme_str) {
            Some("https") => Some(self.provider_tls()?),
            Some("http") => None,
            _ => {
                return Err(format!(
                    "{ENDPOINT} must be a URL that begins with https:, http: or file:"
                ));
            }
        };
        let option = |name| modules.first()?.option(name);
        let is_encoded =
            (self.get(&["sasl.oauthbearer.header.urlencode"])).is_some_and(|v| v.eq_ignore_ascii_case("true"));
        let credential = |part: &str, in_jaas| {
            let names = ["client", "client.credentials.client"].map(|start| format!("sasl.oauthbearer.{start}.{part}"));
            match self.get(&[&names[0], &names[1]]).or_else(|| option(in_jaas)) {
                Some(value) if is_encoded => Ok(utf8_percent_encode(value, NON_ALPHANUMERIC).to_string()),
                Some(value) => Ok(value.to_owned()),
                None => Err(format!("{ENDPOINT} needs {}, or a {in_jaas} in {JAAS}", names[0])),
            }
        };
        let (id, secret) = (credential("id", "clientId")?, credential("secret", "clientSecret")?);
        let scope = self.get(&["sasl.oauthbearer.scope"]).or_else(|| option("scope"));
        Ok(Tokens::Provider(Provider::new(url, tls, (&id, &secret), scope)))
    }

    fn provider_tls(&self) -> Result<TlsConfig, String> {
        // librdkafka's word for the host's CAs.
        let path = self.get(&["https.ca.location"]).filter(|path| *path != "probe");
        let (name, pem) = match (path, self.get(&["https.ca.pem"])) {
            (Some(path), _) => {
                let pem = text::read(Path::new(path)).map_err(|error| format!("{path}: {error}"))?;
                ("https.ca.location", pem)
            }
            (None, Some(pem)) => ("https.ca.pem", pem.to_owned()),
            (None, None) => return https::tls_config(),
        };
        let roots = Vec::from_iter(
            parse_pem(pem.as_bytes())
                .map_while(Result::ok)
                .filter_map(|item| match item {
                    PemItem::Certificate(certificate) => Some(certificate),
                    _ => None,
                }),
        );
        match roots.is_empty() {
            true => Err(format!("{name} has no certificate in PEM")),
            false => Ok(https::trusting(roots)),
        }
    }

    /// A sentence for each line that may not do what it should. Such a file may work, so none is refused.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let in_file = |doubt| format!("{}: {doubt}", self.path.display());
        self.doubts().into_iter().map(in_file).collect()
    }

    fn doubts(&self) -> Vec<String> {
        if self.given().next().is_none() {
            return vec![format!(
                "it has no settings, so there is no TLS and no SASL: set {PROTOCOL}"
            )];
        }
        // The one warning that does not begin with a quoted name has no line, and is replaced below.
        let misspelled = check_spelling(&self.settings()).unwrap_or_default().into_iter();
        let mut doubts = Vec::from_iter(
            misspelled
                .filter(|text| text.starts_with('"'))
                .map(|text| self.locate(&text)),
        );
        let protocol = self.protocol();
        let unused = self.given().find(|(line, _)| match &protocol {
            Some(protocol) => line.name.starts_with("sasl.") && !protocol.starts_with("SASL"),
            None => line.name.starts_with("sasl.") || line.name.starts_with("ssl."),
        });
        doubts.extend(unused.map(|(Line { number, name, .. }, _)| {
            let wanted = if name.starts_with("sasl.") {
                "SASL_SSL or SASL_PLAINTEXT"
            } else {
                "SSL or SASL_SSL"
            };
            format!("line {number}: {name} has no effect unless {PROTOCOL} is {wanted}")
        }));
        // MirrorMaker and Connect put a prefix before a client's settings. A schema registry's are its own.
        doubts.extend(self.given().find_map(|(Line { number, name, .. }, _)| {
            let starts = [".security.protocol", ".sasl.", ".ssl."].map(|part| name.find(part));
            let (prefix, plain) = name.split_at(starts.into_iter().flatten().min()? + 1);
            let is_known = ["sasl.", "ssl.", "enable."]
                .iter()
                .any(|start| prefix.starts_with(start));
            (!is_known && !prefix.contains("registry") && self.get(&[plain]).is_none())
                .then(|| format!("line {number}: {name} has no effect: remove `{prefix}` from each name"))
        }));
        for (Line { number, name, .. }, value) in self.given() {
            let is_secret = ["sasl.password", "sasl.oauthbearer.client.secret"].contains(&&**name);
            if name == "enable.ssl.certificate.verification" && value.eq_ignore_ascii_case("false") {
                doubts.push(format!(
                    "line {number}: {name} has no effect, because certificates are always verified: set ssl.ca.location"
                ));
            } else if is_secret
                && (self.text.lines().nth(number - 1)).is_some_and(|raw| raw.replace(r"\\", "").contains('\\'))
            {
                doubts.push(format!(
                    "line {number}: in {name}, a backslash begins an escape as in Java, and unlike in kcat: write it \
                     twice"
                ));
            }
        }
        doubts
    }
}
