//! Idempotency keys, which make a retried request take effect only once.
//!
//! The outcome of a request is stored by the transaction that makes its change, and is remembered
//! for about a day after the last retry.

use super::table::{Key, Table};
use super::{Barn, BarnError, Transaction};
use crate::util::DAY;
use serde::{Deserialize, Serialize};
use std::time::SystemTime;
use tonic::Status;

/// The name of the header.
pub(crate) const IDEMPOTENCY_KEY: &str = "idempotency-key";

const REQUESTS: Table<str, IdempotencyRecord> = Table::new("requests/");

/// Identifies a request across retries.
pub(crate) struct IdempotencyKey {
    key: Key<IdempotencyRecord>,
    /// The hash of the request.
    content: String,
}

#[derive(Serialize, Deserialize)]
struct IdempotencyRecord {
    lease: String,
    content: String,
    #[serde(flatten)]
    outcome: RequestOutcome,
}

/// What a request has created.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RequestOutcome {
    /// The IDs of the runs that it has started.
    pub runs: Vec<String>,
    /// The encoded response of any other request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    response: Vec<u8>,
}

impl RequestOutcome {
    pub(crate) fn started(runs: Vec<String>) -> Self {
        let response = Vec::new();
        Self { runs, response }
    }

    pub(crate) fn responded(response: &impl prost::Message) -> Self {
        Self {
            runs: Vec::new(),
            response: response.encode_to_vec(),
        }
    }

    pub(crate) fn response<T: prost::Message + Default>(&self) -> Result<T, Status> {
        T::decode(self.response.as_slice()).map_err(|error| Status::internal(error.to_string()))
    }
}

impl IdempotencyKey {
    /// `id` must be unique to the caller and the header's value, and `content` is a hash of the request.
    pub(crate) fn new(id: &str, content: String) -> Self {
        let key = REQUESTS.key(id);
        Self { key, content }
    }

    /// The outcome of an earlier attempt, as far as this replica knows. Fails if the key was used
    /// for another request.
    pub(crate) async fn earlier_outcome(
        &self,
        barn: &Barn,
    ) -> Result<Option<RequestOutcome>, Status> {
        let Some((known, _)) = self.key.get(barn)? else {
            return Ok(None);
        };
        if known.content != self.content {
            return Err(Status::invalid_argument(format!(
                "this `{IDEMPOTENCY_KEY}` was already used for a different request; choose a new one"
            )));
        }

        // Renew at most hourly, so that retries rarely write. A failed renewal does not affect the
        // response.
        let now = SystemTime::now();
        let lease = self.key.leased_row(barn)?;
        if lease.is_some_and(|(_, until)| until < now + DAY - DAY / 24) {
            let renewal = Transaction::default().renew(&known.lease, now, DAY);
            if let Err(error) = barn.commit(renewal).await {
                tracing::debug!(%error, "cannot renew the lease of an idempotency key");
            }
        }
        Ok(Some(known.outcome))
    }

    /// Adds the outcome to a transaction, which then fails if another attempt has committed.
    pub(crate) fn record(
        &self,
        transaction: Transaction,
        outcome: RequestOutcome,
    ) -> Result<Transaction, BarnError> {
        let record = IdempotencyRecord {
            lease: uuid::Uuid::new_v4().to_string(),
            content: self.content.clone(),
            outcome,
        };

        let transaction = transaction.require(&self.key, 0);
        let transaction = transaction.try_put(&self.key, &record)?;
        Ok(transaction.grant(&record.lease, SystemTime::now() + DAY, [&self.key]))
    }
}
