//! The role of a pod or task, from the environment variables that its platform sets.
//!
//! A role is complete or an error. With a part missing, `object_store` would use the machine's role instead.

use millrace_settings::object_store::{Bucket, Cloud};
use object_store::{aws::AmazonS3ConfigKey, azure::AzureConfigKey};
use thiserror::Error;

const WEB_TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const TASK_PATH: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const POD_URL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";

#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum RoleError {
    #[error(
        "none of the environment variables {WEB_TOKEN_FILE}, {TASK_PATH} and {POD_URL} is set: give the pod's service \
         account or the task a role"
    )]
    NoRole,
    #[error("the environment variable {0} is not set: give the pod's service account an identity")]
    Lacks(&'static str),
    #[error("the environment variable {TASK_PATH} must begin with /")]
    NoPath,
}

/// The options of the crate's builders.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Role {
    Aws(Vec<(AmazonS3ConfigKey, String)>),
    Azure(Vec<(AzureConfigKey, String)>),
}

impl Role {
    /// `environment` gives the value of a variable. An empty one counts as not set.
    pub(super) fn find(bucket: &Bucket, environment: impl Fn(&str) -> Option<String>) -> Result<Self, RoleError> {
        use AmazonS3ConfigKey as Aws;
        let optional = |name| environment(name).filter(|value| !value.is_empty());
        let required = |name| optional(name).ok_or(RoleError::Lacks(name));
        if bucket.cloud == Cloud::Azure {
            let mut options = vec![
                (
                    AzureConfigKey::FederatedTokenFile,
                    required("AZURE_FEDERATED_TOKEN_FILE")?,
                ),
                (AzureConfigKey::ClientId, required("AZURE_CLIENT_ID")?),
                (AzureConfigKey::AuthorityId, required("AZURE_TENANT_ID")?),
            ];
            // AKS ends the URL with a slash, and the crate adds one.
            let authority = optional("AZURE_AUTHORITY_HOST").map(|url| url.trim_end_matches('/').to_owned());
            options.extend(authority.map(|url| (AzureConfigKey::AuthorityHost, url)));
            return Ok(Self::Azure(options));
        }
        // The order of AWS's SDKs.
        Ok(Self::Aws(if let Some(file) = optional(WEB_TOKEN_FILE) {
            let regional = || format!("https://sts.{}.{}", bucket.region, bucket.aws_domain());
            let session = optional("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "millrace".into());
            vec![
                (Aws::WebIdentityTokenFile, file),
                (Aws::RoleArn, required("AWS_ROLE_ARN")?),
                (Aws::RoleSessionName, session),
                (
                    Aws::StsEndpoint,
                    optional("AWS_ENDPOINT_URL_STS").unwrap_or_else(regional),
                ),
            ]
        } else if let Some(path) = optional(TASK_PATH) {
            // The crate appends it to the address of ECS's agent.
            if !path.starts_with('/') {
                return Err(RoleError::NoPath);
            }
            vec![(Aws::ContainerCredentialsRelativeUri, path)]
        } else {
            vec![
                (
                    Aws::ContainerCredentialsFullUri,
                    optional(POD_URL).ok_or(RoleError::NoRole)?,
                ),
                (
                    Aws::ContainerAuthorizationTokenFile,
                    required("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?,
                ),
            ]
        }))
    }
}

#[cfg(test)]
mod tests {
    use millrace_settings::object_store::Credentials;

    use super::*;

    /// It builds no client, so nothing is sent.
    fn find(cloud: Cloud, region: &str, variables: &[(&str, &str)]) -> Result<Role, RoleError> {
        let bucket = Bucket {
            cloud,
            name: "logs".into(),
            prefix: String::new(),
            endpoint: None,
            region: region.into(),
            account: String::new(),
            credentials: Credentials::Workload,
            is_virtual_hosted: false,
            encryption: None,
            kms_key: None,
            has_bulk_delete: true,
        };
        let value = |name: &str| {
            variables
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, value)| (*value).into())
        };
        Role::find(&bucket, value)
    }

    #[test]
    fn an_incomplete_role_is_refused() {
        for (cloud, variable, expected) in [
            (Cloud::S3, ("AWS_ACCESS_KEY_ID", "ID"), RoleError::NoRole),
            (Cloud::S3, (WEB_TOKEN_FILE, ""), RoleError::NoRole),
            (Cloud::S3, (WEB_TOKEN_FILE, "token"), RoleError::Lacks("AWS_ROLE_ARN")),
            (Cloud::S3, (TASK_PATH, "v2"), RoleError::NoPath),
            (
                Cloud::S3,
                (POD_URL, "http://127.0.0.1"),
                RoleError::Lacks("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
            ),
            (
                Cloud::Azure,
                ("AZURE_FEDERATED_TOKEN_FILE", "token"),
                RoleError::Lacks("AZURE_CLIENT_ID"),
            ),
        ] {
            assert_eq!(find(cloud, "eu-west-1", &[variable]), Err(expected));
        }
    }

    #[test]
    fn a_task_has_a_path_and_a_web_identity_has_the_token_service_of_its_region() {
        let path = (AmazonS3ConfigKey::ContainerCredentialsRelativeUri, "/v2".to_owned());
        assert_eq!(
            find(Cloud::S3, "eu-west-1", &[(TASK_PATH, "/v2")]),
            Ok(Role::Aws(vec![path]))
        );
        let role = find(
            Cloud::S3,
            "cn-north-1",
            &[(WEB_TOKEN_FILE, "token"), ("AWS_ROLE_ARN", "arn")],
        );
        let service = (
            AmazonS3ConfigKey::StsEndpoint,
            "https://sts.cn-north-1.amazonaws.com.cn".to_owned(),
        );
        assert!(matches!(role, Ok(Role::Aws(options)) if options.contains(&service)));
    }
}
