# Tondo on your own machines, over SSH: `ray up configs/on-premises.yaml` in a clone of the
# repository. See docs/operate/cluster.md for machine and server requirements.
cluster_name: tondo

provider:
  type: local
  head_ip: 10.0.0.10
  worker_ips: [10.0.0.11, 10.0.0.12]

auth:
  ssh_user: tondo
  ssh_private_key: ~/.ssh/id_ed25519 # also copied to the head, which sets up the workers

file_mounts:
  ~/tondo: .
  ~/.ray/auth_token: ~/.ray/auth_token # created by `ray get-auth-token --generate`
rsync_exclude: [.git, .venv, .tondo]
rsync_filter: [.gitignore]

setup_commands:
  # Tondo's settings, including the server addresses (docs/reference/settings.md).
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
  # Applies to every shell, including `ray exec` and `ray attach`.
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
    export RAY_enable_autoscaler_v2=0 # autoscaler v2 does not start on-premises nodes
    variables=$(tondo env --head) && eval "$variables" && ulimit -n $(ulimit -Hn) &&
    ray start --head --port=6379 --metrics-export-port=9102 --autoscaling-config=~/ray_bootstrap_config.yaml \
      --redis-username="$REDIS_USERNAME" --redis-password="$REDIS_PASSWORD"
  - tondo up --address 127.0.0.1:6379
worker_start_ray_commands:
  - ray stop
  - |
    variables=$(tondo env) && eval "$variables" && ulimit -n $(ulimit -Hn) &&
    ray start --address=$RAY_HEAD_IP:6379 --metrics-export-port=9102
