//! `runi artifact keys trust`: trusts an existing key, such as that of a colleague, or the identity
//! of a workflow.

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_lang::workspace::manifest::{KeyOwner, KeylessIdentity, SignaturePurpose};
use runi_sbom::PublicKey;

#[derive(Debug, Args)]
#[command(after_help = "\
`runi artifact keys list` prints public keys. A GitHub Actions workflow is trusted by its \
identity instead; `*` matches any branch or tag.

Examples:
  runi artifact keys trust alice alice.pem
  runi artifact keys trust ci https://github.com/acme/etl/.github/workflows/ci.yml@refs/heads/main")]
pub(crate) struct KeysTrustArgs {
    /// Name of the key in this workspace
    #[arg(value_name = "NAME")]
    pub name: String,
    /// A Base64 public key, a PEM file (from `openssl pkey -pubout`), or an identity
    #[arg(value_name = "PUBLIC_KEY")]
    pub public: String,
    /// OIDC issuer of the identity
    #[arg(long, value_name = "URL", default_value = KeylessIdentity::GITHUB)]
    pub issuer: String,
    /// Comma-separated key usages: artifacts, packages, outputs (default: all)
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    pub signs: Vec<SignaturePurpose>,
}

pub(super) fn exec(
    args: &KeysTrustArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    super::check_new(&args.name, global)?;

    let owner = if args.public.contains("://") || args.public.contains('@') {
        let identity = KeylessIdentity {
            identity: args.public.clone(),
            issuer: args.issuer.clone(),
            repository: None,
        };
        if let Some(wanted) = identity.problem() {
            return Err(
                CommandError::usage(format!("`{}` is not an identity", args.public))
                    .hint(format!("use {wanted}")),
            );
        }
        KeyOwner::Identity(identity)
    } else if args.issuer != KeylessIdentity::GITHUB {
        return Err(CommandError::ignored_flag("--issuer", "identities"));
    } else {
        KeyOwner::Key {
            public: read_public(args, global)?,
        }
    };

    if let Some((name, _)) = super::trusted(global)?
        .iter()
        .find(|(_, key)| key.owner == owner)
    {
        return Err(
            CommandError::usage(format!("`Runi.toml` already has this key, as `{name}`"))
                .hint("`runi artifact keys list` shows whether it is valid"),
        );
    }

    super::trust(&args.name, &super::new_key(owner, &args.signs), global)?;
    shell.status(
        StatusTone::Good,
        "Trusted",
        &format!(
            "the key `{}`; commit `Runi.toml`, and copy it to where artifacts run (on a cluster, with \
             `runi cluster policy set`)",
            args.name
        ),
    );
    Ok(Exit::Ok)
}

fn read_public(args: &KeysTrustArgs, global: &GlobalArgs) -> Result<String, CommandError> {
    let path = global.directory().join(&args.public);
    let text = if path.is_file() {
        files::read(&path)?
    } else {
        args.public.clone()
    };
    let base64: String = text
        .lines()
        .filter(|line| !line.starts_with("-----"))
        .map(str::trim)
        .collect();
    Ok(PublicKey::from_base64(&base64)?.to_base64())
}
