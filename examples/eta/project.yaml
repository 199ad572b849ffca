apiVersion: tondo/v1
kind: Project
metadata:
  name: eta
  owner: eta
  description: How late will a departing flight land?
