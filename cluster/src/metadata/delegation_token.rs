//! What the metadata keeps of a delegation token (KIP-48). Its password follows from its id and the brokers' secret,
//! and is not stored.

use serde::{Deserialize, Serialize};

use super::{Image, MetadataRecord, rows::DELEGATION_TOKEN};

/// Users are names without `User:`, and times are ms since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DelegationToken {
    /// The user that a client with the token logs in as.
    pub owner: String,
    /// The user that has created it.
    pub requester: String,
    /// Further users that may see, renew and expire it.
    pub renewers: Vec<String>,
    /// A second principal of the owner's certificate. ACLs that deny it apply to the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    pub issued_ms: i64,
    /// It is valid before this time.
    pub expires_ms: i64,
    /// No renewal goes beyond this time.
    pub ends_ms: i64,
}

impl DelegationToken {
    /// Whether a user may see, renew and expire it without an ACL.
    #[must_use]
    pub fn is_managed_by(&self, user: &str) -> bool {
        self.owner == user || self.requester == user || self.renewers.iter().any(|renewer| renewer == user)
    }

    #[must_use]
    pub fn is_valid_at(&self, now_ms: i64) -> bool {
        now_ms < self.expires_ms
    }
}

/// Whether a record removes a token.
pub(crate) fn is_removal(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::Config { resource, value: None, .. } if *resource == DELEGATION_TOKEN.resource())
}

impl Image {
    /// The token with this id, unless it has expired.
    #[must_use]
    pub fn valid_token(&self, id: &str, now_ms: i64) -> Option<DelegationToken> {
        (self.row(&DELEGATION_TOKEN.at(id))).filter(|token| token.is_valid_at(now_ms))
    }

    /// The stored tokens with their ids, also expired ones. Each is parsed when the iterator reaches it.
    pub fn tokens(&self) -> impl Iterator<Item = (String, DelegationToken)> {
        let ids = self.row_keys(&DELEGATION_TOKEN).into_iter();
        ids.filter_map(|id| self.row(&DELEGATION_TOKEN.at(&*id)).map(|token| (id, token)))
    }

    /// The ids of the stored tokens that a user owns or has created.
    pub(crate) fn tokens_of(&self, user: &str) -> Vec<String> {
        // To parse all tokens would stall the shard for tens of milliseconds.
        let quoted = serde_json::to_string(user).expect("a text is JSON");
        let is_of_user = |id: &String| {
            let token = self.row(&DELEGATION_TOKEN.at(id.as_str()));
            token.is_some_and(|token| token.owner == user || token.requester == user)
        };
        (self.configs(&DELEGATION_TOKEN.resource()))
            .filter(|(_, text)| text.contains(&quoted))
            .filter_map(|(entry, _)| DELEGATION_TOKEN.key(entry))
            .filter(is_of_user)
            .collect()
    }

    /// The number of stored tokens, with expired ones that have not been removed.
    #[must_use]
    pub fn token_count(&self) -> usize {
        self.configs(&DELEGATION_TOKEN.resource()).count()
    }
}
