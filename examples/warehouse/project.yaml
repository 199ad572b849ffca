apiVersion: tondo/v1
kind: Project
metadata:
  name: warehouse
  description: Features from a table that dbt builds.
