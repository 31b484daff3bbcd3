//! How this machine leaves its cluster. It asks with its own certificate, so nobody needs an account there.

use crate::barn::BarnError;
use crate::identity::{Authority, Identity};
use crate::machines::{self, ANSWER, Machine};
use runi_api::v1::LeaveRequest;
use runi_api::v1::agents_client::AgentsClient;
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};
use tonic::{Code, Status};

/// The file that says that somebody has told this machine to leave. Without it, an empty directory would found a cluster at the next start.
const MARK: &str = "leaving";
/// The file that each process locks while it uses the directory.
const LOCK: &str = "lock";
/// How long the cluster may give no answer.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(250);

/// Whether somebody has told this machine to leave since it has joined.
#[must_use]
pub fn is_leaving(directory: &Path) -> bool {
    directory.join(MARK).exists()
}

fn lock_file(directory: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(directory.join(LOCK))
}

/// Keeps [`leave`] from removing the files in a directory, as long as the result exists.
///
/// # Errors
/// When the directory cannot be used.
pub fn occupy(directory: &Path) -> io::Result<File> {
    let file = lock_file(directory)?;
    file.lock_shared()?;
    Ok(file)
}

/// Lets the runs of this machine end, removes it from the cluster, and then removes its keys and its copy of the state. Returns its name.
/// `waiting` gets the number of its runs whenever this changes.
///
/// # Errors
/// When the cluster does not answer or needs this member, or when the directory cannot be used.
pub async fn leave(directory: &Path, waiting: impl FnMut(u64)) -> Result<String, BarnError> {
    let outside = || {
        BarnError::Refused(format!(
            "`{}` belongs to no cluster; `--state` names another directory",
            directory.display()
        ))
    };
    let machine = Machine::read(directory)?.ok_or_else(outside)?;
    let identity = match machine.member {
        Some(_) => {
            Authority::open(directory, false)?.issue(&machine.name, &machine.serial, true, &[])?
        }
        None => machines::agent_identity(directory, &machine)?,
    };
    File::create(directory.join(MARK))?.sync_all()?;
    ask(&identity, directory, waiting).await?;
    // The process of this machine ends as soon as the cluster refuses it.
    let lock = lock_file(directory)?;
    tokio::task::block_in_place(|| lock.lock())?;
    forget(directory)?;
    Ok(machine.name)
}

/// Asks the members in turn, until the machine is removed.
async fn ask(
    identity: &Identity,
    directory: &Path,
    mut waiting: impl FnMut(u64),
) -> Result<(), BarnError> {
    let (mut answered, mut told, mut failures) = (Instant::now(), 0, 0);
    loop {
        // The members may change while the runs go on.
        let addresses = Machine::read(directory)?
            .map(|machine| machine.addresses)
            .unwrap_or_default();
        let answer = match addresses.get(failures % addresses.len().max(1)) {
            Some(address) => call(identity, address).await,
            None => Err(Status::unavailable("this machine knows no members")),
        };
        match answer {
            Ok(0) => return Ok(()),
            Ok(runs) => {
                answered = Instant::now();
                if std::mem::replace(&mut told, runs) != runs {
                    waiting(runs);
                }
            }
            // It is removed already. Only the leader says this.
            Err(status) if status.code() == Code::PermissionDenied => return Ok(()),
            Err(status) if status.code() == Code::FailedPrecondition => {
                std::fs::remove_file(directory.join(MARK))?;
                return Err(BarnError::Refused(format!(
                    "cannot leave the cluster: {}",
                    status.message()
                )));
            }
            Err(status) if answered.elapsed() > PATIENCE => {
                let next = "try again when `runi cluster status` shows that it works";
                return Err(BarnError::Refused(format!(
                    "cannot leave the cluster: {}; {next}",
                    status.message()
                )));
            }
            Err(_) => failures += 1,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn call(identity: &Identity, address: &str) -> Result<u64, Status> {
    let mut client = AgentsClient::new(identity.channel(address).map_err(Status::unavailable)?);
    let answer = tokio::time::timeout(ANSWER, client.leave(LeaveRequest {})).await;
    Ok(answer
        .map_err(|_| Status::unavailable(format!("`{address}` does not answer")))??
        .into_inner()
        .runs)
}

/// Removes all that a machine has got from its cluster. Other files in the directory are not ours.
fn forget(directory: &Path) -> io::Result<()> {
    // The file of the machine is the first. Without it, the rest is never used again.
    for name in [
        machines::FILE,
        machines::AGENT_FILE,
        "authority.key",
        "authority.pem",
        crate::vault::FILE,
        crate::STATE,
    ] {
        let path = directory.join(name);
        match if path.is_dir() {
            std::fs::remove_dir_all(path)
        } else {
            std::fs::remove_file(path)
        } {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Prepares the directory of a machine that has left, after another cluster has accepted it.
pub(crate) fn begin_anew(directory: &Path) -> io::Result<()> {
    if is_leaving(directory) {
        // It may have been stopped while it removed its files.
        forget(directory)?;
        std::fs::remove_file(directory.join(MARK))?;
    }
    Ok(())
}
