//! The keys in a credentials file, in the forms that clouds and their tools hand out. No error quotes the file.

use std::collections::BTreeMap;

use thiserror::Error;

const ID: &str = "aws_access_key_id";
const SECRET: &str = "aws_secret_access_key";
const TOKEN: &str = "aws_session_token";
const DEFAULT_PROFILE: &str = "default";

/// Why a file has no usable keys.
#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum KeyError {
    #[error("it has no {0}. It needs the lines `{ID} = …` and `{SECRET} = …`")]
    Lacks(&'static str),
    #[error("line {line} gives {name} a second value: remove one of them")]
    Twice { name: &'static str, line: usize },
    #[error("the {name} in line {line} has a space or a character that no key has: copy it again")]
    Garbled { name: &'static str, line: usize },
    #[error("it has several profiles: call the one to use [{DEFAULT_PROFILE}]")]
    Profiles,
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

pub(super) enum AzureKey {
    Account(String),
    Signature(String),
}

/// A name in lower case, without separators and without the command of a shell.
fn plain(name: &str) -> String {
    let name = name.trim().to_ascii_lowercase();
    let bare = ["export ", "set ", "$env:"]
        .iter()
        .find_map(|command| name.strip_prefix(command));
    (bare.unwrap_or(&name).chars().filter(char::is_ascii_alphanumeric)).collect()
}

/// A value without quotes, and without a comment after it.
fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let quoted = ['"', '\'']
        .iter()
        .find_map(|&quote| value.strip_prefix(quote)?.split_once(quote));
    let comment = [" #", "\t#", " ;", "\t;"]
        .iter()
        .filter_map(|start| value.find(start))
        .min();
    quoted.map_or_else(
        || value[..comment.unwrap_or(value.len())].trim_end(),
        |(inner, _)| inner.trim(),
    )
}

fn aws_name(name: &str) -> Option<&'static str> {
    match plain(name).trim_start_matches("aws") {
        "accesskeyid" | "accesskey" => Some(ID),
        "secretaccesskey" | "secretkey" => Some(SECRET),
        "sessiontoken" | "securitytoken" => Some(TOKEN),
        _ => None,
    }
}

/// Lines with their numbers, but for empty ones and comments.
fn lines(text: &str) -> impl Iterator<Item = (&str, usize)> {
    let numbered = text.lines().map(str::trim).zip(1..);
    numbered.filter(|(line, _)| !line.is_empty() && !line.starts_with(['#', ';']))
}

/// Reads AWS's credentials file, a file of environment variables, or the CSV file from AWS's console.
pub(super) fn of_aws(text: &str) -> Result<AwsKeys, KeyError> {
    let mut profiles: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
    let (mut profile, mut columns) = (DEFAULT_PROFILE, Vec::new());
    for (text, line) in lines(text) {
        if let Some((heading, _)) = text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            profile = heading.trim().trim_start_matches("profile ");
            continue;
        }
        let cells = || text.split([',', ';', '\t']);
        let entries: Vec<_> = if columns.contains(&Some(SECRET)) {
            columns.iter().copied().zip(cells()).collect()
        } else if let Some((name, value)) = text.split_once(['=', ':']) {
            // PowerShell's `$env:NAME=VALUE` has both.
            let (name, value) = value
                .split_once('=')
                .filter(|_| plain(name) == "env")
                .unwrap_or((name, value));
            vec![(aws_name(name), value)]
        } else {
            columns = cells().map(aws_name).collect();
            continue;
        };
        for (name, value) in entries {
            let value = unquoted(value);
            // The JSON of AWS's tools has the keys in an object called AccessKey.
            let Some(name) = name.filter(|_| !["", "{"].contains(&value)) else {
                continue;
            };
            // The secret is in no header, and some servers let users choose it.
            if name != SECRET && !value.bytes().all(|b| b.is_ascii_graphic()) {
                return Err(KeyError::Garbled { name, line });
            }
            if *profiles.entry(profile).or_default().entry(name).or_insert(value) != value {
                return Err(KeyError::Twice { name, line });
            }
        }
    }
    let chosen = match profiles.remove(DEFAULT_PROFILE) {
        Some(default) => default,
        None if profiles.len() > 1 => return Err(KeyError::Profiles),
        None => profiles.into_values().next().unwrap_or_default(),
    };
    let value = |name| chosen.get(name).map(|value| (*value).to_owned());
    Ok(AwsKeys {
        id: value(ID).ok_or(KeyError::Lacks(ID))?,
        secret: value(SECRET).ok_or(KeyError::Lacks(SECRET))?,
        token: value(TOKEN),
    })
}

/// Reads a connection string of Azure. Its parts may be on lines of their own.
pub(super) fn of_azure(text: &str) -> Result<AzureKey, KeyError> {
    let mut parts = lines(text).flat_map(|(line, _)| line.split(';'));
    let key = parts.find_map(|part| {
        let (name, value) = part.split_once('=')?;
        let value = Some(unquoted(value).trim_end_matches(['"', '\''])).filter(|value| !value.is_empty())?;
        match plain(name).trim_start_matches("azurestorage") {
            "accountkey" | "key" => Some(AzureKey::Account(value.into())),
            "sharedaccesssignature" | "sastoken" => Some(AzureKey::Signature(value.into())),
            _ => None,
        }
    });
    key.ok_or(KeyError::NotOfAzure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_aws_are_read_in_the_forms_that_its_tools_write() {
        for text in [
            "aws_access_key_id=ID\naws_secret_access_key=s/3+=",
            "# prod\n[default]\nregion = eu\n aws_access_key_id = ID ; old\naws_secret_access_key = s/3+=  # new\n",
            "[a]\naws_access_key_id=A\naws_secret_access_key=a\n[ default ]\nAccess-Key: ID\nSecret-Key: s/3+=",
            "[profile a]\nregion=eu\n[profile b]\naws_access_key_id=ID\naws_secret_access_key=s/3+=",
            "export AWS_ACCESS_KEY_ID=\"ID\"\nexport AWS_SECRET_ACCESS_KEY='s/3+='\nexport AWS_SESSION_TOKEN=",
            "$Env:AWS_ACCESS_KEY_ID=\"ID\"\n$Env:AWS_SECRET_ACCESS_KEY=\"s/3+=\"",
            "{\n\"AccessKey\": {\n\"AccessKeyId\": \"ID\",\n\"SecretAccessKey\": \"s/3+=\",\n\"Status\": 1\n}\n}",
            "User name,Access key ID,Secret access key,Link\nme,ID,s/3+=,https://example.com\n",
        ] {
            let keys = of_aws(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!((&*keys.id, &*keys.secret, keys.token), ("ID", "s/3+=", None), "{text}");
        }
        let keys = of_aws("aws_access_key_id=ID\naws_secret_access_key=s\naws_session_token=t==");
        assert_eq!(keys.expect("valid").token.as_deref(), Some("t=="));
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
        ] {
            assert_eq!(of_aws(text).err(), Some(expected), "{text}");
        }
    }

    #[test]
    fn a_connection_string_has_a_key_or_a_signature() {
        let key = of_azure("DefaultEndpointsProtocol=https;AccountName=acme;AccountKey=a2V5eQ==;EndpointSuffix=net");
        assert!(matches!(key, Ok(AzureKey::Account(key)) if key == "a2V5eQ=="));
        let key = of_azure("\"BlobEndpoint=https://acme/;SharedAccessSignature=sv=1&sig=s%3D\"\n");
        assert!(matches!(key, Ok(AzureKey::Signature(key)) if key == "sv=1&sig=s%3D"));
        assert_eq!(of_azure("AccountName=acme").err(), Some(KeyError::NotOfAzure));
    }
}
