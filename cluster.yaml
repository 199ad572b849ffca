# Tondo on AWS: `ray up cluster.yaml` in a clone of the repository. docs/operate/cluster.md says what
# the account and the servers need. For your own machines, see configs/on-premises.yaml
cluster_name: tondo
max_workers: 44
idle_timeout_minutes: 10

provider:
  type: aws
  region: eu-central-1
  use_internal_ips: true # no service listens on a public address

auth:
  ssh_user: ubuntu

head_node_type: head
available_node_types:
  head: # control processes only, no jobs
    resources: {CPU: 0}
    node_config: &machine
      InstanceType: m7i.2xlarge
      ImageId: resolve:ssm:/aws/service/deeplearning/ami/x86_64/base-oss-nvidia-driver-gpu-ubuntu-24.04/latest/ami-id
      IamInstanceProfile: {Name: tondo}
      BlockDeviceMappings: [{DeviceName: /dev/sda1, Ebs: {VolumeSize: 300, VolumeType: gp3}}]
  cpu: # replicas, stream actors, lake tasks
    min_workers: 2
    max_workers: 20
    resources: {CPU: 16}
    labels: {tondo-pool: serving}
    node_config: {<<: *machine, InstanceType: c7i.4xlarge}
  tier-1: # only replicas of tier 1; to use it, set serving.reserved_nodes and min_workers: 2
    min_workers: 0
    max_workers: 4
    resources: {CPU: 0, tondo-reserved-cpu: 8} # without CPUs, Ray schedules no other work here
    labels: {tondo-pool: tier-1}
    node_config: {<<: *machine, InstanceType: c7i.2xlarge}
  gpu: # neural networks; on-demand nodes, because training stops if it loses a worker
    min_workers: 0
    max_workers: 4
    resources: {CPU: 8, GPU: 1}
    labels: {tondo-pool: training}
    node_config: {<<: *machine, InstanceType: g6.2xlarge}
  cpu-spot: # backfills and boosted trees, which resume from checkpoints
    min_workers: 0
    max_workers: 16
    resources: {CPU: 16}
    labels: {tondo-pool: batch, tondo-spot: "true", ray.io/market-type: spot}
    node_config: {<<: *machine, InstanceType: c7i.4xlarge, InstanceMarketOptions: {MarketType: spot}}

file_mounts:
  ~/tondo: .
  ~/.ray/auth_token: ~/.ray/auth_token # made by `ray get-auth-token --generate`
rsync_exclude: [.git, .venv, .tondo]
rsync_filter: [.gitignore]

setup_commands:
  # The settings of Tondo, with the addresses of its servers (docs/reference/settings.md).
  - |
    cat > ~/tondo.yaml <<'END'
    home: ~/tondo-home
    http: {host: 0.0.0.0} # with TLS; clients trust /var/tmp/tondo/tls/ca.crt (docs/operate/tls.md)
    state: {url: "postgresql://tondo@db.example.com/tondo"}
    storage: {url: "s3://company-tondo/production"}
    online: {store: cassandra, cassandra_contact_points: cassandra.example.com}
    stream: {log: kafka, kafka_servers: "kafka.example.com:9092", kafka_replication: 3}
    END
  # A C compiler, then Python and all packages in the versions that Tondo is tested with.
  - |
    command -v cc >/dev/null || { sudo -n apt-get update -qq && sudo -n apt-get install -y -qq gcc libc6-dev; }
    curl -LsSf https://astral.sh/uv/0.14.1/install.sh | sh && cd ~/tondo &&
    ~/.local/bin/uv venv --quiet --allow-existing --python 3.14.8 .venv &&
    ~/.local/bin/uv pip install --quiet -c requirements-dev.lock -e '.[all]'
  # For every shell, also those of `ray exec` and `ray attach`.
  - |
    grep -qs tondo.yaml ~/.bashrc ||
    echo 'export PATH=~/tondo/.venv/bin:$PATH TONDO_CONFIG=~/tondo.yaml RAY_AUTH_MODE=token' >> ~/.bashrc
  # vLLM, for hosted language models, on machines with a GPU.
  - |
    ! nvidia-smi >/dev/null 2>&1 || { ~/.local/bin/uv venv --quiet --allow-existing --python 3.14.8 ~/vllm &&
    ~/.local/bin/uv pip install --quiet --python ~/vllm 'vllm==0.33.*' && ln -sf ~/vllm/bin/vllm ~/tondo/.venv/bin/; }

head_start_ray_commands:
  - ray stop
  - |
    variables=$(tondo env --head) && eval "$variables" && ulimit -n $(ulimit -Hn) &&
    ray start --head --port=6379 --metrics-export-port=9102 --autoscaling-config=~/ray_bootstrap_config.yaml \
      --redis-username="$REDIS_USERNAME" --redis-password="$REDIS_PASSWORD"
  - tondo up --address 127.0.0.1:6379
worker_start_ray_commands:
  - ray stop
  - |
    variables=$(tondo env) && eval "$variables" && ulimit -n $(ulimit -Hn) &&
    ray start --address=$RAY_HEAD_IP:6379 --metrics-export-port=9102
