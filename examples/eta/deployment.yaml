apiVersion: tondo/v1
kind: Deployment
metadata:
  name: eta.deep
  owner: eta
spec:
  family: eta.deep
  version: "@champion"
