# For several machines, which share only servers. Copy this file, write your own values in place of
# <...>, and run: tondo up --config FILE. Each machine needs the files with passwords.
# `make cluster-demo` starts all of these servers on one machine, and runs the flights with this file.

http:
  host: 0.0.0.0                 # every machine serves predictions, with TLS and an API key

# ray:                          # a Redis of its own lets the cluster survive the loss of its head
#   redis_url: redis://ray-redis.example.com:6379

serving:
  replicas: 4                   # at least one per serving machine

state:                          # PostgreSQL: resources, model versions, and the catalog of tables
  url: postgresql://tondo@<postgres>/tondo      # HOST:PORT; an empty database that this user owns
  password_file: /run/secrets/postgres

storage:                        # object storage: tables, model packages, copies of the home
  url: s3://<bucket>/tondo      # or gs:// or abfss://; with the credentials of its own tools

stream:                         # Kafka: events on their way to features and tables
  log: kafka
  kafka_servers: <kafka>        # HOST:PORT of some brokers, comma-separated
  kafka_replication: 3          # copies of each event
  kafka_tls: true
  kafka_ca_file: /run/secrets/kafka-ca.pem      # "": use the system's trusted CAs
  kafka_user: tondo
  kafka_password_file: /run/secrets/kafka

online:                         # Cassandra: the features that requests read
  store: cassandra
  cassandra_contact_points: <cassandra>         # some nodes without a port, comma-separated
  cassandra_port: 9042
  cassandra_data_centre: datacenter1            # as shown by `nodetool status`
  cassandra_replication: 3      # copies of each cell
  cassandra_user: tondo
  cassandra_password_file: /run/secrets/cassandra
  cassandra_ca_file: ""         # CA certificate; enables TLS
  cache_redis_url: rediss://tondo@<redis>/0     # HOST:PORT of a Redis for this cache alone, or of
                                                # any server of a Redis Cluster
  cache_redis_password_file: /run/secrets/redis
  cache_actors: 4               # actors that read from Cassandra for all replicas
