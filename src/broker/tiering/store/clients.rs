//! Builds the clients of `object_store` for a bucket.
//!
//! Keys never come from environment variables. Without keys or a role the crate asks the cloud's metadata service, so
//! it is left without both only for [`Credentials::Instance`].

use std::{env, sync::Arc, time::Duration};

use millrace_settings::{
    ConfigError,
    object_store::{Bucket, Cloud, Credentials, KEY_FILE, URL, WORKLOAD},
};
use object_store::{
    ClientOptions, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, Checksum},
    azure::{AzureConfigKey, MicrosoftAzureBuilder},
    gcp::GoogleCloudStorageBuilder,
    list::PaginatedListStore,
};

use super::{
    failure,
    keys::{KeyError, Keys},
    responses::CheckedConnector,
    role::Role,
};

const CONNECT_MAX: Duration = Duration::from_secs(3);
/// Longest wait for the next bytes of a response.
const SILENCE_MAX: Duration = Duration::from_secs(10);

pub(super) trait StoreClient: ObjectStore + PaginatedListStore {}

impl<C: ObjectStore + PaginatedListStore> StoreClient for C {}

/// The clients for one content of the key file.
pub(super) struct Clients {
    /// It has no [`SILENCE_MAX`], which would include the time to send an object.
    pub(super) uploads: Box<dyn StoreClient>,
    /// The same with a checksum of each object. Only S3 has it.
    pub(super) summed_uploads: Option<Box<dyn StoreClient>>,
    pub(super) others: Box<dyn StoreClient>,
}

pub(super) fn unusable_keys(bucket: &Bucket, reason: impl ToString) -> ConfigError {
    let reason = reason.to_string();
    let reason = match &bucket.credentials {
        Credentials::File(path) => format!("cannot use {}: {reason}", path.display()),
        Credentials::Instance | Credentials::Workload => reason,
    };
    let setting = KEY_FILE;
    ConfigError::Host { setting, reason }
}

fn s3_endpoint(bucket: &Bucket) -> String {
    let server = format!("s3.{}.{}", bucket.region, bucket.aws_domain());
    match &bucket.endpoint {
        Some(endpoint) => endpoint.clone(),
        None if bucket.is_virtual_hosted => format!("https://{}.{server}", bucket.name),
        None => format!("https://{server}"),
    }
}

/// Builds a client. It sends nothing yet.
fn client(
    bucket: &Bucket,
    (keys, role): (Option<&Keys>, Option<&Role>),
    options: ClientOptions,
    checksum: Option<Checksum>,
) -> Result<Box<dyn StoreClient>, ConfigError> {
    let endpoint = bucket.endpoint.as_deref();
    let is_plain = endpoint.is_some_and(|url| url.to_ascii_lowercase().starts_with("http://"));
    let options = (options.with_connect_timeout(CONNECT_MAX))
        .with_allow_http(is_plain)
        // The service that issues a role's credentials may have TLS where the store has none.
        .with_no_system_certificates(is_plain && role.is_none());
    // The crate would log each retry. `worker.rs` retries instead.
    let retry = RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    };
    // The crate's text for a bad key may quote it.
    let failed = |error: object_store::Error, about_keys: Option<KeyError>| match about_keys {
        Some(about_keys)
            if !matches!(
                error,
                object_store::Error::Generic {
                    store: "HTTP client",
                    ..
                }
            ) =>
        {
            unusable_keys(bucket, about_keys)
        }
        _ => ConfigError::Host {
            setting: URL,
            reason: format!("cannot make a client for the store: {}", failure::first_cause(&error)),
        },
    };
    match bucket.cloud {
        Cloud::S3 => {
            let mut builder = AmazonS3Builder::new()
                .with_bucket_name(&bucket.name)
                .with_region(&bucket.region)
                .with_client_options(options)
                .with_http_connector(CheckedConnector)
                .with_retry(retry)
                // TLS protects the content, and hashing an object would hold up the thread's reads.
                .with_unsigned_payload(!is_plain)
                .with_endpoint(s3_endpoint(bucket))
                .with_virtual_hosted_style_request(bucket.is_virtual_hosted)
                .with_disable_bulk_delete(!bucket.has_bulk_delete);
            // The crate does not export the type of these keys.
            for (key, value) in [
                ("aws_server_side_encryption", &bucket.encryption),
                ("aws_sse_kms_key_id", &bucket.kms_key),
            ] {
                if let Some(value) = value {
                    builder = builder.with_config(key.parse().expect("a key of the crate"), value);
                }
            }
            if let Some(checksum) = checksum {
                builder = builder.with_checksum_algorithm(checksum);
            }
            if let Some(Role::Aws(options)) = role {
                builder = (options.iter()).fold(builder, |builder, (key, value)| builder.with_config(*key, value));
            }
            if let Some(Keys::Aws(keys)) = keys {
                builder = builder
                    .with_access_key_id(&keys.id)
                    .with_secret_access_key(&keys.secret);
                if let Some(token) = &keys.token {
                    builder = builder.with_token(token);
                }
            }
            Ok(Box::new(builder.build().map_err(|e| failed(e, None))?))
        }
        Cloud::Google => {
            let mut builder = GoogleCloudStorageBuilder::new()
                .with_disable_bulk_delete(!bucket.has_bulk_delete)
                .with_bucket_name(&bucket.name)
                .with_client_options(options)
                .with_http_connector(CheckedConnector)
                .with_retry(retry);
            if let Some(endpoint) = endpoint {
                builder = builder.with_base_url(endpoint);
            }
            if let Some(Keys::Google(keys)) = keys {
                builder = builder.with_service_account_key(keys);
            }
            let built = builder.build();
            Ok(Box::new(
                built.map_err(|e| failed(e, keys.and(Some(KeyError::NotOfGoogle))))?,
            ))
        }
        Cloud::Azure => {
            let mut builder = MicrosoftAzureBuilder::new()
                .with_account(&bucket.account)
                .with_container_name(&bucket.name)
                .with_client_options(options)
                .with_http_connector(CheckedConnector)
                .with_retry(retry);
            if let Some(endpoint) = endpoint {
                builder = builder.with_endpoint(endpoint.into());
            }
            if let Some(Role::Azure(options)) = role {
                builder = (options.iter()).fold(builder, |builder, (key, value)| builder.with_config(*key, value));
            }
            builder = match keys {
                Some(Keys::AzureAccount(key)) => builder.with_access_key(key),
                Some(Keys::AzureSignature(signature)) => builder.with_config(AzureConfigKey::SasKey, signature),
                _ => builder,
            };
            let built = builder.build();
            Ok(Box::new(
                built.map_err(|e| failed(e, keys.and(Some(KeyError::NotOfAzure))))?,
            ))
        }
    }
}

pub(super) fn clients(bucket: &Bucket, keys: Option<&Keys>) -> Result<Arc<Clients>, ConfigError> {
    // reqwest takes the process's default. It fails if that is set already.
    _ = millrace_net::certificates::ring_provider().install_default();
    let options = ClientOptions::new().with_timeout_disabled();
    let role = (bucket.credentials == Credentials::Workload).then(|| Role::find(bucket, |name| env::var(name).ok()));
    let role = role.transpose().map_err(|error| ConfigError::Host {
        setting: WORKLOAD,
        reason: error.to_string(),
    })?;
    let login = (keys, role.as_ref());
    let summed = || client(bucket, login, options.clone(), Some(Checksum::SHA256));
    Ok(Arc::new(Clients {
        uploads: client(bucket, login, options.clone(), None)?,
        summed_uploads: (bucket.cloud == Cloud::S3).then(summed).transpose()?,
        others: client(bucket, login, options.with_read_timeout(SILENCE_MAX), None)?,
    }))
}
