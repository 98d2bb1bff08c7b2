//! The keys in a credentials file, in the forms that clouds and their tools hand out. No message quotes the file.
//!
//! Only keys are taken from the file. Whatever else could change the login or its server is an error or a warning.

use std::collections::{BTreeMap, BTreeSet};

use millrace_settings::object_store::{ACCOUNT, Bucket, Cloud, ENDPOINT, REGION, WORKLOAD};
use thiserror::Error;

use super::key_syntax::{self, KeyField, Section};

const ID: &str = "aws_access_key_id";
const SECRET: &str = "aws_secret_access_key";
const TOKEN: &str = "aws_session_token";
const DEFAULT_PROFILE: &str = "default";
/// Lines whose numbers a warning gives. It counts the others.
const NAMED_LINES_MAX: usize = 10;

/// Why a file has no usable keys.
#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum KeyError {
    #[error("it has no {0}. It needs the lines `{ID} = …` and `{SECRET} = …`")]
    Lacks(&'static str),
    #[error("line {line} gives {name} a second value: remove one of them")]
    Twice { name: &'static str, line: usize },
    #[error("the {name} in line {line} has a space or a character that no key has: copy it again")]
    Garbled { name: &'static str, line: usize },
    #[error("line {line} has an unmatched quote or bracket, or other cells than its header: copy the file again")]
    Malformed { line: usize },
    #[error("it has several profiles: call the one to use [{DEFAULT_PROFILE}]")]
    Profiles,
    #[error("its profile [{DEFAULT_PROFILE}] has no keys, and no other profile is used: move the keys there")]
    EmptyDefault,
    #[error(
        "line {line} gets keys from a role, a program or single sign-on, which a broker does not: put keys there, \
         or use the role of a pod or task with {WORKLOAD}"
    )]
    Indirect { line: usize },
    #[error("line {line} is for another server than the cloud's own: set {ENDPOINT} to that server")]
    OtherServer { line: usize },
    #[error("line {line} names another account than {ACCOUNT}: correct one of them")]
    OtherAccount { line: usize },
    #[error("it needs a connection string with a valid AccountKey=… or SharedAccessSignature=…")]
    NotOfAzure,
    #[error("it needs the JSON key of a service account")]
    NotOfGoogle,
}

pub(super) struct AwsKeys {
    pub(super) id: String,
    pub(super) secret: String,
    pub(super) token: Option<String>,
}

pub(super) enum Keys {
    Aws(AwsKeys),
    AzureAccount(String),
    AzureSignature(String),
    /// The whole file, which `object_store` parses.
    Google(String),
}

/// What a file has beside the keys that are used.
#[derive(Default)]
struct Rest {
    warnings: BTreeSet<String>,
    unused_lines: BTreeSet<usize>,
}

impl Rest {
    fn overridden(&mut self, line: usize, setting: &str) {
        (self.warnings).insert(format!("line {line} differs from {setting}, which applies"));
    }

    /// Compares a server that the file names with the one in use. `cloud_domain` ends the names of the cloud's own.
    fn server(&mut self, bucket: &Bucket, cloud_domain: &str, named: &str, line: usize) -> Result<(), KeyError> {
        let address = |url: &str| {
            let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
            rest.trim_end_matches('/').to_ascii_lowercase()
        };
        let named = address(named);
        match &bucket.endpoint {
            Some(endpoint) if address(endpoint) == named => {}
            Some(endpoint) if address(endpoint) == format!("{}.{named}", bucket.name) => {}
            None if named == cloud_domain => {}
            // A signed request or a token would go to a server for which it is not meant.
            None if !named.ends_with(&format!(".{cloud_domain}")) => return Err(KeyError::OtherServer { line }),
            _ => self.overridden(line, ENDPOINT),
        }
        Ok(())
    }

    fn into_warnings(self) -> Vec<String> {
        let named = self.unused_lines.iter().take(NAMED_LINES_MAX);
        let named = Vec::from_iter(named.map(usize::to_string)).join(", ");
        let unused = match self.unused_lines.len() {
            0 => None,
            1 => Some(format!("line {named} has text that is not used")),
            2..=NAMED_LINES_MAX => Some(format!("lines {named} have text that is not used")),
            all => Some(format!(
                "lines {named} and {} more have text that is not used",
                all - NAMED_LINES_MAX
            )),
        };
        self.warnings.into_iter().chain(unused).collect()
    }
}

/// The keys for a bucket, with warnings about the rest of the file.
pub(super) fn read(bucket: &Bucket, text: &str) -> Result<(Keys, Vec<String>), KeyError> {
    let mut rest = Rest::default();
    let keys = match bucket.cloud {
        Cloud::S3 => Keys::Aws(of_aws(bucket, text, &mut rest)?),
        Cloud::Azure => of_azure(bucket, text, &mut rest)?,
        Cloud::Google => of_google(bucket, text, &mut rest)?,
    };
    Ok((keys, rest.into_warnings()))
}

/// What a name in one of AWS's files stands for.
#[derive(PartialEq, Eq)]
enum Meaning {
    Key(&'static str),
    Region,
    Endpoint,
    /// Another source of keys.
    Indirect,
    /// AWS's tools write it beside the keys, and it has no effect on a login.
    Remark,
    Unknown,
}

fn meaning(name: &str) -> Meaning {
    match name.trim_start_matches("aws") {
        "accesskeyid" | "accesskey" => Meaning::Key(ID),
        "secretaccesskey" | "secretkey" => Meaning::Key(SECRET),
        "sessiontoken" | "securitytoken" => Meaning::Key(TOKEN),
        "region" | "defaultregion" => Meaning::Region,
        "endpointurl" | "endpointurls3" | "endpoint" => Meaning::Endpoint,
        "rolearn"
        | "sourceprofile"
        | "credentialsource"
        | "credentialprocess"
        | "webidentitytokenfile"
        | "ssosession"
        | "ssostarturl" => Meaning::Indirect,
        "username" | "password" | "consoleloginlink" | "status" | "createdate" | "version" | "expiration"
        | "lastupdated" | "code" | "type" | "output" | "sep" => Meaning::Remark,
        _ => Meaning::Unknown,
    }
}

fn is_key(entry: &KeyField) -> bool {
    matches!(meaning(&entry.name), Meaning::Key(_))
}

/// The name of the profile that counts: the default one, or else the only one with a source of keys.
fn chosen_profile(sections: &[Section]) -> Result<&str, KeyError> {
    let is_source = |entry: &KeyField| is_key(entry) || meaning(&entry.name) == Meaning::Indirect;
    let sources = sections.iter().filter(|section| section.entries.iter().any(is_source));
    let mut sources = BTreeSet::from_iter(sources.map(|section| section.profile.as_deref().unwrap_or(DEFAULT_PROFILE)));
    let has_default = (sections.iter()).any(|section| section.profile.as_deref() == Some(DEFAULT_PROFILE));
    match sources.len() {
        _ if sources.contains(DEFAULT_PROFILE) => Ok(DEFAULT_PROFILE),
        1.. if has_default => Err(KeyError::EmptyDefault),
        2.. => Err(KeyError::Profiles),
        _ => Ok(sources.pop_first().unwrap_or(DEFAULT_PROFILE)),
    }
}

/// Reads AWS's credentials file, a file of environment variables, the JSON of its tools, or its console's CSV file.
fn of_aws(bucket: &Bucket, text: &str, rest: &mut Rest) -> Result<AwsKeys, KeyError> {
    let sections = key_syntax::sections(text, |name| meaning(name) == Meaning::Key(SECRET));
    let sections = sections.map_err(|line| KeyError::Malformed { line })?;
    let chosen = chosen_profile(&sections)?;
    let counts = |section: &&Section| section.profile.as_deref().is_none_or(|profile| profile == chosen);
    if chosen != DEFAULT_PROFILE && !sections.iter().all(|section| counts(&section)) {
        (rest.warnings).insert(format!(
            "it has no profile [{DEFAULT_PROFILE}], so the only one with keys is used"
        ));
    }
    let (mut keys, mut indirect) = (BTreeMap::new(), None);
    for entry in sections.iter().filter(counts).flat_map(|section| &section.entries) {
        let line = entry.line;
        match (meaning(&entry.name), entry.value.as_deref()) {
            (Meaning::Remark, _) | (_, Some("")) => {}
            (Meaning::Key(_), None) => return Err(KeyError::Malformed { line }),
            (Meaning::Key(name), Some(value)) => {
                // The secret is in no header, and some servers let users choose it.
                if name != SECRET && !value.bytes().all(|b| b.is_ascii_graphic()) {
                    return Err(KeyError::Garbled { name, line });
                }
                if *keys.entry(name).or_insert(value) != value {
                    return Err(KeyError::Twice { name, line });
                }
            }
            (Meaning::Region, Some(region)) if region == bucket.region => {}
            (Meaning::Region, Some(_)) => rest.overridden(line, REGION),
            (Meaning::Endpoint, Some(url)) => rest.server(bucket, bucket.aws_domain(), url, line)?,
            (Meaning::Indirect, _) => _ = indirect.get_or_insert(line),
            _ => _ = rest.unused_lines.insert(line),
        }
    }
    match indirect {
        Some(line) if keys.is_empty() => return Err(KeyError::Indirect { line }),
        Some(line) => {
            let warning =
                format!("line {line} names a role, a program or single sign-on, but the keys are used as they are");
            rest.warnings.insert(warning);
        }
        None => {}
    }
    let value = |name| keys.get(name).map(|value| (*value).to_owned());
    Ok(AwsKeys {
        id: value(ID).ok_or(KeyError::Lacks(ID))?,
        secret: value(SECRET).ok_or(KeyError::Lacks(SECRET))?,
        token: value(TOKEN),
    })
}

/// Reads a connection string. Its first key or signature counts.
fn of_azure(bucket: &Bucket, text: &str, rest: &mut Rest) -> Result<Keys, KeyError> {
    let host = |suffix: &str| format!("{}.blob.{suffix}", bucket.account.to_ascii_lowercase());
    let (entries, mut keys) = (key_syntax::connection_string(text), None);
    let has_endpoint = entries.iter().any(|entry| entry.name == "blobendpoint");
    for KeyField { name, value, line } in entries {
        let Some(value) = value.filter(|value| !value.is_empty()) else {
            continue;
        };
        match name.trim_start_matches("azurestorage") {
            "accountkey" | "key" if keys.is_none() => keys = Some(Keys::AzureAccount(value)),
            "sharedaccesssignature" | "sastoken" if keys.is_none() => keys = Some(Keys::AzureSignature(value)),
            "accountname" | "account" if !value.eq_ignore_ascii_case(&bucket.account) => {
                return Err(KeyError::OtherAccount { line });
            }
            "blobendpoint" => rest.server(bucket, &host("core.windows.net"), &value, line)?,
            "endpointsuffix" if !has_endpoint => rest.server(bucket, &host("core.windows.net"), &host(&value), line)?,
            "accountname"
            | "account"
            | "endpointsuffix"
            | "defaultendpointsprotocol"
            | "queueendpoint"
            | "tableendpoint"
            | "fileendpoint" => {}
            _ => _ = rest.unused_lines.insert(line),
        }
    }
    keys.ok_or(KeyError::NotOfAzure)
}

fn of_google(bucket: &Bucket, text: &str, rest: &mut Rest) -> Result<Keys, KeyError> {
    const UNIVERSE: &str = "universe_domain";
    let json: serde_json::Value = serde_json::from_str(text).map_err(|_| KeyError::NotOfGoogle)?;
    if let Some(domain) = json[UNIVERSE].as_str().filter(|domain| *domain != "googleapis.com") {
        let line = 1 + text.lines().take_while(|line| !line.contains(UNIVERSE)).count();
        rest.server(bucket, "storage.googleapis.com", &format!("storage.{domain}"), line)?;
    }
    Ok(Keys::Google(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use millrace_settings::{
        Sources,
        object_store::{KEY_FILE, StoreLocation, URL},
    };

    use super::*;

    const KEYS: &str = "aws_access_key_id=ID\naws_secret_access_key=s";

    fn bucket(scheme: &str, endpoint: &str) -> Bucket {
        let (mut sources, url) = (Sources::default(), format!("{scheme}://logs"));
        for (name, value) in [
            (URL, &*url),
            (ENDPOINT, endpoint),
            (KEY_FILE, "keys"),
            (ACCOUNT, "acme"),
        ] {
            sources.set("--set", name, value).expect("valid");
        }
        match sources.finish().expect("valid").store_location() {
            Ok(Some(StoreLocation::Bucket(bucket))) => bucket,
            other => panic!("{other:?}"),
        }
    }

    fn aws(text: &str) -> Result<AwsKeys, KeyError> {
        of_aws(&bucket("s3", ""), text, &mut Rest::default())
    }

    #[test]
    fn keys_of_aws_are_read_in_the_forms_that_its_tools_write() {
        for text in [
            "aws_access_key_id=ID\naws_secret_access_key=s/3+=",
            "# prod\n[default]\nregion = eu\n aws_access_key_id = ID ; old\naws_secret_access_key = s/3+=  # new\n",
            "[a]\naws_access_key_id=A\naws_secret_access_key=a\n[ default ]\nAccess-Key: ID\nSecret-Key: s/3+=",
            "[profile a]\nregion=eu\n[profile b]\naws_access_key_id=ID\naws_secret_access_key=s/3+=",
            "export AWS_ACCESS_KEY_ID=\"ID\"\nexport AWS_SECRET_ACCESS_KEY='s/3+='\nexport AWS_SESSION_TOKEN=",
            "export AWS_ACCESS_KEY_ID=ID;\nAWS_SECRET_ACCESS_KEY=s/3+=;",
            "export AWS_SECRET_ACCESS_KEY=s/3+= OTHER=1; export AWS_ACCESS_KEY_ID=ID # new",
            "set \"AWS_ACCESS_KEY_ID=ID\"\nset AWS_SECRET_ACCESS_KEY=s/3+=",
            "$Env:AWS_ACCESS_KEY_ID=\"ID\"\n$Env:AWS_SECRET_ACCESS_KEY=\"s/3+=\"",
            "{\n\"AccessKey\": {\n\"AccessKeyId\": \"ID\",\n\"SecretAccessKey\": \"s/3+=\",\n\"Status\": 1\n}\n}",
            r#"{"Version": 1, "AccessKeyId": "ID", "SecretAccessKey": "s\/3+=", "SessionToken": null}"#,
            "[\n  {\"AccessKeyId\": \"ID\",\n  \"SecretAccessKey\": \"s/3+=\"}\n]",
            "token=of another program\naws_access_key_id=ID\naws_secret_access_key=s/3+=",
            "User name,Access key ID,Secret access key,Link\nme,ID,s/3+=,https://example.com\n",
            "User name,Password,Access key ID,Secret access key\n\"Doe, \"\"J\"\"\",a;b\tc,ID,s/3+=",
            "Password;Access key ID;Secret access key\n;ID;s/3+=",
        ] {
            let keys = aws(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!((&*keys.id, &*keys.secret, keys.token), ("ID", "s/3+=", None), "{text}");
        }
        for text in [
            "aws_access_key_id=ID\naws_secret_access_key=s\naws_session_token=t==",
            r#"{"AccessKeyId": "ID", "SecretAccessKey": "s", "Token": "t=="}"#,
        ] {
            assert_eq!(aws(text).expect("valid").token.as_deref(), Some("t=="));
        }
    }

    #[test]
    fn an_unclear_file_is_refused() {
        for (text, expected) in [
            ("", KeyError::Lacks(ID)),
            ("ID:secret", KeyError::Lacks(ID)),
            (
                "aws_access_key_id=ID\n[other]\naws_secret_access_key=s",
                KeyError::Lacks(SECRET),
            ),
            ("[a]\naws_access_key_id=A\n[b]\naws_access_key_id=B", KeyError::Profiles),
            (
                "aws_access_key_id=A\n\naws_access_key_id=B",
                KeyError::Twice { name: ID, line: 3 },
            ),
            ("aws_access_key_id=“A”", KeyError::Garbled { name: ID, line: 1 }),
            (
                "aws_access_key_id=A\naws_secret_access_key=\"cut",
                KeyError::Malformed { line: 2 },
            ),
            (
                "{\n\"AccessKeyId\": \"A\",\n\"SecretAccessKey\": \"s\",",
                KeyError::Malformed { line: 3 },
            ),
            (
                "Password,Access key ID,Secret access key\na,b,ID,s",
                KeyError::Malformed { line: 2 },
            ),
            ("endpoint_url=https://minio:9000", KeyError::OtherServer { line: 1 }),
        ] {
            assert_eq!(aws(text).err(), Some(expected), "{text}");
        }
    }

    #[test]
    fn the_keys_of_another_profile_are_never_used() {
        for (start, expected) in [
            (
                "[default]\nrole_arn=arn:aws:iam::1:role/a\n[base]",
                KeyError::Indirect { line: 2 },
            ),
            (
                "[default]\ncredential_process=/bin/keys\n[base]",
                KeyError::Indirect { line: 2 },
            ),
            ("[default]\nregion=eu\n[base]", KeyError::EmptyDefault),
            ("[default]\n[base]", KeyError::EmptyDefault),
            ("[default]\n[base", KeyError::Malformed { line: 2 }),
            ("[prod]\nsource_profile=base\n[base]", KeyError::Profiles),
        ] {
            assert_eq!(aws(&format!("{start}\n{KEYS}")).err(), Some(expected), "{start}");
        }
    }

    #[test]
    fn what_is_not_used_gets_a_warning() {
        for (more, expected) in [
            (
                "region=us-east-1\nendpoint_url=https://minio:9000/\n[other]\nregion=eu",
                &[][..],
            ),
            (
                "region=eu",
                &["line 3 differs from remote.storage.region, which applies"],
            ),
            (
                "endpoint_url=https://other",
                &["line 3 differs from remote.storage.endpoint, which applies"],
            ),
            (
                "aws_sesion_token=t\nrest of it",
                &["lines 3, 4 have text that is not used"],
            ),
            (
                "role_arn=a",
                &["line 3 names a role, a program or single sign-on, but the keys are used as they are"],
            ),
        ] {
            let (_, warnings) = read(&bucket("s3", "https://minio:9000"), &format!("{KEYS}\n{more}")).expect("valid");
            assert_eq!(warnings, expected, "{more}");
        }
    }

    #[test]
    fn a_connection_string_has_a_key_or_a_signature_for_this_account_and_server() {
        let azure = |endpoint, text| read(&bucket("az", endpoint), text);
        for text in [
            "DefaultEndpointsProtocol=https;AccountName=acme;AccountKey=a2V5eQ==;EndpointSuffix=core.windows.net",
            "export AZURE_STORAGE_CONNECTION_STRING='AccountKey=a2V5eQ==;AccountName=acme'",
            "{\n  \"connectionString\": \"AccountName=acme;AccountKey=a2V5eQ==\"\n}",
        ] {
            let is_read = matches!(azure("", text), Ok((Keys::AzureAccount(k), w)) if k == "a2V5eQ==" && w.is_empty());
            assert!(is_read, "{text}");
        }
        let signed = "\"BlobEndpoint=https://acme/;SharedAccessSignature=sv=1&sig=s%3D\"\n";
        assert!(matches!(azure("https://acme", signed), Ok((Keys::AzureSignature(key), _)) if key == "sv=1&sig=s%3D"));
        for (text, expected) in [
            (signed, KeyError::OtherServer { line: 1 }),
            (
                "AccountKey=a2V5\nEndpointSuffix=core.chinacloudapi.cn",
                KeyError::OtherServer { line: 2 },
            ),
            ("AccountName=other;AccountKey=a2V5", KeyError::OtherAccount { line: 1 }),
            ("AccountName=acme", KeyError::NotOfAzure),
        ] {
            assert_eq!(azure("", text).err(), Some(expected), "{text}");
        }
    }
}
