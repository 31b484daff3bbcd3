"""The workspaces that the emitters are tested with."""

from pathlib import Path

from support import cases, engines
from support.workspace import (
    Workspace,
)

HERE = Path(__file__).parent
KEY = "a key with ' and \\ that is longer than one block of SHA-256, so that the HMAC hashes it first"
SETTINGS = {"MASK_KEY": KEY, "RUNI_KEY_FINANCE_MASK_KEY": KEY}
SECRETS = '\n[env.dev]\nmask_key = "secret://finance/mask-key"\n[env.dev.secrets]\n"secret://finance/mask-key" = { env = "MASK_KEY" }\n'


def copy_workspace(runi, root, original):
    """Copies a workspace, and gives it a masking key."""
    workspace = Workspace(runi, root, env=SETTINGS)
    workspace.copy_from(original)
    workspace.write(
        "Runi.toml", workspace.read("Runi.toml").replace("[env.dev]\n", "") + SECRETS
    )
    return workspace


def write_queries(runi, root, soak):
    """Writes a scenario for every fifth SQL case (all with `soak`), and returns the cases."""
    known = (cases.golden() + cases.documented())[:: 1 if soak else 5]
    engines.write_workspace(runi, root, known, engines.write_tables(root, known))
    return known
