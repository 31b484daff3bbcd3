//! Clients that count up and read the versions of secrets at each server, and the check of what
//! they have seen.

use super::eventually;
use crate::cluster::caller::Caller;
use crate::cluster::caller::Session;
use runi_api::v1::{ListSecretsRequest, SetSecretRequest};
use runi_api::{Client, connect};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use todc_utils::linearizability::WGLChecker;
use todc_utils::{Action, History, Specification};
use tokio::runtime::Runtime;
use tonic::{Code, Status};

/// Between two calls of a client.
const PAUSE: Duration = Duration::from_millis(100);
/// After this time without an answer, a client makes its next call. It still records a later
/// answer.
const NEXT: Duration = Duration::from_millis(400);
/// After this time, a client gives a call up.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The time that the checker needs doubles with each call that has no answer. So the clients go on
/// with another secret after this number.
const MAX_OPEN: usize = 8;
/// The same for all calls of a secret.
const MAX_CALLS: usize = 200;

/// A call, and what the cluster has answered.
#[derive(Debug, Clone)]
enum Call {
    /// Stores a secret, and returns its version. `None` means that the client got no answer. The
    /// cluster may have stored the secret or not.
    Store(Option<u32>),
    /// Returns the version. Zero if there is none.
    Read(u32),
}

/// A secret whose versions count up.
struct Secret;

impl Specification for Secret {
    type State = u32;
    type Operation = Call;

    fn init() -> u32 {
        0
    }

    fn apply(call: &Call, version: &u32) -> (bool, u32) {
        match call {
            Call::Store(Some(stored)) if *stored != version + 1 => (false, *version),
            Call::Store(_) => (true, version + 1),
            Call::Read(read) => (read == version, *version),
        }
    }
}

/// The calls of one secret, and their answers, in the order of time. For the checker, each call is
/// a process of its own.
#[derive(Default)]
struct Calls {
    actions: Vec<(usize, Action<Call>)>,
    count: usize,
    /// Those without an answer.
    open: BTreeSet<usize>,
}

impl Calls {
    fn begin(&mut self, call: Call) -> usize {
        self.count += 1;
        self.open.insert(self.count);
        self.actions.push((self.count, Action::Call(call)));
        self.count
    }

    fn answer(&mut self, number: usize, answer: Call) {
        self.open.remove(&number);
        self.actions.push((number, Action::Response(answer)));
    }

    /// Removes a call that has changed nothing, and says nothing.
    fn forget(&mut self, number: usize) {
        self.open.remove(&number);
        self.actions.retain(|(other, _)| *other != number);
    }

    /// `last` is the version after all calls.
    fn is_linearizable(&mut self, last: u32) -> bool {
        let read = self.begin(Call::Read(0));
        self.answer(read, Call::Read(last));
        for number in self.open.clone() {
            // A change without an answer can take effect at any later time.
            match self.actions.iter().find(|(other, _)| *other == number) {
                Some((_, Action::Call(Call::Store(_)))) => self.answer(number, Call::Store(None)),
                _ => self.forget(number),
            }
        }
        WGLChecker::<Secret>::is_linearizable(History::from_actions(self.actions.clone()))
    }
}

#[derive(Default)]
struct Seen {
    /// The clients use the last one.
    secrets: Vec<Calls>,
    /// How many calls have begun.
    begun: usize,
    /// For each acknowledged write, how many calls had begun with it.
    writes: Vec<usize>,
}

/// Each secret has a herd of its own, so that a read returns only this one.
fn herd(secret: usize) -> String {
    format!("counter-{secret}")
}

async fn call(mut client: Client, herd: String, kind: &Call) -> Result<Call, Status> {
    if let Call::Store(_) = kind {
        let request = SetSecretRequest {
            herd,
            name: "counter".to_owned(),
            value: vec![7].into(),
            ..SetSecretRequest::default()
        };
        return Ok(Call::Store(Some(
            client.set_secret(request).await?.into_inner().version,
        )));
    }
    let request = ListSecretsRequest {
        herd,
        ..ListSecretsRequest::default()
    };
    let secrets = client.list_secrets(request).await?.into_inner().secrets;
    Ok(Call::Read(
        secrets.first().map_or(0, |secret| secret.version),
    ))
}

/// Returns the status of the call.
async fn record(client: Client, kind: Call, seen: Arc<Mutex<Seen>>) -> Code {
    let (secret, number, begun) = {
        let mut seen = seen.lock().unwrap();
        if seen
            .secrets
            .last()
            .is_none_or(|calls| calls.open.len() >= MAX_OPEN || calls.count >= MAX_CALLS)
        {
            seen.secrets.push(Calls::default());
        }
        seen.begun += 1;
        let secret = seen.secrets.len() - 1;
        (secret, seen.secrets[secret].begin(kind.clone()), seen.begun)
    };
    let answer = tokio::time::timeout(TIMEOUT, call(client, herd(secret), &kind)).await;
    let mut seen = seen.lock().unwrap();
    let is_store = matches!(kind, Call::Store(_));
    // Nobody has got the call, or the cluster says that it has not made the change.
    let is_rejected = |error: &Status| {
        matches!(error.code(), Code::Aborted | Code::Unauthenticated)
            || ["tcp connect error", "E1301"]
                .iter()
                .any(|text| error.message().contains(text))
    };
    let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")));
    let code = answer.as_ref().map_or_else(Status::code, |_| Code::Ok);
    match answer {
        Ok(answer) => {
            seen.secrets[secret].answer(number, answer);
            seen.writes.extend(is_store.then_some(begun));
        }
        Err(error) if !is_store || is_rejected(&error) => seen.secrets[secret].forget(number),
        Err(_) => {}
    }
    code
}

/// A reader and a writer for each server.
pub(super) struct Clients {
    seen: Arc<Mutex<Seen>>,
    runtime: Runtime,
}

impl Clients {
    pub(super) fn start(session: &Session, addresses: &[String]) -> Self {
        let seen = Arc::<Mutex<Seen>>::default();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        for address in addresses {
            for kind in [Call::Store(None), Call::Read(0)] {
                let (mut session, seen) = (session.at(address), Arc::clone(&seen));
                runtime.spawn(async move {
                    let mut client = connect(&session.credentials).unwrap();
                    loop {
                        let call = record(client.clone(), kind.clone(), Arc::clone(&seen));
                        let code = tokio::time::timeout(NEXT, tokio::spawn(call)).await;
                        if matches!(code, Ok(Ok(Code::Unauthenticated))) {
                            session.refresh().await;
                            client = connect(&session.credentials).unwrap();
                        }
                        tokio::time::sleep(PAUSE).await;
                    }
                });
            }
        }
        Self { seen, runtime }
    }

    /// Waits until the cluster has acknowledged some writes that begin after now.
    pub(super) fn wait_for_writes(&self) {
        let now = self.seen.lock().unwrap().begun;
        let later = || {
            self.seen
                .lock()
                .unwrap()
                .writes
                .iter()
                .filter(|begun| **begun > now)
                .count()
        };
        eventually("writes", || (later() >= 5).then_some(()));
    }

    /// Asserts that all answers are those of a single node, and that no write is lost. Returns the
    /// number of versions of all secrets.
    pub(super) fn finish(self, caller: &Caller) -> usize {
        drop(self.runtime);
        let mut seen = self.seen.lock().unwrap();
        let stored = caller
            .call(async |client| client.list_secrets(ListSecretsRequest::default()).await)
            .secrets;
        for (secret, calls) in seen.secrets.iter_mut().enumerate() {
            let last = stored
                .iter()
                .find(|stored| stored.herd == herd(secret))
                .map_or(0, |stored| stored.version);
            assert!(
                calls.is_linearizable(last),
                "not linearizable: {:?}",
                calls.actions
            );
        }
        eprintln!(
            "linearizable: {} calls of {} secrets, with {} acknowledged writes",
            seen.begun,
            seen.secrets.len(),
            seen.writes.len()
        );
        stored.iter().map(|secret| secret.version as usize).sum()
    }
}
