apiVersion: tondo/v1
kind: Deployment
metadata:
  name: offers
spec:
  family: baskets.offers
  version: "@champion"
  model: offers
  deadline: 1s
