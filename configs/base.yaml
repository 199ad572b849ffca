# Every setting with its default. A file given by --config or TONDO_CONFIG overrides these values.
# TONDO_<GROUP>_<NAME> overrides both (TONDO_HTTP_PORT=8001), and TONDO_HOME sets home.

home: .tondo                    # all state, relative to the current directory

http:
  host: 127.0.0.1               # any other address is reachable from outside
  port: 8000
  auth: "on"                    # "off" only on loopback
  api: auto                     # the control API, a process of its own

sign_on:                        # single sign-on for people, by OpenID Connect
  issuer: ""                    # the provider's https address, as it writes it; empty: API keys only
  client_id: ""                 # of a public client that may redirect to http://127.0.0.1
  public_client_secret: ""      # anybody can read it; only for providers that demand one even so
  audiences: ""                 # comma-separated: more audiences whose tokens are accepted
  name_claim: ""                # whom a token names; empty: the verified e-mail, else the subject
  groups_claim: groups
  scopes: openid profile email offline_access
  operators: ""                 # comma-separated: people, or groups as group:NAME, who may do everything
  viewers: ""                   # who may see all projects; *: everybody who signs in

state:
  url: ""                       # postgresql://user@host/database; empty: SQLite files in home
  password_file: ""             # empty: the password of PGPASSWORD, PGPASSFILE or ~/.pgpass

storage:
  url: ""                       # s3://bucket/folder, gs:// or abfss://; empty: folders in home
  cache_bytes: 20000000000      # of copies on the disk of each node

ray:
  port: 6389                    # not Ray's usual 6379, which Redis uses too
  temp_dir: ""                  # empty: Ray's default, so that `ray job submit` finds the cluster
  num_cpus: 8                   # logical CPUs; at least as many as the machine has cores
  object_store_bytes: 1000000000

dashboard:
  port: 8265

metrics:
  port: 9102                    # Ray's Prometheus endpoint
  prometheus_url: http://127.0.0.1:9090     # used if there is one, for the charts in Ray's dashboard
  grafana_url: http://127.0.0.1:3000        # as browsers reach it, too

serving:
  replicas: auto
  max_replicas: 0               # if larger than replicas, the number of replicas follows the load
  replica_cpus: 0.5
  max_in_flight: 256
  own_tiers: ""                 # such as "1,4": tiers with dedicated replicas, under /t1 and /t4
  log_rate: 1.0                 # share of entities whose predictions are logged
  model_bytes: 1000000000       # memory for loaded models in each replica
  haproxy_metrics_port: 9101
  haproxy_stats_port: 8404
  grpc_port: 0                  # the Open Inference Protocol over gRPC, on http.host; 0: off
  first_replica_port: 30000
  last_replica_port: 31000

control:
  interval_s: 2.0
  validation_timeout_s: 120.0
  staging_timeout_s: 60.0

alerts:
  webhook_url: ""               # receives every alert as JSON
  webhook_secret_file: ""       # a file with the secret that signs them; empty: no signature
  receivers_file: ""            # a file with addresses of chats, on-call tools and mailboxes

traces:
  url: ""                       # an OpenTelemetry collector, such as http://collector:4318/v1/traces
  rate: 0.01                    # the share of requests that are traced; callers can mark others

stream:
  flush_s: 1.0                  # the longest time until a streamed event is online
  land_s: 60.0                  # interval at which streamed events are committed to the lake
  snapshot_s: 300.0             # interval at which a worker's state is copied for other nodes
  checkpoint_dir: ""            # with several nodes, a folder on the local disk of each; empty: in home
  log: embedded                 # or kafka or redis, with which all nodes share the event logs
  log_prefix: tondo.            # the names of topics and keys are this prefix and the stream's name
  log_timeout_s: 10.0           # a slower server counts as unavailable
  kafka_servers: 127.0.0.1:9092 # comma-separated
  kafka_replication: 1          # copies of each event, if Tondo creates the topic; use 3 in production
  kafka_tls: false
  kafka_ca_file: ""             # PEM; the authority of the brokers, if the system does not know it
  kafka_certificate_file: ""    # PEM; only for brokers that demand a certificate
  kafka_key_file: ""
  kafka_user: ""                # empty: without authentication
  kafka_password_file: ""
  kafka_mechanism: SCRAM-SHA-512   # or SCRAM-SHA-256 or PLAIN
  registry_url: ""              # the schema registry of topics that others write
  registry_user: ""
  registry_password_file: ""
  redis_url: redis://127.0.0.1:6379/0   # rediss:// with TLS
  redis_password_file: ""
  redis_replicas: 0             # replicas that must have an event before it is acknowledged
  redis_must_fsync: true        # reject servers that acknowledge events before they are on disk

lake:
  future_tolerance_s: 86400     # events that claim to be available further in the future are rejected
  snapshots_h: 24               # hours for which all snapshots of a table are kept
  days: 90                      # days for which the last snapshot of each day is kept
  unfinished_h: 24              # hours after which the files of unfinished writes are removed
  maintain_s: 3600              # interval of lake maintenance while the platform is up; 0: never
  catalog: ""                   # a catalog in .pyiceberg.yaml that lists the tables for other tools
  catalog_prefix: tondo_        # before their names there
  outside: ""                   # what keys below operator may read in place: s3://bucket,/data

online:
  cache_s: 60.0                 # how long a replica keeps decoded cells
  cache_redis_url: ""           # a Redis for the cache that replicas share; empty: none
  cache_redis_password_file: ""
  cache_deadline_s: 0.1         # a slower shared cache is bypassed
  cache_actors: 0               # feature-cache actors between the replicas and the store
  shared_cache_s: 300.0         # maximum age of cells over all caches together
  store: embedded               # or redis or cassandra, which all nodes share
  deadline_s: 2.0               # a slower server counts as unavailable
  redis_url: redis://127.0.0.1:6379/0   # rediss:// with TLS
  redis_prefix: tondo
  redis_password_file: ""
  cassandra_contact_points: 127.0.0.1   # comma-separated
  cassandra_port: 9042
  cassandra_data_centre: datacenter1    # a quorum of its nodes must answer
  cassandra_other_data_centres: ""      # also keep copies, and answer if the first one does not
  cassandra_writes_fail_over: false     # whether they may also acknowledge writes in that case
  cassandra_keyspace: tondo     # created if it does not exist
  cassandra_replication: 3      # copies of each cell in a data centre, if Tondo creates the keyspace
  cassandra_user: ""
  cassandra_password_file: ""
  cassandra_ca_file: ""         # certificate of the authority; turns on TLS

training:
  sent_code: "on"               # whether owners may send code to train, which can do what Tondo can
  max_loss: 0.2                 # by which share a new version may be worse, whatever its gates allow
  variables: ""                 # comma-separated secrets of the GenAI Gateway that jobs get as well
  cache_bytes: 10000000000      # disk space for outputs of training steps; 0: keep none
  cpu_hour_price: 0.0           # in any currency, for the cost of runs and searches; 0: not known
  gpu_hour_price: 0.0

models:
  trusted_keys: ""              # comma-separated keys of installations whose versions are accepted

bench:
  feast_python: ""              # an interpreter with feast[duckdb], to compare with the join
  litellm_python: ""            # an interpreter with litellm[proxy], to compare with the gateway
  mlflow_python: ""             # an interpreter with mlflow, to compare with the model registry
  mlserver_python: ""           # an interpreter with mlserver-xgboost, to compare with predictions
