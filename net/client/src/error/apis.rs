//! The errors that name an API. One with an [`ApiKey`] gets the variant that released programs match.

use std::time::Duration;

use millrace_wire::kafka::{apis::Api, versions::ApiKey};

use super::Error;

impl Error {
    pub(crate) fn unanswered(address: String, api: Api, after: Duration) -> Self {
        match ApiKey::of(api) {
            Some(api) => Self::RequestTimedOut { address, api, after },
            None => Self::ApiTimedOut { address, api, after },
        }
    }

    /// The error for a broker that serves no version of `api` that the caller can use.
    #[doc(hidden)]
    #[must_use]
    pub fn unsupported(api: Api) -> Self {
        match ApiKey::of(api) {
            Some(api) => Self::UnsupportedVersion { api },
            None => Self::ApiUnsupported { api },
        }
    }

    pub(crate) fn unencodable(api: Api, reason: String) -> Self {
        match ApiKey::of(api) {
            Some(api) => Self::Encode { api, reason },
            None => Self::ApiEncode { api, reason },
        }
    }
}
