apiVersion: v2
name: runi
description: A Runi cluster, with servers and agents
type: application
version: 0.1.0
appVersion: 0.1.0
# `appArmorProfile` is a field of the security context since 1.30.
kubeVersion: ">=1.30.0-0"
