apiVersion: tondo/v1
kind: Deployment
metadata:
  name: top
spec:
  family: grocer.top
  version: "@champion"
  model: top
  deadline: 1s
