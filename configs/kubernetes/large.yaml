# Values for the chart with the pools of cluster.yaml: at least 44 CPUs and 112 GiB. Label your nodes
# tondo-pool=serving, tier-1, training or batch. `tondo kubernetes` uses these by default.
head:
  resources:
    requests: {cpu: "7", memory: 28Gi}
    limits: {cpu: "7", memory: 28Gi}
pools:
  serving:
    min: 2
    max: 20
    cpus: 15
    resources:
      requests: {cpu: "15", memory: 28Gi}
      limits: {cpu: "15", memory: 28Gi}
    nodeSelector: {tondo-pool: serving}
    tolerations: [{key: tondo-pool, value: serving}]
  tier-1: # has two pods if serving.reserved_nodes is set
    max: 4
    cpus: 7
    resources:
      limits: {cpu: "7", memory: 12Gi}
    nodeSelector: {tondo-pool: tier-1}
    tolerations: [{key: tondo-pool, value: tier-1}]
  jobs: # on the serving nodes, but with limits of its own
    min: 1
    cpus: 7
    resources:
      requests: {cpu: "7", memory: 28Gi}
      limits: {cpu: "7", memory: 28Gi}
    nodeSelector: {tondo-pool: serving}
    tolerations: [{key: tondo-pool, value: serving}]
  training:
    max: 4
    cpus: 7
    resources:
      limits: {cpu: "7", memory: 28Gi, nvidia.com/gpu: "1"}
    nodeSelector: {tondo-pool: training}
    tolerations: [{key: tondo-pool, value: training}, {key: nvidia.com/gpu, operator: Exists}]
  batch:
    max: 16
    cpus: 15
    labels: {tondo-spot: "true", ray.io/market-type: spot}
    resources:
      limits: {cpu: "15", memory: 28Gi}
    nodeSelector: {tondo-pool: batch}
    tolerations: [{key: tondo-pool, value: batch}]
