//! Connects these databases to the shared [two-phase commit](crate::common::transaction).

use super::load::{Load, Table};
use super::session::{Access, Session};
use super::site::Address;
use super::{Shared, read};
use crate::common::transaction::{TransactionDriver, TransactionKey};
use runi_io::StorageError;
use runi_io::sink::Ending;

impl TransactionDriver for Shared {
    type Change = Load;
    type Connection = Box<dyn Session>;

    fn id(load: &Load) -> String {
        load.id.clone()
    }

    fn table(load: &Load) -> &str {
        &load.location.path
    }

    fn key(&self, load: &Load) -> Result<TransactionKey, StorageError> {
        let site = self.writable(&Address::of(&load.location)?)?;
        Ok(TransactionKey {
            database: site.key,
            run: load.run.clone(),
        })
    }

    fn begin(&self, load: &Load) -> Result<Self::Connection, StorageError> {
        let site = self.writable(&Address::of(&load.location)?)?;
        self.connect(&site, Access::Write)
    }

    fn replay(&self, session: &mut Self::Connection, load: &Load) -> Result<Ending, StorageError> {
        let address = Address::of(&load.location)?;
        Table::hold(&mut **session, &address)
            .and_then(|mut table| load.repeat(&mut table, &self.root))
            .map_err(address.failed("write"))
    }

    fn commit(mut session: Self::Connection, load: &Load) -> Result<(), StorageError> {
        let address = Address::of(&load.location)?;
        session.commit().map_err(address.failed("write"))
    }

    fn invalidate(&self, load: &Load) {
        if let Ok(address) = Address::of(&load.location)
            && let Ok(site) = self.writable(&address)
        {
            read::forget(self, &site, &address);
        }
    }
}
