//! Collects compliance evidence as tables for auditors. Each table lists its limitations.

use super::cluster::Cluster;
use crate::auth::herds::{Grant, HERDS};
use crate::auth::rbac::AccessSnapshot;
use crate::deploy::deployment::{DEPLOYMENTS, Deployment, FetchedCommit, release_table};
use crate::scheduling::gc::KEPT_RELEASES;
use crate::store::BarnError;
use crate::store::keys::HerdId;
use crate::store::runs::{RUNS, has_ended};
use crate::store::table::TableRow;
use crate::util::{blocking, now};
use prost_types::Timestamp;
use runi_api::v1::audit_record::Category;
use runi_api::v1::{AuditRecord, Evidence, Exhibit, ExhibitRow};
use runi_lang::privacy::{FieldExposure, FieldOutput, PrivacyReport};
use runi_lang::workspace::{Herd, Permission};
use runi_model::record::RunRecord;
use runi_model::scalar::Date;
use runi_sbom::CompiledArtifact;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::SystemTime;
use tonic::Status;

/// The maximum number of audit records in a response.
const MAX_RECORDS: usize = 20_000;
const ONLY_NOW: &str =
    "This is the state at the time of the export. The audit log has the changes during the period.";

/// The scope of an evidence export.
#[derive(Clone)]
pub(crate) struct EvidenceQuery {
    pub period: Range<SystemTime>,
    /// `None` for the whole cluster.
    pub herd: Option<String>,
    /// Limits the export to the environments that the caller may audit.
    pub access: AccessSnapshot,
    pub personal_data: bool,
}

impl EvidenceQuery {
    fn covers(&self, herd: &HerdId) -> bool {
        self.herd
            .as_ref()
            .is_none_or(|wanted| wanted == herd.name())
            && self.access.allows(Permission::ReadAudit, herd)
    }
}

fn exhibit(topic: &str, title: &str, columns: &[&str], gap: &str) -> Exhibit {
    let columns = columns.iter().map(|column| (*column).to_owned()).collect();
    Exhibit {
        topic: topic.to_owned(),
        title: title.to_owned(),
        columns,
        rows: Vec::new(),
        gaps: vec![gap.to_owned()],
    }
}

/// Adds a row. Control characters are replaced, so that a value cannot forge another row.
fn add(exhibit: &mut Exhibit, cells: &[&str]) {
    exhibit.rows.push(ExhibitRow {
        cells: cells
            .iter()
            .map(|cell| cell.replace(char::is_control, " "))
            .collect(),
    });
}

fn time(time: impl Into<Timestamp>) -> String {
    Timestamp {
        nanos: 0,
        ..time.into()
    }
    .to_string()
}

fn joined<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items
        .into_iter()
        .map(|item| item.to_string())
        .collect::<Vec<_>>()
        .join(", ")
}

/// The roles of each herd in each environment, and the approvals that it requires.
fn herd_exhibits(cluster: &Cluster, query: &EvidenceQuery) -> Result<[Exhibit; 2], BarnError> {
    let columns = ["herd", "environment", "role", "members", "permissions"];
    let mut roles = exhibit("roles", "Roles", &columns, ONLY_NOW);
    roles
        .gaps
        .push("Administrators have all permissions without a role.".to_owned());
    let columns = ["herd", "environment", "workspace", "approvals"];
    let mut rules = exhibit("rules", "Approvals that herds require", &columns, ONLY_NOW);

    for record in HERDS.values(&cluster.barn)? {
        for (environment, deployed) in &record.environments {
            let declared = deployed.declared.as_ref();
            let is_covered = |herd: &&Herd| query.covers(&HerdId::new(&herd.name, environment));
            let Some(herd) = declared.filter(is_covered) else {
                continue;
            };

            let approvals = herd.approvals.to_string();
            add(
                &mut rules,
                &[&herd.name, environment, &record.workspace, &approvals],
            );
            for (name, role) in &herd.roles {
                if role.applies_in(environment) {
                    let (members, can) = (joined(&role.members), joined(&role.can));
                    add(&mut roles, &[&herd.name, environment, name, &members, &can]);
                }
            }

            let withheld = deployed.withheld(environment);
            let grantees: BTreeSet<String> = withheld.iter().map(Grant::grantee).collect();
            if !grantees.is_empty() {
                roles.gaps.push(format!(
                    "`{}` in `{environment}` declares access for {} that was revoked earlier, and \
                     has no effect.",
                    herd.name,
                    joined(grantees)
                ));
            }
        }
    }
    Ok([roles, rules])
}

pub(crate) async fn gather_evidence(
    cluster: &Cluster,
    query: EvidenceQuery,
    by: &str,
) -> Result<Evidence, Status> {
    let mut deployments = DEPLOYMENTS.values(&cluster.barn)?;
    deployments.retain(|deployment| {
        query.herd.is_none() || deployment.herds().iter().any(|herd| query.covers(herd))
    });
    let personal = if query.personal_data {
        Some(personal_data(cluster, &query, &deployments).await?)
    } else {
        None
    };

    let (cluster, collected_by) = (cluster.clone(), by.to_owned());
    // Verifying the whole audit log is slow.
    let collect = move || -> Result<Evidence, BarnError> {
        let covers: &dyn Fn(&HerdId) -> bool = &|herd| query.covers(herd);
        let herds = query.herd.is_some().then_some(covers);
        let report = cluster
            .auth
            .audit_report(herds, MAX_RECORDS, Some(&query.period))?;

        let mut exhibits = Vec::from(access_exhibits(&cluster, &query)?);
        exhibits.extend(release_exhibits(&cluster, &query, &deployments)?);
        exhibits.push(quality_exhibit(&cluster, &query)?);
        exhibits.extend(personal);
        for mut exhibit in audit(&report.records) {
            if report.archived > 0 {
                let gap = format!(
                    "The first {} audit records are only in the archive.",
                    report.archived
                );
                exhibit.gaps.push(gap);
            }
            exhibits.push(exhibit);
        }
        Ok(Evidence {
            exhibits,
            collected: now(),
            collected_by,
            audit_hash: report.last_hash,
            damaged: report.damaged,
        })
    };

    blocking(move || collect().map_err(Status::from)).await
}

fn access_exhibits(cluster: &Cluster, query: &EvidenceQuery) -> Result<[Exhibit; 3], BarnError> {
    let mut accounts = exhibit(
        "accounts",
        "Accounts",
        &["account", "groups", "administrator", "provider", "blocked"],
        ONLY_NOW,
    );
    accounts.gaps.push(
        "Users from an identity provider appear after their first login, with the groups from \
         their latest login."
            .to_owned(),
    );
    if query.herd.is_some() {
        accounts.gaps = vec![
            "Accounts belong to the whole cluster, so only an export without `--herd` includes \
             them."
                .to_owned(),
        ];
    } else {
        let word = |flag: bool| if flag { "yes" } else { "no" };
        for account in cluster.auth.accounts()? {
            add(
                &mut accounts,
                &[
                    &account.name,
                    &joined(&account.groups),
                    word(account.admin),
                    &account.provider,
                    word(account.blocked),
                ],
            );
        }
    }

    let [roles, rules] = herd_exhibits(cluster, query)?;
    Ok([accounts, roles, rules])
}

fn release_exhibits(
    cluster: &Cluster,
    query: &EvidenceQuery,
    deployments: &[Deployment],
) -> Result<[Exhibit; 2], BarnError> {
    let columns = [
        "time",
        "workspace",
        "environment",
        "artifact",
        "commit",
        "applied by",
        "approved by",
    ];
    let mut releases = exhibit(
        "releases",
        "Releases",
        &columns,
        "Runi does not see reviews in the repository, or runs outside of the cluster.",
    );
    releases.gaps.push(
        "A commit that is marked as claimed was reported by the artifact's builder. The cluster \
         has not verified it."
            .to_owned(),
    );

    if query.herd.is_some() {
        releases.gaps.push(
            "These are all releases of the workspaces in which the herd has scenarios now."
                .to_owned(),
        );
    }

    let mut artifacts = BTreeMap::new();
    for Deployment {
        workspace,
        environment,
        ..
    } in deployments
    {
        let kept = release_table(workspace, environment).values(&cluster.barn)?;
        if let Some(first) = kept
            .first()
            .filter(|first| kept.len() >= KEPT_RELEASES && first.time > query.period.start)
        {
            let since = time(first.time);
            releases.gaps.push(format!(
                "Releases of `{workspace}` in `{environment}` before \
                 {since} are only in the audit log."
            ));
        }

        for release in kept
            .iter()
            .filter(|release| query.period.contains(&release.time))
        {
            let stored = cluster.artifacts.find(&release.artifact)?;
            let claimed = stored
                .as_ref()
                .map(|stored| &stored.commit)
                .filter(|commit| !commit.is_empty());
            let (commit, by) = match &release.fetched {
                Some(FetchedCommit { url, commit }) => (
                    format!("{commit} of {url}"),
                    format!("the branch, as {}", release.by),
                ),
                None => (
                    claimed
                        .map(|commit| format!("claimed: {commit}"))
                        .unwrap_or_default(),
                    release.by.clone(),
                ),
            };

            let approvers = release
                .approved_by
                .iter()
                .filter(|(herd, _)| query.covers(&HerdId::new(herd, environment)));
            let approvers = joined(
                approvers.map(|(herd, names)| format!("{} for {herd}", names.join(" and "))),
            );
            add(
                &mut releases,
                &[
                    &time(release.time),
                    workspace,
                    environment,
                    &release.artifact,
                    &commit,
                    &by,
                    &approvers,
                ],
            );
            artifacts.insert(
                release.artifact.clone(),
                stored.map(|stored| stored.checks).unwrap_or_default(),
            );
        }
    }

    let tests = test_exhibit(&artifacts);
    Ok([releases, tests])
}

/// `artifacts` maps each digest to the results of its verification checks.
fn test_exhibit(artifacts: &BTreeMap<String, BTreeMap<String, String>>) -> Exhibit {
    let gap = "The signer of an artifact vouches for its tests. The cluster runs them itself \
         only for the branches that it follows.";
    let mut tests = exhibit(
        "tests",
        "Tests of released artifacts",
        &["artifact", "tests", "signature", "provenance"],
        gap,
    );

    for (digest, checks) in artifacts {
        let check = |name: &str| checks.get(name).map_or("not recorded", String::as_str);
        add(
            &mut tests,
            &[
                digest,
                check("tests"),
                check("signature"),
                check("provenance"),
            ],
        );
    }
    tests
}

/// The pass and failure counts of each check of each scenario.
fn quality_exhibit(cluster: &Cluster, query: &EvidenceQuery) -> Result<Exhibit, BarnError> {
    let columns = [
        "workspace",
        "environment",
        "scenario",
        "check",
        "held",
        "failed",
        "last failed run",
    ];
    let mut quality = exhibit(
        "quality",
        "Quality verdicts of runs",
        &columns,
        "Only what contracts and scenarios declare is checked.",
    );

    let mut counts: BTreeMap<[String; 4], (u64, u64, String)> = BTreeMap::new();
    let entries = RUNS.rows(&cluster.barn)?;
    let kept = cluster.retention.runs.get();
    let mut without_record = 0;
    for (number, run) in entries.iter().map(TableRow::decode).enumerate() {
        let run = run?;
        let ended = run.ended.and_then(|ended| SystemTime::try_from(ended).ok());
        if let Some(ended) = ended.filter(|ended| {
            number.saturating_add(kept) == entries.len() && *ended > query.period.start
        }) {
            quality.gaps.push(format!(
                "The cluster keeps {kept} runs, so those before {} are missing.",
                time(ended)
            ));
        }

        if !has_ended(&run)
            || run.attempt == 0
            || run.job().is_some()
            || !query.covers(&HerdId::of(&run))
            || !ended.is_some_and(|ended| query.period.contains(&ended))
        {
            continue;
        }

        let verdicts = serde_json::from_str::<RunRecord>(&run.record).map(|record| record.verdicts);
        without_record += u64::from(verdicts.is_err());
        let verdicts = verdicts.into_iter().flatten().map(|verdict| {
            (
                format!("{}: {}", verdict.kind, verdict.title),
                verdict.holds,
            )
        });
        for (check, holds) in verdicts.chain([(
            "the run succeeds".to_owned(),
            run.state() == runi_api::v1::run::State::Succeeded,
        )]) {
            let count = counts
                .entry([
                    run.workspace.clone(),
                    run.environment.clone(),
                    run.scenario.clone(),
                    check,
                ])
                .or_default();
            *count = if holds {
                (count.0 + 1, count.1, count.2.clone())
            } else {
                (count.0, count.1 + 1, run.id.clone())
            };
        }
    }

    if without_record > 0 {
        quality.gaps.push(format!(
            "Runs without a record of their checks: {without_record}."
        ));
    }

    for ([workspace, environment, scenario, check], (held, failed, last)) in &counts {
        add(
            &mut quality,
            &[
                workspace,
                environment,
                scenario,
                check,
                &held.to_string(),
                &failed.to_string(),
                last,
            ],
        );
    }
    Ok(quality)
}

/// The lineage of sensitive fields in the deployed workspaces.
async fn personal_data(
    cluster: &Cluster,
    query: &EvidenceQuery,
    deployments: &[Deployment],
) -> Result<Exhibit, Status> {
    let columns = [
        "workspace",
        "environment",
        "field",
        "labels",
        "scenario",
        "output",
        "shows",
    ];
    let gap = "Runi knows only the fields that contracts label, in the deployed versions and without \
         overrides.";
    let mut personal = exhibit("personal-data", "Personal fields", &columns, gap);
    personal.gaps.push(
        "`runi privacy` in each workspace lists the purposes, the recipients and the retention."
            .to_owned(),
    );

    for deployment in deployments {
        let Deployment {
            workspace,
            environment,
            scenarios,
            ..
        } = deployment;

        let (artifact, _directory) = cluster.artifacts.open(&deployment.artifact).await?;
        let name = environment.clone();
        let engine = cluster.artifacts.engine;
        let today = Date::from_unix(chrono::Utc::now().timestamp());
        let compile = move || {
            let compiled = CompiledArtifact::of(&artifact, &name, Vec::new(), &engine).ok();
            Ok(compiled.map(|compiled| {
                PrivacyReport::new(
                    &compiled.workspace,
                    &compiled.pipelines,
                    &compiled.report,
                    today,
                )
                .fields
            }))
        };
        let Some(fields) = blocking(compile).await? else {
            personal.gaps.push(format!(
                "This version of Runi cannot compile `{workspace}` in \
                         `{environment}`, so its fields are missing."
            ));
            continue;
        };

        for field in fields {
            let labels = joined(&field.labels);
            for scenario in field.scenarios.iter().filter(|name| {
                scenarios
                    .get(*name)
                    .is_some_and(|one| query.covers(&deployment.herd(&one.herd)))
            }) {
                let outputs = field
                    .outputs
                    .iter()
                    .filter(|output| output.scenario == *scenario);
                let mut outputs: Vec<_> = outputs
                    .map(|output| {
                        (
                            format!("{} ({})", output.output, output.column),
                            shows(output),
                        )
                    })
                    .collect();
                if outputs.is_empty() {
                    outputs.push(("none".to_owned(), "nothing".to_owned()));
                }
                for (output, shows) in outputs {
                    add(
                        &mut personal,
                        &[
                            workspace,
                            environment,
                            &field.field,
                            &labels,
                            scenario,
                            &output,
                            &shows,
                        ],
                    );
                }
            }
        }
    }
    Ok(personal)
}

fn shows(output: &FieldOutput) -> String {
    match &output.exposure {
        FieldExposure::Masked { mask } => format!("the mask `{}`", mask.name()),
        FieldExposure::Readable { .. } => "the value".to_owned(),
        FieldExposure::Released(_) => "what a step released".to_owned(),
        FieldExposure::Presence => "whether it has a value".to_owned(),
        FieldExposure::Quarantine { raw: true } => "the value in invalid rows".to_owned(),
        FieldExposure::Quarantine { raw: false } => "`***` in invalid rows".to_owned(),
    }
}

/// Splits audit records into approvals, denials and all others. Erasures and replays also get their
/// own exhibits.
fn audit(records: &[AuditRecord]) -> [Exhibit; 5] {
    let columns = ["time", "who", "action", "reason"];
    let mut approvals = exhibit(
        "approvals",
        "Proposals and approvals",
        &columns[..3],
        "Runi knows accounts, but not who uses them.",
    );

    let gap = "Requests without a valid token are not recorded, and at most 100 denials per account \
         per minute are.";
    let mut denials = exhibit("denials", "Denied requests", &columns, gap);
    let gap = "Read-only requests are not recorded. The hash detects tampering only if you compare it \
         with a copy that you store elsewhere.";
    let mut others = exhibit("audit", "Other audit records", &columns[..3], gap);

    let gap = "Only jobs started with `--cluster` are recorded. A job without an end record did not \
         finish within the period.";
    let mut erasures = exhibit("erasures", "Erasures", &columns[..3], gap);
    let mut replays = exhibit("replays", "Replays", &columns[..3], gap);
    erasures.gaps.push(
        "No record identifies the data subject. Keep the erasure's id with the request, along \
         with its report of what was not searched."
            .to_owned(),
    );

    for record in records {
        let when = time(record.time.unwrap_or_default());
        let (who, action) = (&record.who, &record.action);
        if !record.denial_reason.is_empty() {
            add(&mut denials, &[&when, who, action, &record.denial_reason]);
            continue;
        }

        match record.category() {
            Category::Approval => add(&mut approvals, &[&when, who, action]),
            Category::Erasure => add(&mut erasures, &[&when, who, action]),
            Category::Replay => add(&mut replays, &[&when, who, action]),
            Category::General => {}
        }
        if record.category() != Category::Approval {
            add(&mut others, &[&when, who, action]);
        }
    }

    let mut exhibits = [approvals, denials, others, erasures, replays];
    if let Some(first) = records.first().filter(|_| records.len() == MAX_RECORDS) {
        let since = time(first.time.unwrap_or_default());
        let gap = format!(
            "An export is limited to {MAX_RECORDS} records, so records before {since} are \
             missing. Export a shorter period to include them."
        );
        exhibits
            .iter_mut()
            .for_each(|exhibit| exhibit.gaps.push(gap.clone()));
    }
    exhibits
}
