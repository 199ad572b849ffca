apiVersion: tondo/v1
kind: Project
metadata:
  name: baskets
  description: Will a customer accept an offer?
