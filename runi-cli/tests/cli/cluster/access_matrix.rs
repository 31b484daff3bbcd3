//! Every API call, for every permission, in every herd and environment.
//!
//! The calls come from the API's own description, so a new one fails this test until it has a rule.

use super::Cluster;
use super::ownership::{ROWS, Team, copy};
use runi_lang::workspace::Permission::{self, *};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const TEAMS: [(&str, &str); 2] = [("ledger", "finance"), ("site", "web")];
const ENVIRONMENTS: [&str; 2] = ["dev", "prod"];

/// A herd in an environment, and what it has.
struct Target {
    workspace: &'static str,
    herd: &'static str,
    environment: &'static str,
    run: String,
    dataset: String,
    secret: String,
    /// An uploaded artifact that changes its scenario, and the plan for it.
    plan: Value,
}

struct Account {
    name: String,
    token: String,
    /// The index of the target in which it has its permissions.
    home: usize,
    permissions: Vec<Permission>,
}

impl Account {
    /// Most permissions imply `read:runs`; see `docs/guides/cluster.md`.
    fn has(&self, permission: Permission, target: usize) -> bool {
        let implies_read = |held: &Permission| {
            !matches!(
                held,
                ReadSecrets | ReadCatalog | ReadMetrics | ReadCost | ReadAudit
            ) && !matches!(held, WriteSecrets | WriteAnnotations | ReadRows)
        };
        self.home == target
            && (self.permissions.contains(&permission)
                || permission == ReadRuns && self.permissions.iter().any(implies_read))
    }
}

/// Who may make a call.
#[derive(Debug, Clone, Copy)]
enum Rule {
    Administrator,
    /// Any account. The answer is about the caller, or is filtered.
    Authenticated,
    Needs(Permission),
    NeedsBoth(Permission, Permission),
    /// Succeeds for anybody, but shows a target only with the permission.
    Lists(Permission),
}

/// The rule and the request of a call. Requests leave the state unchanged, or are idempotent.
fn describe(call: &str, target: &Target) -> (Rule, Value) {
    use Rule::{Authenticated, Lists, Needs, NeedsBoth};
    let Target {
        workspace,
        herd,
        environment,
        run,
        dataset,
        ..
    } = target;
    let deployment = |more: Value| {
        merged(
            json!({"workspace": workspace, "environment": environment}),
            more,
        )
    };
    let secret = |name: &str, more| {
        merged(
            json!({"herd": herd, "environment": environment, "name": name}),
            more,
        )
    };
    let (of_run, of_dataset) = (json!({"id": run}), json!({"id": dataset}));
    let annotation = json!({"id": dataset, "name": "note"});

    match call {
        "GetRun" | "ExplainRun" => (Needs(ReadRuns), of_run),
        "ReadLog" => (Needs(ReadLogs), of_run),
        "CancelRun" => (Needs(CancelRuns), of_run),
        "StartRuns" => (Needs(StartRuns), deployment(json!({}))),
        "PauseSchedules" => (
            Needs(PauseSchedules),
            deployment(json!({"scenarios": ["copy"]})),
        ),
        "StartJob" => {
            let erasure = json!({"herd": herd, "contract": "Row", "field": "id", "value": "1"});
            (Needs(EraseRows), deployment(json!({"erasure": erasure})))
        }
        "ListReleases" => (Needs(ReadRuns), deployment(json!({}))),
        "GetJob" => (Authenticated, of_run),
        "MakePlan" => (
            Needs(ReadRuns),
            json!({"artifact": target.plan["artifact"], "environment": environment}),
        ),
        // The plan is stale, which only those who may apply it learn.
        "Apply" => (
            Needs(ApplyScenarios),
            json!({"plan": merged(target.plan.clone(), json!({"revision": "1"}))}),
        ),
        "SetOverride" => {
            let setting = json!({"name": "memory", "scenario": "copy", "value": "1GiB", "reason": "test", "until": in_an_hour()});
            (
                Needs(ApplyScenarios),
                deployment(json!({"override": setting})),
            )
        }
        "RemoveOverride" => (
            Needs(ApplyScenarios),
            deployment(json!({"name": "memory", "scenario": "copy"})),
        ),
        "RestoreAccess" => (
            Needs(ApplyHerd),
            json!({"herd": herd, "environment": environment, "grantee": "@nobody"}),
        ),

        "SetSecret" => (
            Needs(WriteSecrets),
            secret("spare", json!({"value": "YQ=="})),
        ),
        "RotateSecret" | "RemoveSecret" => (Needs(WriteSecrets), secret("spare", json!({}))),
        "RestoreSecret" => (Needs(WriteSecrets), secret("spare", json!({"version": 1}))),
        "ListSecrets" => (Lists(ReadSecrets), json!({"environment": environment})),

        "GetDataset" => (Needs(ReadCatalog), of_dataset),
        "ListDatasetRuns" => (NeedsBoth(ReadCatalog, ReadRuns), of_dataset),
        "SetAnnotation" => (
            NeedsBoth(ReadCatalog, WriteAnnotations),
            merged(annotation, json!({"text": "a"})),
        ),
        "RemoveAnnotation" => (NeedsBoth(ReadCatalog, WriteAnnotations), annotation),
        "ListDatasets" => (Lists(ReadCatalog), json!({})),
        "ListRuns" => (Lists(ReadRuns), json!({"pageSize": 1000})),

        _ => describe_unscoped(call, target),
    }
}

/// Like [`describe`], for the calls whose outcome no single permission decides.
fn describe_unscoped(call: &str, target: &Target) -> (Rule, Value) {
    use Rule::{Administrator, Authenticated};
    let Target {
        workspace,
        herd,
        environment,
        ..
    } = target;

    match call {
        "GetPage" => (Authenticated, json!({"name": "index.html"})),
        "CheckAccess" => (
            Authenticated,
            json!({"action": "read", "herd": herd, "environment": environment}),
        ),
        "ReadAudit" | "CollectEvidence" => (Authenticated, json!({"herd": herd})),
        "GetCost" => (
            Authenticated,
            json!({"herd": herd, "environment": environment}),
        ),
        "SyncRepository" | "RemoveRepository" | "ListOverrides" => (
            Authenticated,
            json!({"workspace": workspace, "environment": environment}),
        ),
        "Approve" | "RevokeToken" => (Authenticated, json!({"id": "none"})),
        "GetStatus" | "ListScenarios" | "ListSchedules" | "ListPolicies" | "ListRepositories"
        | "ListProposals" | "ListTokens" | "CreateToken" | "UploadArtifact" | "WatchRuns"
        | "AddRepository" => (Authenticated, json!({})),

        "SetPolicy" | "RemovePolicy" => (Administrator, json!({"environment": environment})),
        "RemoveAccount" | "DrainNode" | "RemoveNode" => (Administrator, json!({"name": "none"})),
        "ForgetStorage" => (Administrator, json!({"id": "none"})),
        "ListStorage" | "SetPrices" | "CreateAccount" | "ListAccounts" | "TrustProvider"
        | "RemoveProvider" | "Backup" | "RotateKeys" | "CreateJoinToken" | "RevokeJoinTokens" => {
            (Administrator, json!({}))
        }

        other => panic!("add a rule for the call `{other}`"),
    }
}

fn merged(mut object: Value, more: Value) -> Value {
    object
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    object
}

fn in_an_hour() -> String {
    (chrono::Utc::now() + chrono::Duration::hours(1)).to_rfc3339()
}

/// A call of the REST API.
struct Operation {
    name: String,
    method: String,
    path: String,
}

struct RestClient {
    agent: ureq::Agent,
    address: String,
}

impl RestClient {
    fn new(cluster: &Cluster) -> Self {
        let credentials = cluster.own_credentials();
        let roots =
            [ureq::tls::Certificate::from_pem(credentials.ca_certificate.as_bytes()).unwrap()];
        let tls = ureq::tls::TlsConfig::builder()
            .root_certs(roots.into())
            .build();
        let config = ureq::Agent::config_builder().tls_config(tls).proxy(None);
        Self {
            agent: config.http_status_as_error(false).build().new_agent(),
            address: credentials.address,
        }
    }

    /// Returns the HTTP status and the body.
    fn send(&self, token: &str, method: &str, path: &str, mut fields: Value) -> (u16, String) {
        let mut url = format!("https://{}{path}", self.address);
        let text = |value: &Value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        fields.as_object_mut().unwrap().retain(|name, value| {
            let before = url.clone();
            url = url.replace(&format!("{{{name}}}"), &text(value));
            url == before
        });

        let mut body = fields.to_string();
        if matches!(method, "GET" | "DELETE") {
            let mut query = url::form_urlencoded::Serializer::new(String::new());
            query.extend_pairs(
                fields
                    .as_object()
                    .unwrap()
                    .iter()
                    .map(|(name, value)| (name, text(value))),
            );
            (url, body) = (format!("{url}?{}", query.finish()), String::new());
        }

        let request = ureq::http::Request::builder()
            .method(method)
            .uri(url)
            .header("Authorization", format!("Bearer {token}"))
            .header("Content-Type", "application/json");
        let mut response = self.agent.run(request.body(body).unwrap()).unwrap();

        // This stream never ends.
        let status = response.status().as_u16();
        if path == "/v1/changes/runs" {
            return (status, String::new());
        }
        (status, response.body_mut().read_to_string().unwrap())
    }

    fn get(&self, token: &str, path: &str) -> Value {
        serde_json::from_str(&self.send(token, "GET", path, json!({})).1).unwrap()
    }

    /// All calls that need a token.
    fn operations(&self) -> Vec<Operation> {
        let mut operations = Vec::new();
        for (path, methods) in self.get("", "/openapi.json")["paths"].as_object().unwrap() {
            for (method, operation) in methods.as_object().unwrap() {
                if path.starts_with("/v1/") && !path.starts_with("/v1/login") {
                    operations.push(Operation {
                        name: operation["operationId"].as_str().unwrap().to_owned(),
                        method: method.to_uppercase(),
                        path: path.clone(),
                    });
                }
            }
        }
        operations
    }
}

/// For each target, an account with all permissions. For the last one, also one per permission.
fn accounts() -> Vec<Account> {
    let account = |name: String, home, permissions| Account {
        name,
        token: String::new(),
        home,
        permissions,
    };
    let owners =
        (0..4).map(|home| account(format!("all-{home}"), home, Permission::all().collect()));
    let single =
        Permission::all().map(|one| account(one.to_string().replace(':', "-"), 3, vec![one]));
    owners
        .chain(single)
        .chain([account("stranger".to_owned(), usize::MAX, Vec::new())])
        .collect()
}

fn roles(accounts: &[Account], team: usize) -> String {
    let role = |account: &Account| {
        let only: Vec<String> = account
            .permissions
            .iter()
            .map(Permission::to_string)
            .collect();
        let (name, environment) = (&account.name, ENVIRONMENTS[account.home % 2]);
        format!(
            "{name} = {{ members = [\"@{name}\"], only = {only:?}, environments = [\"{environment}\"] }}\n"
        )
    };
    accounts
        .iter()
        .filter(|it| it.home / 2 == team)
        .map(role)
        .collect()
}

fn deploy(
    cluster: &Cluster,
    rest: &RestClient,
    accounts: &[Account],
    data: &std::path::Path,
) -> Vec<Target> {
    let mut targets = Vec::new();
    for (number, (workspace, herd)) in TEAMS.into_iter().enumerate() {
        super::ownership::put(&data.join(herd).join("rows.csv"), ROWS);
        let scenario = copy("copy", "rows.csv", "out/a.csv")
            .replace("  @sink", "  @schedule(\"@yearly\")\n  @sink");
        let team = Team::new(workspace, herd, &[scenario]);
        team.space.replace(
            "Runi.toml",
            "[env.prod]",
            "[env.dev]\noutputs = \"dev\"\n[env.prod]",
        );
        team.declare(&roles(accounts, number));
        for environment in ENVIRONMENTS {
            cluster.text(team.root(), &["apply", "--wait", "--env", environment]);
        }

        team.space.replace("features/all.dsl", "a.csv", "b.csv");
        for environment in ENVIRONMENTS {
            let plan = cluster.text(
                team.root(),
                &["plan", "--format", "json", "--env", environment],
            );
            let admin = cluster.own_credentials().token;
            let id_in = |list: &str| {
                let all = rest.get(&admin, &format!("/v1/{list}"))[list].clone();
                let mut all = all.as_array().unwrap().iter();
                let own = all.find(|it| it["herd"] == herd && it["environment"] == environment);
                own.unwrap()["id"].as_str().unwrap().to_owned()
            };

            let secret = format!("of-{herd}-in-{environment}");
            let fields = json!({"environment": environment, "value": "YQ=="});
            assert_eq!(
                rest.send(
                    &admin,
                    "PUT",
                    &format!("/v1/secrets/{herd}/{secret}"),
                    fields
                )
                .0,
                200
            );
            targets.push(Target {
                workspace,
                herd,
                environment,
                run: id_in("runs"),
                dataset: id_in("datasets"),
                secret,
                plan: serde_json::from_str(&plan).unwrap(),
            });
        }
    }
    targets
}

#[test]
fn each_call_needs_its_permission_in_its_own_herd_and_environment() {
    let data = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    cluster.add(
        "one",
        data.path(),
        &[super::SERVER, &["--data-root", "."]].concat(),
    );
    let rest = RestClient::new(&cluster);

    let mut accounts = accounts();
    for account in &mut accounts {
        cluster.add_account(data.path(), &account.name);
        account.token = cluster.token_of(&account.name);
    }
    let targets = deploy(&cluster, &rest, &accounts, data.path());
    cluster.text(data.path(), &["cluster", "drain", "one"]);
    let admin = cluster.own_credentials().token;

    let mut wrong = BTreeSet::new();
    let operations = rest.operations();
    assert!(operations.len() > 50);
    for Operation { name, method, path } in &operations {
        for (index, target) in targets.iter().enumerate() {
            let (rule, fields) = describe(name, target);
            let send = |token: &str| rest.send(token, method, path, fields.clone());
            assert_eq!(send("wrong").0, 401, "{name}");

            for account in &accounts {
                // What is removed must exist, or "not found" would not be a denial.
                if let Some(object) = name
                    .strip_prefix("Remove")
                    .or(name.strip_prefix("Rotate"))
                    .or(name.strip_prefix("Restore"))
                    && matches!(rule, Rule::Needs(_) | Rule::NeedsBoth(..))
                    && let Some(set) = operations
                        .iter()
                        .find(|it| it.name == format!("Set{object}"))
                {
                    rest.send(
                        &admin,
                        &set.method,
                        &set.path,
                        describe(&set.name, target).1,
                    );
                }

                let (status, body) = send(&account.token);
                // Restoring what does not exist gets this far only with the permission.
                let is_denied = status == 403 || status == 404 && !name.starts_with("Restore");
                let is_right = match rule {
                    Rule::Administrator => status == 403,
                    Rule::Authenticated => status != 401 && status < 500,
                    Rule::Needs(permission) => account.has(permission, index) != is_denied,
                    Rule::NeedsBoth(first, second) => {
                        (account.has(first, index) && account.has(second, index)) != is_denied
                    }
                    Rule::Lists(permission) => {
                        let shown = [&target.run, &target.dataset, &target.secret]
                            .iter()
                            .any(|it| body.contains(*it));
                        shown == account.has(permission, index)
                    }
                };

                // Whatever the answer is, it names nothing of another herd or environment.
                let others = targets
                    .iter()
                    .enumerate()
                    .filter(|(other, _)| *other != account.home);
                let mut foreign =
                    others.flat_map(|(_, other)| [&other.run, &other.dataset, &other.secret]);
                let leaks = foreign.any(|id| body.contains(id) && !fields.to_string().contains(id));
                if !is_right || leaks {
                    let (who, herd, environment) = (&account.name, target.herd, target.environment);
                    wrong.insert(format!(
                        "{name} by {who} on {herd}/{environment}: {status} {body:.150}"
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", Vec::from_iter(wrong).join("\n"));
}
