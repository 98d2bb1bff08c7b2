//! How many clients are connected to all shards together, how many may be, how fast new ones may
//! come, and how many were refused.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use millrace_cluster::access::quota::Quotas;
use millrace_engine::sync::Usage;
use thiserror::Error;

use super::buckets::{Bucket, Tolerance};

/// New connections that an address may open at once, as a part of what it may open in this time.
const TOLERANCE: Tolerance = Tolerance {
    burst: Duration::from_secs(1),
    debt_max: Duration::MAX,
};
/// Longest time for which a connection above the rate is held before it is closed (KIP-612).
const HELD_MAX: Duration = Duration::from_secs(1);
/// Addresses whose rates are remembered. With more, all are forgotten.
const RATES_MAX: usize = 10_000;

/// Why a connection is closed before its client can use it.
#[derive(Clone, Copy, Debug)]
pub enum RefusalReason {
    /// `max.connections`, `max.connections.per.ip`, or the quota of an address.
    Limit,
    /// The TLS handshake, or the name in the client's certificate.
    Tls,
    /// The log-in by SASL.
    Login,
}

impl RefusalReason {
    const ALL: [(Self, &str); 3] = [(Self::Limit, "limit"), (Self::Tls, "tls"), (Self::Login, "login")];
}

/// Which limit does not allow a new connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ConnectionRefused {
    /// All clients together have as many as they may.
    #[error(
        "{limit} clients are connected, the limit by max.connections and `ulimit -n`, or by memory if max.connections is not set"
    )]
    Broker {
        /// Connections.
        limit: usize,
    },
    /// The clients at one address have as many as they may.
    #[error("{limit} clients are connected from {address}, the limit by max.connections.per.ip")]
    Address {
        /// The clients' address.
        address: IpAddr,
        /// Connections.
        limit: usize,
    },
}

/// How many connections each address may have.
#[derive(Debug)]
pub struct LimitsByAddress {
    max: usize,
    /// `max.connections.per.ip.overrides`
    exceptions: HashMap<IpAddr, usize>,
}

impl LimitsByAddress {
    /// `max` for each address, but for exceptions: `ADDRESS:NUMBER`.
    ///
    /// # Errors
    /// The exception that cannot be read.
    pub fn parse(max: usize, exceptions: &[String]) -> Result<Self, String> {
        let read = |text: &String| {
            let (address, max) = text.rsplit_once(':')?;
            let address: IpAddr = address.trim_matches(['[', ']']).parse().ok()?;
            Some((address.to_canonical(), max.parse().ok()?))
        };
        let read = |text| read(text).ok_or_else(|| format!("{text:?} is not ADDRESS:NUMBER, as 10.0.0.1:100 is"));
        Ok(Self {
            max,
            exceptions: exceptions.iter().map(read).collect::<Result<_, _>>()?,
        })
    }

    fn of(&self, address: IpAddr) -> usize {
        self.exceptions.get(&address).copied().unwrap_or(self.max)
    }
}

/// Counts the connections of all clients.
#[derive(Debug)]
pub struct ConnectionCounts {
    max: usize,
    by_ip: LimitsByAddress,
    open: Mutex<Open>,
    refused: [AtomicU64; RefusalReason::ALL.len()],
}

#[derive(Default, Debug)]
struct Open {
    all: usize,
    by_ip: HashMap<IpAddr, usize>,
    /// How fast connections came from addresses whose rate is limited.
    rates: HashMap<IpAddr, Bucket>,
}

impl ConnectionCounts {
    /// No connections; at most `max` altogether.
    #[must_use]
    pub fn new(max: usize, by_ip: LimitsByAddress) -> Self {
        Self {
            max,
            by_ip,
            open: Mutex::default(),
            refused: Default::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Open connections.
    #[must_use]
    pub fn open(&self) -> usize {
        self.lock().all
    }

    /// The connections of all clients, and those of the address that is nearest to its limit.
    pub(crate) fn usage(&self) -> [Usage; 2] {
        let open = self.lock();
        let by_ip = open.by_ip.iter().map(|(ip, count)| (*count, self.by_ip.of(*ip)));
        let fullest = by_ip.max_by_key(|(count, max)| (*count as u64 * 1_000 / (*max as u64).max(1), *count));
        [(open.all, self.max), fullest.unwrap_or((0, self.by_ip.max))].map(|(used, limit)| Usage {
            used: used as u64,
            limit: limit as u64,
        })
    }

    /// Counts a refused connection.
    pub fn note_refused(&self, reason: RefusalReason) {
        self.refused[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Refused connections since the start, by reason.
    pub fn refused(&self) -> impl Iterator<Item = (&'static str, u64)> {
        RefusalReason::ALL
            .map(|(reason, name)| (name, self.refused[reason as usize].load(Ordering::Relaxed)))
            .into_iter()
    }

    /// Counts a connection from `address` until the result is dropped.
    ///
    /// # Errors
    /// If a limit is reached.
    pub fn admit(&self, address: IpAddr) -> Result<Admitted<'_>, ConnectionRefused> {
        // A listener on [::] sees clients of IPv4 at addresses of IPv6.
        let address = address.to_canonical();
        let mut open = self.lock();
        if open.all >= self.max {
            return Err(ConnectionRefused::Broker { limit: self.max });
        }
        let from_there = open.by_ip.get(&address).copied().unwrap_or(0);
        let limit = self.by_ip.of(address);
        if from_there >= limit {
            return Err(ConnectionRefused::Address { address, limit });
        }
        open.by_ip.insert(address, from_there + 1);
        open.all += 1;
        Ok(Admitted { limits: self, address })
    }
}

/// A connection that is counted.
#[derive(Debug)]
pub struct Admitted<'a> {
    limits: &'a ConnectionCounts,
    address: IpAddr,
}

impl Admitted<'_> {
    /// Counts the connection towards the rate of its address, at the time `now`. If that is too
    /// fast, returns how long the connection is to be held before it is closed.
    #[must_use]
    pub(crate) fn excess(&self, quotas: &Quotas, now: Duration) -> Option<Duration> {
        if quotas.is_empty() {
            return None;
        }
        let rate = quotas.connection_rate(&self.address.to_string())?;
        let mut open = self.limits.lock();
        if open.rates.len() >= RATES_MAX {
            open.rates.retain(|_, bucket| !bucket.is_paid(now));
            // Otherwise every connection would walk all addresses.
            if open.rates.len() > RATES_MAX / 2 {
                open.rates.clear();
            }
        }
        let bucket = open.rates.entry(self.address).or_default();
        let ahead = !bucket.is_paid(now);
        // A refused connection does not count, else a client that tries again and again would never
        // get in.
        let pause = bucket.take(now, u64::from(!ahead), rate, &TOLERANCE);
        ahead.then(|| pause.min(HELD_MAX))
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut open = self.limits.lock();
        open.all -= 1;
        if let Some(count) = open.by_ip.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                open.by_ip.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::access::quota::{QuotaEntity, QuotaKey, QuotaName};

    use super::*;

    #[test]
    fn each_address_and_all_together_have_a_limit() -> Result<(), ConnectionRefused> {
        let by_ip = LimitsByAddress::parse(2, &["10.0.0.9:0".into()]).expect("valid");
        let limits = ConnectionCounts::new(3, by_ip);
        let [a, b, c] = [1, 2, 3].map(|host| IpAddr::from([10, 0, 0, host]));
        let a_in_v6 = IpAddr::from([0, 0, 0, 0, 0, 0xFFFF, 0x0A00, 1]);
        let first = limits.admit(a)?;
        let second = limits.admit(a_in_v6)?;
        let refused = Some(ConnectionRefused::Address { address: a, limit: 2 });
        assert_eq!(limits.admit(a).err(), refused);
        assert_eq!(limits.admit(a_in_v6).err(), refused);
        let third = limits.admit(b)?;
        assert_eq!(limits.admit(c).err(), Some(ConnectionRefused::Broker { limit: 3 }));
        drop(first);
        let fourth = limits.admit(a)?;
        drop((second, third, fourth));
        assert_eq!(limits.open(), 0);
        assert!(limits.lock().by_ip.is_empty());
        let address = IpAddr::from([10, 0, 0, 9]);
        assert_eq!(
            limits.admit(address).err(),
            Some(ConnectionRefused::Address { address, limit: 0 })
        );
        Ok(())
    }

    #[test]
    fn an_address_opens_connections_at_its_rate() -> Result<(), ConnectionRefused> {
        let limits = ConnectionCounts::new(100, LimitsByAddress::parse(100, &[]).expect("valid"));
        let mut quotas = Quotas::default();
        let entity = QuotaEntity {
            ip: Some(QuotaName::Default),
            ..QuotaEntity::default()
        };
        quotas.set(&entity, QuotaKey::ConnectionCreationRate, Some(10));
        let mut admitted = 0;
        for ms in (0..10_000).step_by(5) {
            let connection = limits.admit(IpAddr::from([10, 0, 0, 1]))?;
            let now = Duration::from_secs(100) + Duration::from_millis(ms);
            admitted += u32::from(connection.excess(&quotas, now).is_none());
        }
        assert!((100..=112).contains(&admitted), "{admitted} in 10 s");
        Ok(())
    }

    #[test]
    fn exceptions_are_addresses_with_numbers() {
        let limits = LimitsByAddress::parse(5, &["::1:7".into(), "10.0.0.1:8".into()]).expect("valid");
        let of = |address: &str| limits.of(address.parse().expect("an address"));
        assert_eq!([of("::1"), of("10.0.0.1"), of("10.0.0.2")], [7, 8, 5]);
        for wrong in ["10.0.0.1", "host:5", "10.0.0.1:x"] {
            assert!(LimitsByAddress::parse(5, &[wrong.into()]).is_err(), "{wrong}");
        }
    }
}
