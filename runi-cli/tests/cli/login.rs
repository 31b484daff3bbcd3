//! Logins with an identity provider. `tests/oracles/cluster` also uses one that others wrote.

use crate::cluster::Cluster;
use crate::support::Space;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use runi_sbom::SigningKey;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::time::{SystemTime, UNIX_EPOCH};

/// A provider that confirms jobs, as GitHub Actions does.
struct Provider {
    address: String,
    key: EncodingKey,
}

pub fn new_key() -> EncodingKey {
    let pem = SigningKey::generate().to_plain_pem().unwrap();
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    EncodingKey::from_ec_der(&STANDARD.decode(body).unwrap())
}

fn now() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs()
}

fn sign(algorithm: Algorithm, claims: &Value, key: &EncodingKey) -> String {
    encode(
        &Header {
            kid: Some("first".to_owned()),
            ..Header::new(algorithm)
        },
        claims,
        key,
    )
    .unwrap()
}

fn claims(issuer: &str) -> Value {
    json!({
        "iss": issuer, "aud": "runi", "sub": "repo:acme/pipelines:ref:refs/heads/main", "iat": now(), "exp": now() + 300,
        "repository": "acme/pipelines", "ref": "refs/heads/main",
    })
}

impl Provider {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let provider = Self {
            address: format!("http://{}", listener.local_addr().unwrap()),
            key: new_key(),
        };
        let (issuer, key) = (provider.address.clone(), provider.key.clone());
        let public =
            serde_json::to_value(Jwk::from_encoding_key(&provider.key, Algorithm::ES256).unwrap())
                .unwrap();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut request = String::new();
                let mut lines = BufReader::new(&stream);
                while lines.read_line(&mut request).unwrap() > 2 {}
                let path = request.split(' ').nth(1).unwrap();
                let answer = match path.split("&audience=").next().unwrap() {
                    "/.well-known/openid-configuration" => {
                        json!({ "issuer": issuer, "jwks_uri": format!("{issuer}/keys") })
                    }
                    "/keys" => {
                        let mut key = public.clone();
                        key["kid"] = "first".into();
                        json!({ "keys": [key] })
                    }
                    "/job?version=1"
                        if request
                            .to_lowercase()
                            .contains("authorization: bearer job-token") =>
                    {
                        let mut claims = claims(&issuer);
                        claims["aud"] = path.split("&audience=").nth(1).unwrap().into();
                        json!({ "value": sign(Algorithm::ES256, &claims, &key) })
                    }
                    other => panic!("{other} is not expected"),
                };
                let answer = answer.to_string();
                let head = format!(
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
                    answer.len()
                );
                stream
                    .write_all(format!("{head}{answer}").as_bytes())
                    .unwrap();
            }
        });
        provider
    }

    fn token(&self, change: impl FnOnce(&mut Value)) -> String {
        let mut claims = claims(&self.address);
        change(&mut claims);
        sign(Algorithm::ES256, &claims, &self.key)
    }
}

#[test]
fn only_what_a_trusted_provider_confirms_is_accepted() {
    let (space, provider) = (Space::empty(), Provider::start());
    let root = space.root();
    let cluster = Cluster::at("127.0.0.1:0", root);
    let trust = [
        "cluster",
        "auth",
        "trust",
        &provider.address,
        "--client-id",
        "runi",
        "--name-claim",
        "repository",
    ];
    let command = cluster.text(
        root,
        &[
            &trust[..],
            &[
                "--require",
                "repository=acme/*",
                "--require",
                "ref=refs/heads/main",
            ],
        ]
        .concat(),
    );
    let location = command.split_whitespace().last().unwrap();
    let log_in = |token: &str| {
        std::fs::write(space.path("token"), token).unwrap();
        let credentials = space.path("credentials.json");
        let mut login = cluster.command(root, &["login", location, "--id-token", "token"]);
        let output = login.env("RUNI_CLUSTER", credentials).output().unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    let (code, text) = log_in(&provider.token(|_| {}));
    assert!(code == 0 && text.contains("as `acme/pipelines`"), "{text}");

    let public =
        serde_json::to_value(Jwk::from_encoding_key(&provider.key, Algorithm::ES256).unwrap())
            .unwrap();
    let shared = EncodingKey::from_secret(public["x"].as_str().unwrap().as_bytes()).unwrap();
    let unsigned = [
        json!({ "alg": "none", "kid": "first" }),
        claims(&provider.address),
    ]
    .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let set = |name: &'static str, value: Value| provider.token(|claims| claims[name] = value);
    let crafted = [
        (set("aud", "other".into()), "InvalidAudience"),
        (set("aud", json!(["runi", "other"])), "another client"),
        (set("azp", "other".into()), "another client"),
        (set("nonce", "other".into()), "another cluster"),
        (set("iat", (now() - 700).into()), "too old"),
        (
            set("repository", "acme/a\"\n[policy]".into()),
            "contains characters",
        ),
        (set("exp", (now() - 120).into()), "ExpiredSignature"),
        (set("nbf", (now() + 600).into()), "ImmatureSignature"),
        (
            set("iss", "https://evil.example.com".into()),
            "does not trust `https://evil.example.com`",
        ),
        (
            set("repository", "evil/pipelines".into()),
            "must be `acme/*`",
        ),
        (
            set("ref", "refs/heads/main2".into()),
            "must be `refs/heads/main`",
        ),
        (
            provider.token(|claims| drop(claims.as_object_mut().unwrap().remove("exp"))),
            "exp",
        ),
        (
            provider.token(|claims| drop(claims.as_object_mut().unwrap().remove("sub"))),
            "sub",
        ),
        (
            sign(Algorithm::ES256, &claims(&provider.address), &new_key()),
            "InvalidSignature",
        ),
        (
            sign(Algorithm::HS256, &claims(&provider.address), &shared),
            "`HS256` is not allowed",
        ),
        (format!("{}.", unsigned.join(".")), "none"),
        ("x".repeat(100_000), "not a JWT"),
    ];
    for (token, reason) in crafted {
        let (code, text) = log_in(&token);
        assert!(
            code == 1 && text.contains(reason),
            "{reason}: {code} {text}"
        );
    }
    // Names of accounts that an administrator has created belong to nobody else.
    cluster.text(
        root,
        &[
            "cluster",
            "auth",
            "add",
            "acme/admin",
            "--admin",
            "--out",
            space.path("admin.json").to_str().unwrap(),
        ],
    );
    let (code, text) = log_in(&set("repository", "acme/admin".into()));
    assert!(code == 1 && text.contains("already exists"), "{text}");
    // And the other way round: nobody becomes an administrator because an account gets the same
    // name later.
    let out = space.path("other.json");
    let rejected = cluster
        .command(
            root,
            &[
                "cluster",
                "auth",
                "add",
                "acme/pipelines",
                "--admin",
                "--out",
            ],
        )
        .arg(&out)
        .output()
        .unwrap();
    assert!(
        rejected.status.code() == Some(1) && !out.exists(),
        "{rejected:?}"
    );
    // The provider would confirm it again, so the account stays blocked.
    let old = provider.token(|_| {});
    cluster.text(root, &["cluster", "auth", "remove", "acme/pipelines"]);
    let (code, text) = log_in(&old);
    assert!(code == 1 && text.contains("has blocked"), "{text}");
    cluster.text(
        root,
        &["cluster", "auth", "remove", "acme/pipelines", "--forget"],
    );
    assert_eq!(log_in(&old).0, 0);
    // Removing the provider removes only its own accounts.
    assert_eq!(
        log_in(&set("repository", "acme/accounts/acme/admin".into())).0,
        0
    );
    cluster.text(
        root,
        &["cluster", "auth", "trust", "--undo", &provider.address],
    );
    let left = cluster.text(root, &["cluster", "auth", "list"]);
    assert!(
        left.contains("acme/admin") && !left.contains("accounts/"),
        "{left}"
    );
}

#[test]
fn a_job_logs_in_by_itself_and_again() {
    let (space, provider) = (Space::fixture("trades").committed(), Provider::start());
    let root = space.root();
    let cluster = Cluster::at("127.0.0.1:0", root);
    // The herd says that members of `support-desk` may read.
    let trust = [
        "cluster",
        "auth",
        "trust",
        &provider.address,
        "--name-claim",
        "repository",
        "--group",
        "support-desk",
    ];
    let command = cluster.text(root, &trust);
    cluster.text(root, &["apply", "--wait"]);
    let home = tempfile::tempdir().unwrap();
    let credentials = home.path().join("job.json");
    let run = |is_job: bool, arguments: &[&str]| {
        let mut command = cluster.command(root, arguments);
        command.env("RUNI_CLUSTER", &credentials);
        if is_job {
            command.env(
                "ACTIONS_ID_TOKEN_REQUEST_URL",
                format!("{}/job?version=1", provider.address),
            );
            command.env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "job-token");
        }
        let output = command.output().unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    let (code, text) = run(true, &["login", command.split_whitespace().last().unwrap()]);
    assert!(
        code == 0 && text.contains("in the groups support-desk"),
        "{text}"
    );
    let listed = run(false, &["runs", "ps"]).1;
    assert!(listed.contains("notional-by-symbol"), "{listed}");

    let expire = || {
        let mut known: Value =
            serde_json::from_slice(&std::fs::read(&credentials).unwrap()).unwrap();
        known["token"] = "runi_expired".into();
        std::fs::write(&credentials, known.to_string()).unwrap();
    };
    expire();
    let (code, text) = run(false, &["runs", "ps"]);
    assert!(
        code == 4 && text.contains("`runi login` gets new credentials"),
        "{text}"
    );
    assert_eq!(run(true, &["runs", "ps"]).0, 0);
    assert_eq!(run(false, &["runs", "ps"]).0, 0, "the new token is stored");

    let known: Value = serde_json::from_slice(&std::fs::read(&credentials).unwrap()).unwrap();
    let payload = known["token"].as_str().unwrap().split('.').nth(1).unwrap();
    let said: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).unwrap()).unwrap();
    assert_eq!(
        said["aud"],
        runi_api::audience(known["ca_certificate"].as_str().unwrap())
    );
    assert_eq!(said["sub"], "account:acme/pipelines");
    assert_log_outlives_token(&cluster, root, said["jti"].as_str().unwrap(), |args| {
        run(true, args)
    });

    let narrow = home.path().join("narrow.json");
    assert_eq!(
        run(
            true,
            &[
                "cluster",
                "auth",
                "token",
                "--for",
                "1h",
                "--out",
                narrow.to_str().unwrap()
            ]
        )
        .0,
        0
    );
    let with_narrow = || {
        cluster
            .command(root, &["runs", "ps"])
            .env("RUNI_CLUSTER", &narrow)
            .output()
            .unwrap()
            .status
            .code()
    };
    assert_eq!(with_narrow(), Some(0));

    cluster.text(
        root,
        &["cluster", "auth", "trust", "--undo", &provider.address],
    );
    assert_eq!(run(true, &["runs", "ps"]).0, 4);
    assert_eq!(with_narrow(), Some(4));
}

fn assert_log_outlives_token(
    cluster: &Cluster,
    root: &std::path::Path,
    token_id: &str,
    job: impl Fn(&[&str]) -> (i32, String) + Sync,
) {
    // Whoever follows a log goes on with a new token.
    cluster.text(root, &["cluster", "drain", "one"]);
    cluster.text(root, &["runs", "trigger", "notional-by-symbol"]);
    std::thread::scope(|scope| {
        let followed = scope.spawn(|| job(&["runs", "logs", "notional-by-symbol", "--follow"]));
        assert!(
            cluster
                .text(root, &["cluster", "auth", "tokens"])
                .contains(token_id)
        );
        cluster.text(root, &["cluster", "auth", "revoke", token_id]);
        cluster.text(root, &["cluster", "drain", "one", "--undo"]);
        let (code, text) = followed.join().unwrap();
        assert!(
            code == 0 && text.contains("notional_by_symbol.csv"),
            "{text}"
        );
    });
}

#[test]
fn a_server_that_never_answers_the_handshake_is_given_up() {
    let space = Space::empty();
    let cluster = Cluster::at("127.0.0.1:0", space.root());
    // The system accepts connections for it.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let ca_certificate = cluster.login()["ca_certificate"]
        .as_str()
        .unwrap()
        .to_owned();
    let location = runi_api::Location {
        addresses: vec![silent.local_addr().unwrap().to_string()],
        ca_certificate,
    };
    let mut login = cluster.command(space.root(), &["login", &location.to_text()]);
    let (sender, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(login.output().unwrap()));
    let output = ended
        .recv_timeout(std::time::Duration::from_secs(120))
        .unwrap();
    assert!(
        output.status.code() == Some(4)
            && String::from_utf8_lossy(&output.stderr).contains("is unreachable"),
        "{output:?}"
    );
}

#[test]
fn a_browser_login_in_a_github_job_is_a_usage_error() {
    let output = Space::empty()
        .command(&["login", "--browser"])
        .env("ACTIONS_ID_TOKEN_REQUEST_URL", "http://localhost/")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("`--browser` only applies to"));
}
