apiVersion: v2
name: psp-edge
description: One region of PSP Edge, a replicated store for browser sessions, and its edges
type: application
version: 0.12.0
appVersion: "0.12.0"
kubeVersion: ">=1.27.0-0"
annotations:
  licenses: MIT OR Apache-2.0
