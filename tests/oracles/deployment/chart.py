"""Renders the Helm chart."""

import json
import subprocess

import yaml

from support.servers import require
from support.workspace import REPOSITORY

CHART = REPOSITORY / "packaging/helm/runi"


def helm(*arguments, values, check=True):
    command = [require("helm"), *arguments, "--values=-"]
    command.append("--set=image.repository=registry.example.com/runi")
    done = subprocess.run(
        command, input=json.dumps(values), capture_output=True, text=True
    )
    assert done.returncode == 0 or not check, done.stdout + done.stderr
    return done


def render(values):
    """The objects of the release `runi` in the namespace `data`, by kind and name."""
    text = helm("template", "runi", CHART, "--namespace=data", values=values).stdout
    objects = filter(None, yaml.safe_load_all(text))
    return {(found["kind"], found["metadata"]["name"]): found for found in objects}
