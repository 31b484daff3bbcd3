//! The side of the run: holds an executor on another agent, and passes the connections of the run on to it.

use super::sockets::{Listener, listen};
use super::{ExecutorId, Hello, Link, Sign, beat, bridge, in_time, receive, send};
use crate::agent::Agent;
use crate::run::socket_path;
use crate::steps::{Loss, executor_label};
use runi_api::v1::{Executor, Peer, Resources, Run, SliceUsage};
use runi_telemetry::Cause;
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

/// An executor on another agent. For the run, it is a socket like that of any step.
pub(crate) struct Remote {
    pub step: String,
    pub limits: Resources,
    pub socket: PathBuf,
    loss: Arc<OnceLock<Loss>>,
    /// The executor ends when this is dropped.
    needed: oneshot::Sender<()>,
    holding: JoinHandle<Option<SliceUsage>>,
}

struct Holder {
    agent: Arc<Agent>,
    peer: Peer,
    executor: ExecutorId,
}

impl Remote {
    /// The run can connect at once. Its connections wait until the executor is there.
    pub(crate) fn start(
        agent: &Arc<Agent>,
        run: &Run,
        number: u32,
        executor: &Executor,
        peer: &Peer,
    ) -> Result<Self, String> {
        let socket = socket_path(agent, run, &executor_label(number));
        let listener = listen(&socket)
            .map_err(|error| format!("cannot create `{}`: {error}", socket.display()))?;
        let id = ExecutorId {
            run: run.id.clone(),
            attempt: run.attempt,
            number,
        };
        let holder = Arc::new(Holder {
            agent: Arc::clone(agent),
            peer: peer.clone(),
            executor: id,
        });
        let ((needed, not_needed), loss) = (oneshot::channel(), Arc::new(OnceLock::new()));
        let (
            Executor {
                step, agent: host, ..
            },
            found,
        ) = (executor.clone(), Arc::clone(&loss));
        let holding = tokio::spawn(async move {
            let mut used = None;
            let held = holder.hold(listener, not_needed, &mut used).await;
            let used = used.map(|used| SliceUsage {
                step: step.clone(),
                ..used
            });
            let (reason, cause) = match held {
                Ok(None) => return used,
                Ok(Some(why)) => (
                    format!("an executor of its step `{step}` has failed on `{host}`: {why}"),
                    Cause::Error,
                ),
                Err(error) => {
                    let is_closed = error.kind() == io::ErrorKind::UnexpectedEof;
                    let why = if is_closed {
                        "the connection is closed".to_owned()
                    } else {
                        error.to_string()
                    };
                    let address = &holder.peer.address;
                    (
                        format!(
                            "the agent `{host}` with an executor of its step `{step}` is lost ({address}: {why})"
                        ),
                        Cause::Lost,
                    )
                }
            };
            let _ = found.set(Loss {
                reason,
                cause,
                agent: Some(host),
            });
            used
        });
        Ok(Self {
            step: executor.step.clone(),
            limits: executor.limits.unwrap_or_default(),
            socket,
            loss,
            needed,
            holding,
        })
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.loss.get().cloned()
    }

    /// Ends the executor at once. The result waits until its agent has removed it, or is lost, and says what it has used.
    pub(crate) fn stop(self) -> impl Future<Output = Option<SliceUsage>> {
        let Self {
            socket,
            needed,
            holding,
            ..
        } = self;
        drop(needed);
        async move {
            let used = holding.await.ok().flatten();
            let _ = std::fs::remove_file(socket);
            used
        }
    }
}

impl Holder {
    /// Returns why the executor has failed, if it has. An error says why its agent is lost. All connections of the run end with it.
    async fn hold(
        self: &Arc<Self>,
        listener: Listener,
        mut not_needed: oneshot::Receiver<()>,
        used: &mut Option<SliceUsage>,
    ) -> io::Result<Option<String>> {
        let hello = Hello::Hold {
            executor: self.executor.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let starting = async {
            let mut link = self.call(&hello).await?;
            let first: Sign = receive(&mut link).await?;
            Ok::<_, io::Error>((link, first))
        };
        let (link, first) = tokio::select! {
            started = starting => started?,
            _ = &mut not_needed => return Ok(None),
        };
        if let Sign::Failed(why) = first {
            return Ok(Some(why));
        }
        let (mut from, mut to) = tokio::io::split(link);
        let mut reading = pin!(failure(&mut from, used));
        // The other agent may have said why before it has closed the connection, so only reading decides.
        let beating = async {
            beat(&mut to).await;
            std::future::pending().await
        };
        tokio::select! {
            why = &mut reading => return why.map(Some),
            error = self.pass_on(&listener) => return Err(error),
            () = beating => {}
            _ = not_needed => {}
        }
        let _ = in_time(async {
            to.shutdown().await?;
            reading.await
        })
        .await;
        Ok(None)
    }

    /// Ends only if a connection cannot be opened.
    async fn pass_on(self: &Arc<Self>, listener: &Listener) -> io::Error {
        let mut bridges = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let (from_run, holder) = match accepted {
                        Ok((from_run, _)) => (from_run, Arc::clone(self)),
                        Err(error) => return error,
                    };
                    bridges.spawn(async move {
                        bridge(from_run, holder.call(&Hello::Rows { executor: holder.executor.clone() }).await?).await;
                        Ok(())
                    });
                }
                Some(ended) = bridges.join_next() => {
                    if let Ok(Err(error)) = ended {
                        return error;
                    }
                }
            }
        }
    }

    async fn call(&self, hello: &Hello) -> io::Result<Box<dyn Link>> {
        let mut link = in_time(self.agent.members.call_agent(&self.peer)).await?;
        send(&mut link, hello).await?;
        Ok(link)
    }
}

/// Reads until the executor has failed, or the connection ends.
async fn failure(
    link: &mut (impl AsyncRead + Unpin),
    used: &mut Option<SliceUsage>,
) -> io::Result<String> {
    loop {
        match receive(link).await? {
            Sign::Alive => {}
            Sign::Used {
                cpu_ms,
                throttled_ms,
                peak_memory,
            } => {
                *used = Some(SliceUsage {
                    step: String::new(),
                    cpu_ms,
                    throttled_ms,
                    peak_memory,
                })
            }
            Sign::Failed(why) => return Ok(why),
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::agent::{Connections, Options};
    use crate::executors::sockets::connect;
    use runi_api::v1::Certificate;
    use runi_model::lock;
    use std::collections::BTreeMap;
    use std::sync::Mutex;
    use tempfile::TempDir;
    use tokio::io::{AsyncReadExt, DuplexStream};

    /// The connections that can still be opened.
    struct Network(Mutex<std::vec::IntoIter<DuplexStream>>);

    #[tonic::async_trait]
    impl Connections for Network {
        fn connect(&self, _: &str) -> Result<tonic::transport::Channel, String> {
            unreachable!()
        }

        fn remember(&self, _: &[String]) {}

        fn renew(&self, _: &Certificate) -> bool {
            false
        }

        async fn call_agent(&self, _: &Peer) -> io::Result<Box<dyn Link>> {
            Ok(Box::new(
                lock(&self.0)
                    .next()
                    .ok_or_else(|| io::Error::other("no route"))?,
            ))
        }

        async fn accept_agent(
            &self,
            _: tokio::net::TcpStream,
        ) -> io::Result<(Box<dyn Link>, String)> {
            unreachable!()
        }
    }

    /// Also returns the other ends of the first `N` connections. The first one holds the executor.
    fn start<const N: usize>() -> (Remote, [DuplexStream; N], TempDir) {
        let (directory, mut near) = (tempfile::tempdir().unwrap(), Vec::new());
        let far = std::array::from_fn(|_| {
            let (one, other) = tokio::io::duplex(4096);
            near.push(one);
            other
        });
        let options = Options {
            name: "one".to_owned(),
            program: PathBuf::new(),
            directory: directory.path().to_owned(),
            data: Vec::new(),
            labels: BTreeMap::new(),
            taints: Vec::new(),
            capacity: Resources::default(),
            engine: || unreachable!(),
        };
        let agent = Agent::new(
            options,
            Box::new(Network(Mutex::new(near.into_iter()))),
            &[],
        )
        .unwrap();
        let executor = Executor {
            step: "Pairs".to_owned(),
            limits: None,
            agent: "two".to_owned(),
        };
        let peer = Peer {
            address: "two:7412".to_owned(),
            serial: String::new(),
        };
        (
            Remote::start(&agent, &Run::default(), 0, &executor, &peer).unwrap(),
            far,
            directory,
        )
    }

    async fn accept(link: &mut DuplexStream) {
        assert!(matches!(receive(link).await.unwrap(), Hello::Hold { .. }));
        send(link, &Sign::Alive).await.unwrap();
    }

    /// The cause and the agent decide that the run starts again, and where.
    async fn assert_lost(remote: &mut Remote, why: &str) {
        (&mut remote.holding).await.unwrap();
        let Loss {
            reason,
            cause,
            agent,
        } = remote.loss().unwrap();
        assert_eq!(
            reason,
            format!(
                "the agent `two` with an executor of its step `Pairs` is lost (two:7412: {why})"
            )
        );
        assert_eq!((cause, agent.as_deref()), (Cause::Lost, Some("two")));
    }

    #[tokio::test]
    async fn an_agent_that_cannot_be_reached_is_lost() {
        let (mut remote, [], _directory) = start();
        assert_lost(&mut remote, "no route").await;

        // It has the executor, but takes no connection for rows.
        let (mut remote, [mut holding], _directory) = start();
        accept(&mut holding).await;
        let _of_run = connect(&remote.socket).await.unwrap();
        assert_lost(&mut remote, "no route").await;
    }

    #[tokio::test]
    async fn a_connection_can_break_after_any_byte() {
        let mut signs = Vec::new();
        send(&mut signs, &Sign::Alive).await.unwrap();
        send(&mut signs, &Sign::Alive).await.unwrap();
        for length in 0..=signs.len() {
            let (mut remote, [mut holding], _directory) = start();
            receive::<Hello>(&mut holding).await.unwrap();
            holding.write_all(&signs[..length]).await.unwrap();
            drop(holding);
            assert_lost(&mut remote, "the connection is closed").await;
        }
    }

    #[tokio::test]
    async fn a_run_does_not_wait_for_the_rows_of_a_lost_agent() {
        let (mut remote, [mut holding, mut rows], _directory) = start();
        accept(&mut holding).await;
        let mut of_run = connect(&remote.socket).await.unwrap();
        assert!(matches!(
            receive(&mut rows).await.unwrap(),
            Hello::Rows { .. }
        ));
        rows.write_u8(7).await.unwrap();
        assert_eq!(of_run.read_u8().await.unwrap(), 7);
        drop(holding);
        assert_lost(&mut remote, "the connection is closed").await;
        // `rows` is still open, as after a cut in the network.
        assert_eq!(in_time(of_run.read(&mut [0])).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn the_last_messages_count_although_the_connection_is_closed() {
        let (mut remote, [mut holding], _directory) = start();
        accept(&mut holding).await;
        send(
            &mut holding,
            &Sign::Used {
                cpu_ms: 1,
                throttled_ms: 2,
                peak_memory: 3,
            },
        )
        .await
        .unwrap();
        send(&mut holding, &Sign::Failed("it was killed".to_owned()))
            .await
            .unwrap();
        drop(holding);
        let used = (&mut remote.holding).await.unwrap();
        assert_eq!(
            used,
            Some(SliceUsage {
                step: "Pairs".to_owned(),
                cpu_ms: 1,
                throttled_ms: 2,
                peak_memory: 3
            })
        );
        let Loss { reason, cause, .. } = remote.loss().unwrap();
        assert_eq!(
            (reason.as_str(), cause),
            (
                "an executor of its step `Pairs` has failed on `two`: it was killed",
                Cause::Error
            )
        );
    }
}
