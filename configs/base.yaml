# Every setting with its default. A file given by --config or TONDO_CONFIG overrides these values.
# TONDO_<GROUP>_<NAME> overrides both (TONDO_HTTP_PORT=8001), and TONDO_HOME sets home.

home: .tondo                    # all state; relative to the current directory

http:
  host: 127.0.0.1               # any address but loopback is reachable from outside, and gets TLS
  port: 8000                    # predictions, events, control API, console and gateway
  auth: "on"                    # whether requests need a key; "off" only on loopback
  api: auto                     # the control API; on loopback, auto collects metrics from first use

tls:
  certificate_file: ""          # certificate chain (PEM) for HTTP and gRPC; empty: generated beyond loopback
  key_file: ""                  # private key of that certificate
  names: ""                     # more host names for a generated certificate, comma-separated
  proxy: false                  # declares that a proxy in front provides TLS, so none is generated
  local_port: 8480              # with a certificate: plain HTTP on loopback, for Tondo's own calls
  node_ca_file: ""              # a CA for TLS between this cluster's nodes; empty: derived from Ray's token
  node_ca_key_file: ""          # private key of that CA, with which each node signs its own certificate

audit:
  reads: true                   # record who reads data, and who requests each prediction

sign_on:
  issuer: ""                    # the OpenID Connect provider, exactly as it appears in its tokens
  client_id: ""                 # a public client that may redirect to http://127.0.0.1
  public_client_secret: ""      # only for providers that require one; anyone can read it
  audiences: ""                 # additional audiences to accept, comma-separated
  name_claim: ""                # empty: the verified e-mail address, else the subject
  groups_claim: groups          # the claim that lists a person's groups
  scopes: openid profile email offline_access # requested at sign-in
  operators: ""                 # comma-separated people, or groups as group:NAME
  viewers: ""                   # people or groups who can view all projects; * is everyone who signs in

state:
  url: ""                       # postgresql://user@host/database; needs storage.url
  password_file: ""             # empty: PGPASSWORD, PGPASSFILE or ~/.pgpass

storage:
  url: ""                       # s3://, gs:// or abfss://; needs state.url
  cache_bytes: 20000000000      # size of the local cache on each node

ray:
  port: 6389                    # not Ray's usual 6379, which Redis uses too
  temp_dir: ""                  # empty: Ray's default, where `ray job submit` finds the cluster
  num_cpus: 8                   # logical CPUs; at least the machine's cores are used
  object_store_bytes: 1000000000 # shared memory; at least 80 MB
  redis_url: ""                 # a single Redis server for Ray's state, so that a cluster survives its head
  redis_password_file: ""       # file with the password of that Redis

dashboard:
  port: 8265                    # Ray's dashboard, on loopback

metrics:
  port: 9102                    # Prometheus metrics, on loopback
  prometheus_url: http://127.0.0.1:9090 # for the charts in Ray's dashboard
  grafana_url: http://127.0.0.1:3000 # Grafana's URL as seen from the browser, for Ray's dashboard

serving:
  replicas: auto                # auto: 2; on loopback 1 until load or a model of tier 1 or 2 needs 2
  max_replicas: 0               # enables autoscaling if larger than replicas
  min_free_cores: 0.5           # on a single machine, load adds a replica only if this much of a core is free
  replica_cpus: 0.5             # logical CPUs that a replica reserves
  max_in_flight: 256            # concurrent requests per replica
  own_tiers: ""                 # tiers with dedicated replicas, such as "1,4"
  reserved_nodes: false         # serve tier 1 from the machines of the pool tier-1
  reserved_pool: false          # the serving nodes offer tondo-reserved-cpu instead of CPUs, so no job runs there
  log_rate: 1.0                 # fraction of entities whose predictions are logged
  batch_ms: 50.0                # target duration of a batch of requests to a PyTorch, text or ONNX model; 0: no batching
  model_bytes: 1000000000       # memory for loaded models in each replica
  haproxy_metrics_port: 9101    # on loopback; on a cluster, on all interfaces
  haproxy_stats_port: 8404      # on loopback
  haproxy_threads: 0            # on each node; 0: one for every two of its CPUs
  grpc_port: 0                  # the Open Inference Protocol over gRPC; 0: off
  first_replica_port: 30000     # start of the port range for replicas, behind HAProxy
  last_replica_port: 31000      # end of the port range for replicas

control:
  interval_s: 2.0               # time between control loop steps
  validation_timeout_s: 120.0   # timeout for validating a new model version
  staging_timeout_s: 60.0       # timeout for all replicas to load a new version
  keep_logs_s: 604800           # how long Ray's logs of ended processes are kept; 0: forever

followers:
  lease_s: 86400                # how long a follower that is cut off keeps serving

alerts:
  webhook_url: ""               # receives every alert as JSON
  webhook_secret_file: ""       # file with the secret that signs webhook requests
  receivers_file: ""            # file that lists chat, on-call and email receivers

traces:
  url: ""                       # an OTLP collector, such as http://collector:4318/v1/traces
  rate: 0.01                    # fraction of requests to trace, unless the caller decides

stream:
  flush_s: 1.0                  # maximum time until an event is online; caches add as much, up to 1
  land_s: 60.0                  # how often events are committed to the lake
  snapshot_s: 300.0             # how often a worker's state is copied for other nodes
  checkpoint_dir: ""            # a local folder on each node, if they share home
  log: embedded                 # embedded, kafka or redis
  log_prefix: tondo.            # prefix for topics and keys
  log_timeout_s: 10.0           # timeout for requests to the event log server
  kafka_servers: 127.0.0.1:9092 # comma-separated
  kafka_replication: 3          # copies in a new topic, if there are that many brokers
  kafka_tls: false              # whether the brokers use TLS
  kafka_ca_file: ""             # CA certificate (PEM), if the system does not trust the brokers' CA
  kafka_certificate_file: ""    # PEM, for brokers that require a client certificate
  kafka_key_file: ""            # private key for the client certificate
  kafka_user: ""                # empty: no authentication
  kafka_password_file: ""       # file with the Kafka password
  kafka_mechanism: SCRAM-SHA-512 # or SCRAM-SHA-256 or PLAIN
  registry_url: ""              # the schema registry of existing topics
  registry_user: ""             # empty: no authentication
  registry_password_file: ""    # file with the schema registry password
  redis_url: redis://127.0.0.1:6379/0 # rediss:// for TLS
  redis_password_file: ""       # file with the Redis password
  redis_replicas: auto          # replicas that must have an event before it is acknowledged; auto: all connected
  redis_must_fsync: true        # reject servers that acknowledge before writing to disk

lake:
  future_tolerance_s: 86400     # events available further in the future are rejected
  snapshots_h: 24               # hours to keep every snapshot
  days: 90                      # days to keep the last snapshot of each day
  unfinished_h: 24              # hours to keep the files of interrupted writes
  maintain_s: 3600              # maintenance interval; 0: never
  catalog: ""                   # a catalog in .pyiceberg.yaml in which to publish the tables
  catalog_prefix: tondo_        # prefix for names in that catalog
  outside: ""                   # locations that non-operators may read: s3://bucket,/data,kafka://broker:9092

online:
  cache_s: 60.0                 # how long a replica caches unchanged features; 0: no caching
  cache_bytes: 400000000        # memory for cached features in each replica
  cache_redis_url: ""           # a Redis or Redis Cluster as a shared cache
  cache_redis_password_file: "" # file with the shared cache's password
  cache_deadline_s: 0.1         # a slower shared cache is bypassed
  cache_actors: 0               # cache processes between replicas and store, each with up to 256 MiB of features
  shared_cache_s: 300.0         # maximum age across all caches; at most 300
  store: embedded               # embedded, redis or cassandra
  other_stores: ""              # comma-separated additional stores that views can be in
  placement: ""                 # views outside the default store, such as clicks=redis,cart=redis
  concurrent_loads: 2           # scheduled materializations that may run at once
  deadline_s: 2.0               # timeout for requests to the online store
  redis_url: redis://127.0.0.1:6379/0 # rediss:// for TLS
  redis_prefix: tondo           # prefix for Redis keys
  redis_password_file: ""       # file with the Redis password
  cassandra_contact_points: 127.0.0.1 # comma-separated
  cassandra_port: 9042          # port of the contact points
  cassandra_data_centre: datacenter1 # primary data center; a quorum of its nodes must respond
  cassandra_other_data_centres: "" # data centers that hold replicas and serve reads on failover
  cassandra_writes_fail_over: false # whether writes also fail over to the other data centers
  cassandra_fencing: auto       # whether only the promoted region may write; auto: with other data centers
  cassandra_keyspace: tondo     # created if it does not exist
  cassandra_replication: 3      # replicas per data center in a new keyspace, if it has that many nodes
  cassandra_user: ""            # empty: no authentication
  cassandra_password_file: ""   # file with the Cassandra password
  cassandra_ca_file: ""         # CA certificate; enables TLS

training:
  sent_code: "on"               # who may send code: "on" (owners), developers (too) or "off"
  max_loss: 0.2                 # fraction by which a new version may be worse, regardless of its gates
  variables: ""                 # comma-separated gateway secrets that training runs also receive
  cache_bytes: 10000000000      # disk space for outputs of training steps; 0: keep none
  cpu_hour_price: 0.0           # in any currency, for the cost of runs; 0: unknown
  gpu_hour_price: 0.0           # price of a GPU hour, in the same currency; 0: unknown

models:
  trusted_keys: ""              # comma-separated keys of installations whose exports are accepted

llm:
  llama_server: llama-server    # llama.cpp's server, for hosted language models without GPUs
  vllm: vllm                    # vLLM's command, for those with GPUs

bench:
  feast_python: ""              # an interpreter with feast[duckdb,redis]
  litellm_python: ""            # an interpreter with litellm[proxy]
  mlflow_python: ""             # an interpreter with mlflow
  mlserver_python: ""           # an interpreter with mlserver-xgboost
