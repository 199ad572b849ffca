apiVersion: tondo/v1
kind: Project
metadata:
  name: grocer
  description: Which ten products will a household buy next week?
