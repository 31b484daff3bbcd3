//! Two members that both believe that they lead.

use super::{at, cron, deployment};
use crate::barn::Transaction;
use crate::barn::tests::{open, runtime};
use crate::cluster::encode;
use crate::records::{deployment_key, queue, schedule_prefix};
use crate::schedules::{Deployments, prepare};
use runi_model::schedule::{Overlap, Schedule};

#[test]
fn of_two_schedulers_that_decide_at_once_only_one_starts_the_run() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let barn = open(directory.path()).await;
        let deployed = encode(&deployment(&[(
            "a",
            Schedule {
                overlap: Overlap::Cancel,
                ..cron("0 6 * * *", "UTC")
            },
            "",
            &[],
        )]))
        .unwrap();
        barn.commit(Transaction::default().put(deployment_key("shop", "dev"), deployed))
            .await
            .unwrap();
        // A state that nobody can read stops only its own workspace.
        let mut broken = deployment(&[]);
        "other".clone_into(&mut broken.workspace);
        let other =
            Transaction::default().put(deployment_key("other", "dev"), encode(&broken).unwrap());
        barn.commit(other.put(
            format!("{}a", schedule_prefix("other", "dev")),
            "?".to_owned(),
        ))
        .await
        .unwrap();
        let mut schedulers = [0, 1].map(|later| (later, Deployments::default()));
        for (time, runs) in [
            ("2026-01-05T05", 0),
            ("2026-01-05T06", 1),
            ("2026-01-06T06", 1),
        ] {
            let both = schedulers.each_mut().map(|(later, deployments)| {
                prepare(&barn, deployments, at(time) + *later).unwrap()
            });
            let mut stored = Vec::new();
            for prepared in both.into_iter().flatten() {
                stored.push(barn.commit(prepared.transaction).await.unwrap().committed);
            }
            assert_eq!(
                (stored, queue(&barn).unwrap().len()),
                (vec![true, false], runs),
                "{time}"
            );
            // This takes note of the run that was cancelled, or finds nothing to do.
            for prepared in prepare(&barn, &mut schedulers[0].1, at(time)).unwrap() {
                assert!(barn.commit(prepared.transaction).await.unwrap().committed);
            }
        }
        barn.close().await;
    });
}
