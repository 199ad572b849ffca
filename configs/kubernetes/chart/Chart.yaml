apiVersion: v2
name: tondo
description: Tondo on a Ray cluster. Needs KubeRay 1.5 or later.
version: 0.1.0
