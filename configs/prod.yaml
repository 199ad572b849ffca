# For a dedicated machine: more CPUs and replicas.
http:
  api: "on"                     # always running, so that the console has 3 hours of metrics
ray:
  num_cpus: 32
  object_store_bytes: 8000000000
serving:
  replicas: 4
  max_replicas: 8               # under load
  replica_cpus: 1.0
control:
  interval_s: 5.0
