//! Quotas of clients (KIP-13, KIP-546): which limit counts for a user with a client id.

use std::collections::BTreeMap;

use imbl::OrdMap;
use rkyv::{Archive, Deserialize, Serialize};

/// Whom one part of a quota is for.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    Clone,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Debug,
    serde::Serialize,
    serde::Deserialize,
)]
pub enum QuotaName {
    /// Everybody who has no quota of its own.
    Default,
    /// The one with this name.
    Is(String),
}

/// Whom a quota is for: a user, a client id, or both; or an address.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    Clone,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Debug,
    Default,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct QuotaEntity {
    /// Name of the user, without `User:`.
    pub user: Option<QuotaName>,
    /// Client id.
    pub client_id: Option<QuotaName>,
    /// Address that clients connect from, without the others.
    pub ip: Option<QuotaName>,
}

/// What a quota limits.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum QuotaKey {
    /// Bytes that are produced a second.
    ProducerByteRate,
    /// Bytes that are fetched a second.
    ConsumerByteRate,
    /// Time that shards spend on requests, as a percentage of one shard's time.
    RequestPercentage,
    /// Partitions that are created and deleted a second.
    ControllerMutationRate,
    /// New connections a second from an address.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    /// Kafka's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    /// Whether it is for addresses, and not for users and client ids.
    #[must_use]
    pub fn is_of_address(self) -> bool {
        self == Self::ConnectionCreationRate
    }
}

/// The quota that applies to a client.
pub(crate) struct AppliedQuota {
    /// Its position in the order of precedence.
    rank: usize,
    /// Whom it was set for, which may be a default.
    pub(crate) entity: QuotaEntity,
    pub(crate) sharing: QuotaEntity,
    pub(crate) limit: u64,
}

/// All quotas of a cluster. Each limit has the unit of its [`QuotaKey`].
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Quotas(OrdMap<QuotaEntity, BTreeMap<QuotaKey, u64>>);

impl Quotas {
    /// Sets a limit, or removes it.
    pub fn set(&mut self, entity: &QuotaEntity, key: QuotaKey, limit: Option<u64>) {
        let limits = self.0.entry(entity.clone()).or_default();
        match limit {
            Some(limit) => limits.insert(key, limit),
            None => limits.remove(&key),
        };
        if limits.is_empty() {
            self.0.remove(entity);
        }
    }

    /// Whether nobody has a limit.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Number of entities with limits.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// All limits.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKey, u64>)> {
        self.0.iter()
    }

    /// The limit of a user with a client id, and who shares it: a quota for a user is for all its
    /// client ids together. A quota for a client id with its user counts first, then one for the
    /// user, then one for the client id alone; in each case a named one before the default. A user
    /// may have several names. Among equally specific quotas, the first name's applies.
    #[must_use]
    pub fn find(&self, key: QuotaKey, names: &[&str], client_id: &str) -> Option<(QuotaEntity, u64)> {
        self.closest_for_names(key, names, client_id)
            .map(|found| (found.sharing, found.limit))
    }

    pub(crate) fn closest_for_names(&self, key: QuotaKey, names: &[&str], client_id: &str) -> Option<AppliedQuota> {
        let found = names.iter().filter_map(|user| self.closest(key, user, client_id));
        found.min_by_key(|found| found.rank)
    }

    /// The most specific quota of one name.
    fn closest(&self, key: QuotaKey, user: &str, client_id: &str) -> Option<AppliedQuota> {
        let names = |name: &str| [Some(QuotaName::Is(name.to_owned())), Some(QuotaName::Default)];
        let [own, any] = names(user);
        let [client, any_client] = names(client_id);
        let order = [
            (&own, &client),
            (&own, &any_client),
            (&own, &None),
            (&any, &client),
            (&any, &any_client),
            (&any, &None),
            (&None, &client),
            (&None, &any_client),
        ];
        order.into_iter().enumerate().find_map(|(rank, (of_user, of_client))| {
            let entity = QuotaEntity {
                user: of_user.clone(),
                client_id: of_client.clone(),
                ip: None,
            };
            let limit = *self.0.get(&entity)?.get(&key)?;
            let sharing = QuotaEntity {
                user: of_user.as_ref().and(own.clone()),
                client_id: of_client.as_ref().and(client.clone()),
                ip: None,
            };
            Some(AppliedQuota {
                rank,
                entity,
                sharing,
                limit,
            })
        })
    }

    /// New connections a second that clients at `ip` may open.
    #[must_use]
    pub fn connection_rate(&self, ip: &str) -> Option<u64> {
        [QuotaName::Is(ip.to_owned()), QuotaName::Default]
            .into_iter()
            .find_map(|name| {
                let entity = QuotaEntity {
                    ip: Some(name),
                    ..QuotaEntity::default()
                };
                self.0.get(&entity)?.get(&QuotaKey::ConnectionCreationRate).copied()
            })
    }

    /// Whether somebody has a limit already.
    #[must_use]
    pub fn has(&self, entity: &QuotaEntity) -> bool {
        self.0.contains_key(entity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closest_quota_counts() {
        let is = |name: &str| Some(QuotaName::Is(name.to_owned()));
        let any = Some(QuotaName::Default);
        let mut quotas = Quotas::default();
        // From the weakest to the strongest: each one replaces the one before.
        let order = [
            (None, any.clone(), None, is("c")),
            (None, is("c"), None, is("c")),
            (any.clone(), None, is("u"), None),
            (any.clone(), any.clone(), is("u"), is("c")),
            (any.clone(), is("c"), is("u"), is("c")),
            (is("u"), None, is("u"), None),
            (is("u"), any, is("u"), is("c")),
            (is("u"), is("c"), is("u"), is("c")),
        ];
        let key = QuotaKey::ProducerByteRate;
        assert_eq!(quotas.find(key, &["u"], "c"), None);
        for (limit, (user, client_id, shared_user, shared_client)) in (1..).zip(order) {
            let entity = QuotaEntity {
                user,
                client_id,
                ip: None,
            };
            quotas.set(&entity, key, Some(limit));
            let sharing = QuotaEntity {
                user: shared_user,
                client_id: shared_client,
                ip: None,
            };
            assert_eq!(quotas.find(key, &["u"], "c"), Some((sharing, limit)));
        }
        assert_eq!(quotas.find(QuotaKey::ConsumerByteRate, &["u"], "c"), None);
        assert_eq!(quotas.find(key, &["other"], "x").map(|(_, limit)| limit), Some(4));
    }
    #[test]
    fn an_address_has_its_own_rate_or_the_default() {
        let mut quotas = Quotas::default();
        let mut set = |name, limit| {
            let entity = QuotaEntity {
                ip: Some(name),
                ..QuotaEntity::default()
            };
            quotas.set(&entity, QuotaKey::ConnectionCreationRate, Some(limit));
        };
        set(QuotaName::Is("10.0.0.1".into()), 5);
        set(QuotaName::Default, 7);
        let rates = ["10.0.0.1", "10.0.0.2"].map(|ip| quotas.connection_rate(ip));
        assert_eq!(rates, [Some(5), Some(7)]);
        assert_eq!(quotas.find(QuotaKey::ConnectionCreationRate, &["u"], "c"), None);
    }
}
