//! Rate limits and connection limits, per account and per IP address.

use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use runi_model::lock;
use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

/// The connection limit per IP address.
const CONNECTIONS: u32 = 1000;
/// The limit on concurrent uploads, each of which is buffered in memory.
const UPLOADS: usize = 4;
/// The rate limit per address for unauthenticated requests, per second.
const ANONYMOUS_RATE: NonZeroU32 = NonZeroU32::new(100).unwrap();
/// The burst allowance, in seconds of the sustained rate.
const BURST: u32 = 10;
/// The number of tracked callers above which idle ones are evicted.
const CALLERS: usize = 10_000;

pub(crate) struct RequestLimits {
    connections: Mutex<HashMap<IpAddr, u32>>,
    accounts: DefaultKeyedRateLimiter<String>,
    addresses: DefaultKeyedRateLimiter<IpAddr>,
    uploads: Arc<Semaphore>,
    /// One upload per account, so that no account can take every slot.
    uploads_of: Mutex<HashMap<String, Arc<Semaphore>>>,
}

/// Counts toward the connection limit until it is dropped.
pub(crate) struct ConnectionPermit {
    limits: Arc<RequestLimits>,
    network: IpAddr,
}

/// IPv6 clients are grouped by their /64 prefix.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

fn limiter<K: Hash + Eq + Clone>(calls: NonZeroU32) -> DefaultKeyedRateLimiter<K> {
    RateLimiter::keyed(
        Quota::per_second(calls)
            .allow_burst(calls.saturating_mul(NonZeroU32::MIN.saturating_add(BURST - 1))),
    )
}

fn check<K: Hash + Eq + Clone>(
    limiter: &DefaultKeyedRateLimiter<K>,
    key: &K,
    who: &str,
) -> Result<(), Status> {
    if limiter.len() > CALLERS {
        limiter.retain_recent();
    }
    limiter.check_key(key).map_err(|_| {
        Status::resource_exhausted(format!(
            "too many requests from {who}; try again in a second"
        ))
    })
}

impl RequestLimits {
    /// `calls` is the rate limit per account, in requests per second.
    pub(crate) fn new(calls: NonZeroU32) -> Arc<Self> {
        Arc::new(Self {
            connections: Mutex::default(),
            accounts: limiter(calls),
            addresses: limiter(ANONYMOUS_RATE),
            uploads: Arc::new(Semaphore::new(UPLOADS)),
            uploads_of: Mutex::default(),
        })
    }

    /// Admits a connection. `None` if the address has too many.
    pub(crate) fn connect(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let network = network(address);
        let mut connections = lock(&self.connections);
        let count = connections.entry(network).or_default();
        if *count >= CONNECTIONS {
            return None;
        }
        *count += 1;
        Some(ConnectionPermit {
            limits: Arc::clone(self),
            network,
        })
    }

    /// Applies the per-account rate limit.
    pub(crate) fn check_account(&self, name: &str) -> Result<(), Status> {
        check(&self.accounts, &name.to_owned(), &format!("`{name}`"))
    }

    /// Applies the per-address rate limit for unauthenticated requests.
    pub(crate) fn check_address(&self, address: IpAddr) -> Result<(), Status> {
        check(&self.addresses, &network(address), "this address")
    }

    /// Waits for an upload slot.
    pub(crate) async fn upload(
        &self,
        account: &str,
    ) -> Option<(OwnedSemaphorePermit, OwnedSemaphorePermit)> {
        let own = Arc::clone(
            lock(&self.uploads_of)
                .entry(account.to_owned())
                .or_insert_with(|| Arc::new(Semaphore::new(1))),
        );
        Some((
            own.acquire_owned().await.ok()?,
            Arc::clone(&self.uploads).acquire_owned().await.ok()?,
        ))
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut connections = lock(&self.limits.connections);
        match connections.get_mut(&self.network) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(connections.remove(&self.network)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_apply_per_caller() {
        let limits = RequestLimits::new(NonZeroU32::MIN);
        let rejected = (0..20)
            .filter(|_| limits.check_account("ada").is_err())
            .count();
        assert!((9..=10).contains(&rejected), "{rejected}");
        assert!(limits.check_account("bob").is_ok());

        let all: Vec<_> = (0..=CONNECTIONS)
            .map_while(|_| limits.connect([10, 0, 0, 1].into()))
            .collect();
        assert_eq!(all.len(), CONNECTIONS as usize);
        assert!(limits.connect([10, 0, 0, 2].into()).is_some());
        drop(all);
        assert!(limits.connect([10, 0, 0, 1].into()).is_some());
        assert_eq!(lock(&limits.connections).len(), 0);
    }

    #[test]
    fn addresses_of_one_network_count_together() {
        let same = |first: &str, second: &str| {
            network(first.parse().unwrap()) == network(second.parse().unwrap())
        };
        assert!(same("2001:db8::1", "2001:db8::ffff:2") && same("10.0.0.1", "::ffff:10.0.0.1"));
        assert!(!same("2001:db8::1", "2001:db8:0:1::1") && !same("10.0.0.1", "10.0.0.2"));
    }

    #[tokio::test]
    async fn uploads_of_an_account_are_serialized() {
        let limits = RequestLimits::new(NonZeroU32::MIN);
        let first = limits.upload("ada").await.unwrap();
        assert!(
            tokio::time::timeout(std::time::Duration::from_millis(20), limits.upload("ada"))
                .await
                .is_err()
        );
        assert!(limits.upload("bob").await.is_some());
        drop(first);
        assert!(limits.upload("ada").await.is_some());
    }
}
