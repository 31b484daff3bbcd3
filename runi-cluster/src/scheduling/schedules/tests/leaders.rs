//! Two servers that both believe they are the leader.

use super::{at, cron, deployment};
use crate::deploy::datasets::DatasetIndex;
use crate::deploy::deployment::deployment_key;
use crate::scheduling::schedules::{DeploymentCache, prepare};
use crate::store::Transaction;
use crate::store::runs::active_runs;
use crate::store::table::{Key, Plain};
use crate::store::tests::{open, runtime};
use runi_model::schedule::{OverlapPolicy, Schedule};

#[test]
fn only_one_of_two_concurrent_schedulers_starts_the_run() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let barn = open(directory.path()).await;
        let deployed = deployment(&[(
            "a",
            Schedule {
                overlap: OverlapPolicy::Cancel,
                ..cron("0 6 * * *", "UTC")
            },
            "",
            &[],
        )]);
        barn.commit(
            Transaction::default()
                .try_put(&deployment_key("shop", "dev"), &deployed)
                .unwrap(),
        )
        .await
        .unwrap();

        // A corrupt state affects only its own workspace.
        let mut broken = deployment(&[]);
        "other".clone_into(&mut broken.workspace);
        let other = Transaction::default()
            .try_put(&deployment_key("other", "dev"), &broken)
            .unwrap();
        let corrupt = Key::<_, Plain>::new("schedules/other/dev/a");
        barn.commit(other.put(&corrupt, &"?")).await.unwrap();

        let mut schedulers = [0, 1].map(|later| (later, DeploymentCache::default()));
        for (time, runs) in [
            ("2026-01-05T05", 0),
            ("2026-01-05T06", 1),
            ("2026-01-06T06", 1),
        ] {
            let both = schedulers.each_mut().map(|(later, deployments)| {
                prepare(
                    &barn,
                    deployments,
                    &DatasetIndex::default(),
                    at(time) + *later,
                )
                .unwrap()
            });
            let mut stored = Vec::new();
            for prepared in both.into_iter().flatten() {
                stored.push(barn.commit(prepared.transaction).await.unwrap().committed);
            }
            assert_eq!(
                (stored, active_runs(&barn).unwrap().len()),
                (vec![true, false], runs),
                "{time}"
            );

            // This processes the cancelled run, or finds nothing to do.
            for prepared in prepare(
                &barn,
                &mut schedulers[0].1,
                &DatasetIndex::default(),
                at(time),
            )
            .unwrap()
            {
                assert!(barn.commit(prepared.transaction).await.unwrap().committed);
            }
        }
        barn.close().await;
    });
}
