//! The settings that say where the object store is, and how a broker logs in to it.
//!
//! They are shown and logged, so none may hold a secret, and their errors do not quote them.

use std::path::PathBuf;

use percent_encoding::percent_decode_str;

use super::{errors::ConfigError, static_settings::StaticSettings};

pub const URL: &str = "remote.storage.url";
pub const ENDPOINT: &str = "remote.storage.endpoint";
pub const REGION: &str = "remote.storage.region";
pub const ACCOUNT: &str = "remote.storage.azure.account";
pub const KEY_FILE: &str = "remote.storage.credentials.file";
pub(crate) const INSTANCE: &str = "remote.storage.credentials.instance";
pub const WORKLOAD: &str = "remote.storage.credentials.workload";
const VIRTUAL_HOSTED: &str = "remote.storage.s3.virtual.hosted";
const ENCRYPTION: &str = "remote.storage.s3.encryption";
const KMS_KEY: &str = "remote.storage.s3.kms.key.id";
pub const BULK_DELETE: &str = "remote.storage.bulk.delete";

/// A kind of cloud storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cloud {
    S3,
    Google,
    Azure,
}

/// Where a broker's credentials come from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Credentials {
    File(PathBuf),
    /// The cloud's metadata service.
    Instance,
    /// The role of a pod or task, which environment variables name.
    Workload,
}

/// A bucket, or a container of Azure.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bucket {
    pub cloud: Cloud,
    pub name: String,
    /// Without `/` at either end.
    pub prefix: String,
    /// If the bucket is virtual-hosted, the host begins with its name.
    pub endpoint: Option<String>,
    pub region: String,
    pub account: String,
    pub credentials: Credentials,
    pub is_virtual_hosted: bool,
    /// The value of S3's header for server-side encryption.
    pub encryption: Option<String>,
    pub kms_key: Option<String>,
    pub has_bulk_delete: bool,
}

impl Bucket {
    /// The domain of AWS's servers in the bucket's region.
    pub fn aws_domain(&self) -> &'static str {
        match self.region.starts_with("cn-") {
            true => "amazonaws.com.cn",
            false => "amazonaws.com",
        }
    }

    /// Refuses settings that would have no effect, and puts a virtual-hosted bucket's name into the endpoint.
    fn checked(mut self) -> Result<Self, String> {
        let of_s3 = [
            (VIRTUAL_HOSTED, self.is_virtual_hosted),
            (ENCRYPTION, self.encryption.is_some()),
            (KMS_KEY, self.kms_key.is_some()),
        ];
        if let Some((setting, _)) = of_s3.iter().find(|(_, is_set)| *is_set && self.cloud != Cloud::S3) {
            return Err(format!("{setting} applies only to s3://: remove it"));
        }
        if !self.has_bulk_delete && self.cloud == Cloud::Azure {
            return Err(format!("{BULK_DELETE} applies only to s3:// and gs://: remove it"));
        }
        if let Some(key) = &self.kms_key {
            if !self.encryption.as_ref().is_some_and(|kind| kind.starts_with("aws:kms")) {
                return Err(format!("{KMS_KEY} needs {ENCRYPTION}=aws:kms"));
            }
            if !key.bytes().all(|b| b.is_ascii_graphic()) {
                return Err(format!("{KMS_KEY} must be the id or ARN of a key, without spaces"));
            }
        }
        if let Some(endpoint) = self.endpoint.as_mut().filter(|_| self.is_virtual_hosted) {
            let has_name = |url: &str| url.parse().is_ok_and(|url: reqwest::Url| url.domain().is_some());
            let hosted = endpoint.replacen("://", &format!("://{}.", self.name), 1);
            if !has_name(endpoint) || !has_name(&hosted) {
                return Err(format!(
                    "{VIRTUAL_HOSTED} needs a host name in {ENDPOINT}, not an IP address"
                ));
            }
            *endpoint = hosted;
        }
        Ok(self)
    }
}

/// Where the objects are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreLocation {
    Folder(PathBuf),
    Bucket(Bucket),
}

/// The parts of `remote.storage.url`.
enum Url<'a> {
    Folder(PathBuf),
    Bucket(Cloud, &'a str, &'a str),
}

fn parse(url: &str) -> Result<Url<'_>, String> {
    let expected =
        || format!("{URL} must be file:///PATH, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX");
    let (scheme, rest) = url.split_once("://").ok_or_else(expected)?;
    let cloud = match scheme {
        "file" if rest.starts_with('/') => {
            let path = percent_decode_str(rest).decode_utf8().map_err(|_| expected())?;
            return Ok(Url::Folder(path.as_ref().into()));
        }
        "file" => {
            return Err(format!(
                "{URL} needs an absolute path, after three slashes: file:///PATH"
            ));
        }
        "http" | "https" => return Err(format!("{}. The address of a server belongs in {ENDPOINT}", expected())),
        "s3" => Cloud::S3,
        "gs" => Cloud::Google,
        "az" => Cloud::Azure,
        _ => return Err(expected()),
    };
    refuse_login(URL, rest)?;
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
    // Other characters are escaped differently by the stores and their tools.
    let is_plain = |part: &str| {
        !matches!(part, "" | "." | "..") && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.=".contains(&b))
    };
    if !is_plain(bucket) || !(prefix.is_empty() || prefix.split('/').all(is_plain)) {
        return Err(format!(
            "{URL} needs a bucket, and may have a prefix; both consist of letters, digits and - _ . =. The address of \
             a server belongs in {ENDPOINT}"
        ));
    }
    Ok(Url::Bucket(cloud, bucket, prefix))
}

fn refuse_login(name: &str, url: &str) -> Result<(), String> {
    match url.contains(['@', '?', '#']) {
        true => Err(format!(
            "{name} must have no login or query: put keys into the file that {KEY_FILE} names"
        )),
        false => Ok(()),
    }
}

/// Checks `remote.storage.url`.
pub(super) fn check_url(url: &str) -> Result<String, String> {
    if !url.is_empty() {
        parse(url)?;
    }
    Ok(url.to_owned())
}

/// Checks `remote.storage.endpoint`.
pub(super) fn check_endpoint(url: &str) -> Result<String, String> {
    refuse_login(ENDPOINT, url)?;
    let is_server = |url: reqwest::Url| ["http", "https"].contains(&url.scheme()) && url.has_host();
    let is_plain = url.contains("://")
        && url
            .bytes()
            .all(|b| b.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&b));
    match url.is_empty() || is_plain && url.parse().is_ok_and(is_server) {
        true => Ok(url.trim_end_matches('/').to_owned()),
        false => Err(format!(
            "{ENDPOINT} must be a URL such as https://storage.example.com:9000"
        )),
    }
}

/// Checks a setting that becomes a part of a host's name.
pub(super) fn check_label(name: &str, label: &str) -> Result<String, String> {
    match label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)) {
        true => Ok(label.to_owned()),
        false => Err(format!("{name} must consist of letters, digits, - and _")),
    }
}

impl StaticSettings {
    /// Where the object store is, if there is one.
    ///
    /// # Errors
    /// The URL needs a setting that is missing. [`Sources::finish`](super::Sources::finish) has ruled that out.
    pub fn store_location(&self) -> Result<Option<StoreLocation>, ConfigError> {
        let refuse = |reason: String| Err(ConfigError::Host { setting: URL, reason });
        let given = self.broker(|_| None);
        let (cloud, name, prefix) = match given.remote_storage_url.as_deref().map(parse) {
            None => return Ok(None),
            Some(Err(reason)) => return refuse(reason),
            Some(Ok(Url::Folder(path))) => return Ok(Some(StoreLocation::Folder(path))),
            Some(Ok(Url::Bucket(cloud, name, prefix))) => (cloud, name, prefix),
        };
        let credentials = match (
            given.remote_storage_credentials_file,
            given.remote_storage_credentials_instance,
            given.remote_storage_credentials_workload,
        ) {
            (Some(path), false, false) => Credentials::File(path),
            (None, true, false) => Credentials::Instance,
            (None, false, true) if cloud == Cloud::Google => {
                return refuse(format!(
                    "on Google Cloud the metadata service gives a pod its identity: set {INSTANCE}=true instead of \
                     {WORKLOAD}"
                ));
            }
            (None, false, true) => Credentials::Workload,
            (None, false, false) => {
                return refuse(format!(
                    "the store needs credentials: set {KEY_FILE} to a file with its keys, {INSTANCE}=true to use the \
                     role of this machine, or {WORKLOAD}=true for that of this pod or task"
                ));
            }
            (file, _, is_workload) => {
                let first = if file.is_some() { KEY_FILE } else { INSTANCE };
                let second = if is_workload { WORKLOAD } else { INSTANCE };
                return refuse(format!("both {first} and {second} are set: remove one of them"));
            }
        };
        if cloud == Cloud::Azure && given.remote_storage_azure_account.is_none() {
            return refuse(format!("az:// needs the name of the storage account: set {ACCOUNT}"));
        }
        let bucket = Bucket {
            cloud,
            name: name.to_owned(),
            prefix: prefix.to_owned(),
            endpoint: given.remote_storage_endpoint,
            region: (given.remote_storage_region).unwrap_or_else(|| self.default_of(REGION).to_owned()),
            account: given.remote_storage_azure_account.unwrap_or_default(),
            credentials,
            is_virtual_hosted: given.remote_storage_s3_virtual_hosted,
            encryption: given.remote_storage_s3_encryption,
            kms_key: given.remote_storage_s3_kms_key_id,
            has_bulk_delete: given.remote_storage_bulk_delete,
        };
        (bucket.checked()).map_or_else(refuse, |bucket| Ok(Some(StoreLocation::Bucket(bucket))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    fn location(url: &str, others: &[(&str, &str)]) -> Result<Option<StoreLocation>, ConfigError> {
        let mut sources = Sources::default();
        for (name, value) in [(URL, url)].iter().chain(others) {
            sources.set("--set", name, value)?;
        }
        sources.finish()?.store_location()
    }

    #[test]
    fn a_url_names_a_folder_or_a_bucket_with_a_prefix() {
        assert_eq!(location("", &[]).expect("valid"), None);
        let folder = location("file:///mnt/old%20logs", &[]).expect("valid");
        assert_eq!(folder, Some(StoreLocation::Folder("/mnt/old logs".into())));
        for (url, expected) in [
            ("s3://logs", (Cloud::S3, "logs", "")),
            ("gs://logs/", (Cloud::Google, "logs", "")),
            ("az://logs/eu/prod/", (Cloud::Azure, "logs", "eu/prod")),
        ] {
            let found = location(url, &[(KEY_FILE, "keys"), (ACCOUNT, "acme")]).expect("valid");
            let Some(StoreLocation::Bucket(bucket)) = found else {
                panic!("{url} is no bucket");
            };
            assert_eq!((bucket.cloud, &*bucket.name, &*bucket.prefix), expected);
        }
    }

    #[test]
    fn errors_say_what_to_set_and_quote_no_secret() {
        let keys = (KEY_FILE, "keys");
        for (url, others, expected) in [
            ("s3://logs", &[][..], "set remote.storage.credentials.file"),
            ("gs://logs", &[], "set remote.storage.credentials.file"),
            ("s3://logs", &[keys, (INSTANCE, "true")], "remove one"),
            ("s3://logs", &[keys, (WORKLOAD, "true")], "remove one"),
            ("gs://logs", &[(WORKLOAD, "true")], "instance=true instead"),
            ("az://logs", &[keys], "set remote.storage.azure.account"),
            ("/mnt/logs", &[], "must be file:///PATH"),
            ("file://mnt/logs", &[], "three slashes"),
            (
                "https://me:hunter2@host/logs",
                &[],
                "belongs in remote.storage.endpoint",
            ),
            ("s3://host:9000/logs", &[keys], "belongs in remote.storage.endpoint"),
            ("s3:///logs", &[keys], "needs a bucket"),
            ("s3://logs/a//b", &[keys], "needs a bucket"),
            ("s3://logs/../b", &[keys], "needs a bucket"),
            ("s3://me:hunter2@logs", &[keys], "no login"),
            ("az://logs?sig=hunter2", &[keys], "no login or query"),
            ("s3://logs", &[keys, (ENDPOINT, "http://me:hunter2@host")], "no login"),
            ("s3://logs", &[keys, (ENDPOINT, "host:9000")], "must be a URL"),
            ("s3://logs", &[keys, (ENDPOINT, "http://host:port")], "must be a URL"),
            ("s3://logs", &[keys, (REGION, "eu west")], "letters, digits"),
            ("gs://logs", &[keys, (ENCRYPTION, "aws:kms")], "applies only to s3://"),
            (
                "s3://logs",
                &[keys, (KMS_KEY, "alias/logs")],
                "needs remote.storage.s3.encryption",
            ),
            (
                "az://logs",
                &[keys, (ACCOUNT, "acme"), (BULK_DELETE, "false")],
                "applies only to s3:// and gs://",
            ),
            (
                "s3://logs",
                &[keys, (VIRTUAL_HOSTED, "true"), (ENDPOINT, "http://127.0.0.1")],
                "needs a host name",
            ),
        ] {
            let error = location(url, others).expect_err(url).to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{url}: {error}");
        }
    }
}
