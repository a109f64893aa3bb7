//! Finds the pod of an address.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use super::{Store, set};
use crate::entry::{Entry, RETENTION};
use crate::{Error, Index, Match, Pod, addresses};

/// Who has an address, among the pods that are not on the host's network.
enum Holder<'a> {
    Owner(&'a Entry),
    Several,
    /// The last pod that has released it recently.
    Former(&'a Entry),
    Nobody,
}

impl Store {
    pub(crate) fn by_ip(&self, ip: IpAddr, now: Instant) -> Option<Match> {
        self.require(Index::Ip)?;
        match self.holder(ip.to_canonical(), now) {
            Holder::Owner(owner) => Some(owner.to_match()),
            Holder::Former(former) => Some(Match { is_address_released: true, ..former.to_match() }),
            Holder::Several | Holder::Nobody => None,
        }
    }

    pub(crate) fn owner_of_ip(&self, ip: IpAddr, now: Instant) -> Result<Arc<Pod>, Error> {
        if !self.hidden.of_owner.is_empty() {
            return Err(Error::HiddenFields { index: Index::Ip, fields: self.hidden.of_owner.clone() });
        }
        let ip = ip.to_canonical();
        if self.host_addresses.contains_key(&ip) {
            return Err(Error::AddressShared);
        }
        match self.holder(ip, now) {
            Holder::Owner(owner) => Ok(owner.pod.clone()),
            Holder::Several => Err(Error::AddressShared),
            Holder::Former(_) => Err(Error::AddressReleased),
            Holder::Nobody => Err(Error::NoOwner),
        }
    }

    /// Only counts the pods on the host's network, because an address does not identify them.
    pub(super) fn set_addresses_indexed(&mut self, entry: &Arc<Entry>, is_present: bool) {
        for ip in addresses::shown(&entry.pod) {
            if !addresses::is_on_host(&entry.pod) {
                set(&mut self.addresses, ip, entry, is_present);
                continue;
            }
            match (self.host_addresses.entry(ip).or_default(), is_present) {
                (pods, true) => *pods += 1,
                (pods @ 2.., false) => *pods -= 1,
                (_, false) => {
                    self.host_addresses.remove(&ip);
                }
            }
        }
    }

    fn holder(&self, ip: IpAddr, now: Instant) -> Holder<'_> {
        let entries = || self.find(&self.addresses, &ip, now);
        let owners = || entries().filter(|entry| entry.released_for(now).is_none());
        if let Some(owner) = owners().max_by_key(|entry| entry.rank()) {
            let is_alone = owners().filter(|entry| entry.rank() == owner.rank()).count() == 1;
            return if is_alone { Holder::Owner(owner) } else { Holder::Several };
        }
        match entries().rev().min_by_key(|entry| entry.released_for(now)) {
            Some(last) if last.released_for(now) <= Some(RETENTION) => Holder::Former(last),
            _ => Holder::Nobody,
        }
    }
}
