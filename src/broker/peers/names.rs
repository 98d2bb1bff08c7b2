//! Lookups of other nodes' host names, which can take longer than any caller waits.
//!
//! A name has one lookup at a time, on a thread of its own, which all shards share. The last addresses that
//! were found are kept, so they serve while lookups are late or fail.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use crate::host::cpus;

/// Beyond so many names, the results of all finished lookups are forgotten.
const NAMES_MAX: usize = 4_096;

/// The names of this process.
pub(super) static NAMES: Names = Names::new(|host| Ok((host, 0).to_socket_addrs()?.collect()));

/// A host's addresses without their port, or why it has none.
pub(super) type Found = Result<Vec<SocketAddr>, String>;

/// The latest lookup of a name.
#[derive(Clone)]
pub(super) struct Lookup {
    /// The addresses of the last earlier lookup that has succeeded, or else the error of the lookup before this one.
    pub(super) previous: Option<Found>,
    found: Arc<OnceLock<Found>>,
    /// The lookup's thread drops the sender once `found` is set.
    running: flume::Receiver<Infallible>,
}

impl Lookup {
    pub(super) async fn result(&self) -> Found {
        let Err(_) = self.running.recv_async().await;
        self.found.get().expect("the thread has ended").clone()
    }

    /// The result, or the earlier addresses in place of an error.
    pub(super) async fn result_or_previous(&self) -> Found {
        self.or_previous(self.result().await)
    }

    fn or_previous(&self, found: Found) -> Found {
        match (found, &self.previous) {
            (Err(_), Some(Ok(addresses))) => Ok(addresses.clone()),
            (found, _) => found,
        }
    }
}

pub(super) struct Names {
    resolver: fn(&str) -> io::Result<Vec<SocketAddr>>,
    latest: Mutex<BTreeMap<String, Lookup>>,
}

impl Names {
    const fn new(resolver: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Self {
        Self {
            resolver,
            latest: Mutex::new(BTreeMap::new()),
        }
    }

    /// Joins the running lookup of a name, or begins one. Fails if the host allows no further thread.
    pub(super) fn look_up(&self, host: &str) -> io::Result<Lookup> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = match latest.get(host) {
            Some(lookup) if lookup.found.get().is_none() => return Ok(lookup.clone()),
            finished => finished.and_then(|lookup| Some(lookup.or_previous(lookup.found.get()?.clone()))),
        };
        let (sender, running) = flume::bounded(0);
        let lookup = Lookup {
            previous,
            found: Arc::default(),
            running,
        };
        let found = Arc::clone(&lookup.found);
        let resolver = self.resolver;
        let name = host.to_owned();
        std::thread::Builder::new().name("resolver".into()).spawn(move || {
            cpus::leave_shard();
            found.get_or_init(|| resolver(&name).map_err(|error| error.to_string()));
            drop(sender);
        })?;
        if latest.len() >= NAMES_MAX {
            latest.retain(|_, lookup| lookup.found.get().is_none());
        }
        latest.insert(host.to_owned(), lookup.clone());
        Ok(lookup)
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;

    use super::*;

    #[test]
    fn callers_share_a_running_lookup_and_the_next_one_knows_its_result() {
        static LOOKUPS: Mutex<u8> = Mutex::new(0);
        let names = Names::new(|_| {
            let mut count = LOOKUPS.lock().expect("no panic");
            *count += 1;
            Ok(vec![([127, 0, 0, *count], 0).into()])
        });
        let of_lookup = |number| Ok(vec![([127, 0, 0, number], 0).into()]);
        let hanging = LOOKUPS.lock();
        let shared = [(); 3].map(|()| names.look_up("node").expect("a thread"));
        drop(hanging);
        for lookup in shared {
            assert_eq!(lookup.previous, None);
            assert_eq!(block_on(lookup.result()), of_lookup(1));
        }
        let next = names.look_up("node").expect("a thread");
        assert_eq!(next.previous, Some(of_lookup(1)));
        assert_eq!(block_on(next.result()), of_lookup(2));
    }

    #[test]
    fn failed_lookups_keep_the_last_good_addresses() {
        static IS_UP: Mutex<bool> = Mutex::new(false);
        let names = Names::new(|_| match *IS_UP.lock().expect("no panic") {
            true => Ok(vec![([127, 0, 0, 1], 0).into()]),
            false => Err(io::Error::other("SERVFAIL")),
        });
        let good: Found = Ok(vec![([127, 0, 0, 1], 0).into()]);
        let failed: Found = Err("SERVFAIL".into());
        for (is_up, fresh, dialed) in [
            (false, &failed, &failed),
            (true, &good, &good),
            (false, &failed, &good),
            (false, &failed, &good),
        ] {
            *IS_UP.lock().expect("no panic") = is_up;
            let lookup = names.look_up("node").expect("a thread");
            assert_eq!(&block_on(lookup.result()), fresh);
            assert_eq!(&block_on(lookup.result_or_previous()), dialed);
        }
    }
}
